import fs from 'node:fs'
import path from 'node:path'
import type { DiskFault } from '../../../../base/platform/disk.ts'
import type { StateStore } from '../../../../base/platform/state-store.ts'
import { Malformed } from '../../../../base/protocol/bytes.ts'
import { ignoringFileErrors } from '../../disk/file-errors.ts'
import { StoreDamaged } from '../../errors.ts'
import { ALL_STATES } from '../../layout/store-keys.ts'
import { Database } from '../database/database.ts'
import { openLevel, toOpenError } from '../database/open-level.ts'
import { type Manifest, readManifest } from '../formats/file-formats.ts'
import { encodeManifest } from '../formats/file-writers.ts'
import { removeMarker } from './marker.ts'
import { openSafeLevel, type SafeLevelOptions } from './safe-level.ts'
import { replaceFile } from './table-repair.ts'

/** A manifest whose records this process has read as LevelDB wrote them. */
export interface KnownManifest {
  readonly file: string
  readonly manifest: Manifest
}

/**
 * Whether the file no longer has the known records. Checksums alone do not show that, because a
 * damaged length looks like an unfinished last record. Other readers report file errors.
 */
export function isManifestDamaged({ file, manifest }: KnownManifest): boolean {
  let intactBytes = manifest.bytes
  try {
    ignoringFileErrors(() => {
      intactBytes = readManifest(fs.readFileSync(file).subarray(0, manifest.bytes)).bytes
    })
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return true
  }
  return intactBytes < manifest.bytes
}

/**
 * Writes a damaged manifest again, if all its records are known. The store must be closed. If this
 * fails, the next start reports the damage.
 */
export function restoreManifest(known: KnownManifest): void {
  const { file, manifest } = known
  ignoringFileErrors(() => {
    if (fs.statSync(file).size !== manifest.bytes || !isManifestDamaged(known)) return
    removeMarker(path.dirname(file))
    replaceFile(path.dirname(file), path.basename(file), encodeManifest(manifest))
  })
}

/**
 * Opens a copy of a store for a recovery. If LevelDB refuses it, a new manifest is derived from all
 * files. Those may include replaced tables, so the rows must be verified. Rejects with DiskFault.
 */
export async function openWithNewManifestIfNeeded(
  directory: string,
  options: SafeLevelOptions
): Promise<StateStore> {
  try {
    return await openSafeLevel(directory, options)
  } catch (error) {
    if (!(error instanceof StoreDamaged)) throw error
  }
  await Database.repair(directory).catch((cause: unknown) => {
    throw toOpenError(directory, cause)
  })
  // A read takes a key from the table with the highest number, which need not have its latest
  // version. A compaction orders the versions by their sequence numbers.
  const store = await openLevel(directory)
  const fault = await new Promise<DiskFault | undefined>((done) =>
    store.compact(Uint8Array.of(0), ALL_STATES.lt, done)
  )
  await new Promise<void>((done) => store.close(done))
  if (fault !== undefined) throw fault
  return await openSafeLevel(directory, options)
}

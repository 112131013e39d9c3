import fs from 'node:fs'
import path from 'node:path'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { encodeManifest } from '../workarounds/file-writers.ts'
import { ignoringFileErrors } from './file-errors.ts'
import { type Manifest, readManifest } from './file-formats.ts'
import { removeMarker } from './marker.ts'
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

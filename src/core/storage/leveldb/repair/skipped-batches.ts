import fs from 'node:fs'
import path from 'node:path'
import { syncDirectoryNow } from '../../disk/directory-sync.ts'
import { FRAGMENT_HEADER_BYTES, LOG_BLOCK_BYTES, readManifest } from '../formats/file-formats.ts'
import { currentManifest, writeAheadLogs } from '../formats/file-names.ts'
import { beginsRecord, fragmentBytes, isIntactFragment } from '../formats/log-fragments.ts'
import { removeMarker } from './marker.ts'
import { replaceFile } from './table-repair.ts'

/** Damage in a write-ahead log, after which LevelDB would go on with later batches. */
export interface SkippedBatch {
  readonly name: string
  readonly offset: number
  readonly laterLogs: readonly string[]
}

/** A torn last batch does not count. Throws Malformed or an error of the file system. */
export function findSkippedBatch(directory: string): SkippedBatch | undefined {
  const read = (name: string): Uint8Array => fs.readFileSync(path.join(directory, name))
  const names = writeAheadLogs(directory, readManifest(read(currentManifest(directory))).logNumber)
  let damage: SkippedBatch | undefined
  for (const [i, name] of names.entries()) {
    const file = read(name)
    for (let offset = 0; offset + FRAGMENT_HEADER_BYTES <= file.length;) {
      const blockEnd = offset - (offset % LOG_BLOCK_BYTES) + LOG_BLOCK_BYTES
      const rest = file.subarray(offset, blockEnd)
      const isIntact = isIntactFragment(rest)
      if (!isIntact) damage ??= { name, offset, laterLogs: names.slice(i + 1) }
      else if (damage !== undefined && beginsRecord(rest)) return damage
      const end = isIntact ? offset + fragmentBytes(rest) : blockEnd
      offset = blockEnd - end < FRAGMENT_HEADER_BYTES ? blockEnd : end
    }
  }
  return undefined
}

/** Drops the damaged batch and all later ones. The store must be closed. */
export function truncateAt(directory: string, { name, offset, laterLogs }: SkippedBatch): void {
  removeMarker(directory)
  // The damage goes last, because it is what shows the gap after a crash.
  for (const later of laterLogs.toReversed()) fs.unlinkSync(path.join(directory, later))
  syncDirectoryNow(directory)
  replaceFile(directory, name, fs.readFileSync(path.join(directory, name)).subarray(0, offset))
}

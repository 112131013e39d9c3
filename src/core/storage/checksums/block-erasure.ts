import fs from 'node:fs'
import path from 'node:path'
import { DiskFault } from '../../../base/platform/disk.ts'
import { errorMessage } from '../../../base/platform/errors.ts'
import { syncDirectoryNow } from '../directory-sync.ts'
import { withStoreLock } from '../workarounds/store-lock.ts'
import { holdsOnlyGroups, isSafeToRead, keysOf } from './block-damage.ts'
import { isFileError } from './file-errors.ts'
import { BLOCK_TRAILER_BYTES } from './file-formats.ts'
import { fileName, LINK_PREFIX } from './file-names.ts'
import { removeMarker } from './marker.ts'
import { verifyAllTables } from './table-verifier.ts'

/** A block ends with its number of restart points (u32), and its trailer begins with its type. */
const COUNT_BYTES = 4

interface Inspection {
  readonly hasDamage: boolean
  /** By table: where the trailers of the blocks to erase begin. */
  readonly trailers: ReadonlyMap<number, readonly number[]>
}

/** Whether `eraseUnsafeBlocks` would leave only damage that replicas can repair. */
export const needsErasure = (directory: string): boolean => inspect(directory).trailers.size > 0

/**
 * Empties the damaged blocks on which LevelDB would fail, so that they cost only their own rows.
 * Their checksums stay wrong, which tells the node to repair these. The store must be closed,
 * because LevelDB caches blocks and errors. Resolves to whether any block is damaged.
 */
export async function eraseUnsafeBlocks(directory: string): Promise<boolean> {
  const { hasDamage, trailers } = inspect(directory)
  if (trailers.size === 0) return hasDamage
  try {
    await withStoreLock(directory, () => {
      removeMarker(directory)
      for (const [table, offsets] of trailers) erase(directory, fileName(table, 'ldb'), offsets)
      syncDirectoryNow(directory)
    })
  } catch (cause) {
    if (!isFileError(cause)) throw cause
    throw new DiskFault(`cannot repair ${directory}: ${errorMessage(cause)}`, { cause })
  }
  return true
}

/** Finds nothing in a store with other faults, which its readers report. */
function inspect(directory: string): Inspection {
  const trailers = new Map<number, number[]>()
  let hasDamage = false
  const fault = verifyAllTables(directory, (table, block) => {
    const keys = keysOf(table, block)
    hasDamage = true
    if (!isSafeToRead(directory, block.bytes, keys)) {
      const trailer = block.offset + block.bytes.length - BLOCK_TRAILER_BYTES
      trailers.set(table.number, [...(trailers.get(table.number) ?? []), trailer])
    }
    return holdsOnlyGroups(keys)
  })
  return fault === undefined ? { hasDamage, trailers } : { hasDamage: false, trailers: new Map() }
}

/** Replaces the file, because `keymesh recover` shares it with the original directory. */
function erase(directory: string, name: string, trailers: readonly number[]): void {
  const [file, copy] = [path.join(directory, name), path.join(directory, `${LINK_PREFIX}erased`)]
  const bytes = fs.readFileSync(file)
  // LevelDB takes an uncompressed block without restart points for empty.
  for (const trailer of trailers) bytes.fill(0, trailer - COUNT_BYTES, trailer + 1)
  fs.writeFileSync(copy, bytes, { flush: true })
  fs.renameSync(copy, file)
}

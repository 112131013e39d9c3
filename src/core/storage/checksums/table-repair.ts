import fs from 'node:fs'
import path from 'node:path'
import { DiskFault } from '../../../base/platform/disk.ts'
import { errorMessage } from '../../../base/platform/errors.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import { syncDirectoryNow } from '../directory-sync.ts'
import { encodeManifest } from '../workarounds/file-writers.ts'
import { withStoreLock } from '../workarounds/store-lock.ts'
import { withNewIndex } from '../workarounds/table-rewrite.ts'
import { holdsOnlyGroups, isSafeToRead, keysOf } from './block-damage.ts'
import { isFileError } from './file-errors.ts'
import { BLOCK_TRAILER_BYTES, checkTable, readManifest, type TableFile } from './file-formats.ts'
import { currentManifest, fileName, LINK_PREFIX } from './file-names.ts'
import { hasMarker, removeMarker } from './marker.ts'

/** A block ends with its number of restart points (u32), and its trailer begins with its type. */
const COUNT_BYTES = 4

interface StoreInspection {
  readonly hasDamagedRows: boolean
  /** The tables on which LevelDB would fail. */
  readonly unusable: readonly TableFile[]
}

interface TableInspection {
  readonly hasDamagedRows: boolean
  /** The contents with which to replace an unusable table. */
  readonly repaired: Uint8Array | undefined
}

/**
 * Makes damaged tables usable for LevelDB. A damaged index, filter or footer is built anew. A data
 * block on which LevelDB would fail is emptied, and its checksum stays wrong, which tells the node
 * to repair its rows. The store must be closed, because LevelDB caches blocks and errors. Resolves
 * to whether any data block is damaged.
 */
export async function repairTables(directory: string): Promise<boolean> {
  const { hasDamagedRows, unusable } = inspectStore(directory)
  if (unusable.length === 0) return hasDamagedRows
  try {
    await withStoreLock(directory, () => {
      removeMarker(directory)
      for (const { number } of unusable) replaceTable(directory, number)
    })
  } catch (cause) {
    if (!isFileError(cause)) throw cause
    throw new DiskFault(`cannot repair ${directory}: ${errorMessage(cause)}`, { cause })
  }
  return hasDamagedRows
}

/** Whether the next opening repairs a table, and leaves only damage that replicas can repair. */
export const awaitsTableRepair = (directory: string): boolean =>
  !hasMarker(directory) && inspectStore(directory).unusable.length > 0

/** Finds nothing in a store with other faults, which its readers report. */
function inspectStore(directory: string): StoreInspection {
  const unusable: TableFile[] = []
  let hasDamagedRows = false
  try {
    const manifest = readManifest(readFile(directory, currentManifest(directory)))
    for (const table of manifest.tables.values()) {
      const found = inspectTable(directory, table)
      hasDamagedRows ||= found.hasDamagedRows
      if (found.repaired !== undefined) unusable.push(table)
    }
    return { hasDamagedRows, unusable }
  } catch (error) {
    if (!(error instanceof Malformed || isFileError(error))) throw error
    return { hasDamagedRows: false, unusable: [] }
  }
}

/** Throws Malformed if the table cannot be repaired. */
function inspectTable(directory: string, table: TableFile): TableInspection {
  const file = readFile(directory, fileName(table.number, 'ldb'))
  try {
    return eraseUnsafeBlocks(directory, file, table)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const repaired = withNewIndex(file, table)
    const resized = { ...table, bytes: repaired.length }
    return { ...eraseUnsafeBlocks(directory, repaired, resized), repaired }
  }
}

/** Changes `file` in memory. Throws Malformed for damage that reaches beyond the rows of groups. */
function eraseUnsafeBlocks(directory: string, file: Uint8Array, table: TableFile): TableInspection {
  let hasDamagedRows = false
  let repaired: Uint8Array | undefined
  checkTable(file, table, (_, block) => {
    const keys = keysOf(table, block)
    hasDamagedRows = true
    if (!isSafeToRead(directory, block.bytes, keys)) {
      const trailer = block.offset + block.bytes.length - BLOCK_TRAILER_BYTES
      // LevelDB takes an uncompressed block without restart points for empty.
      repaired = file.fill(0, trailer - COUNT_BYTES, trailer + 1)
    }
    return holdsOnlyGroups(keys)
  })
  return { hasDamagedRows, repaired }
}

/**
 * The table keeps its number, which orders those of level 0. After a crash before the manifest has
 * its new size, the footer is not found, and so the index is built once more.
 */
function replaceTable(directory: string, number: number): void {
  const manifestName = currentManifest(directory)
  const manifest = readManifest(readFile(directory, manifestName))
  const table = manifest.tables.get(number)
  const repaired = table && inspectTable(directory, table).repaired
  if (table === undefined || repaired === undefined) return
  replaceFile(directory, fileName(number, 'ldb'), repaired)
  if (repaired.length === table.bytes) return
  manifest.tables.set(number, { ...table, bytes: repaired.length })
  replaceFile(directory, manifestName, encodeManifest(manifest))
}

const readFile = (directory: string, name: string): Uint8Array =>
  fs.readFileSync(path.join(directory, name))

/** Does not write in place, because `keymesh recover` shares tables with the original directory. */
export function replaceFile(directory: string, name: string, contents: Uint8Array): void {
  const copy = path.join(directory, `${LINK_PREFIX}repaired`)
  fs.writeFileSync(copy, contents, { flush: true })
  fs.renameSync(copy, path.join(directory, name))
  syncDirectoryNow(directory)
}

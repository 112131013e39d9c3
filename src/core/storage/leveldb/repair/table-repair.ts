import fs from 'node:fs'
import path from 'node:path'
import { errorCode } from '../../../../base/platform/errors.ts'
import { type Logger, silentLogger } from '../../../../base/platform/logger.ts'
import { compareBytes, equalBytes, Malformed, NO_BYTES } from '../../../../base/protocol/bytes.ts'
import { syncDirectoryNow } from '../../disk/directory-sync.ts'
import { fileFault, isFileError } from '../../disk/file-errors.ts'
import { ALL_STATES } from '../../layout/store-keys.ts'
import {
  BLOCK_TRAILER_BYTES,
  checkTable,
  type Manifest,
  readManifest,
  type TableFile,
  tableFile
} from '../formats/file-formats.ts'
import { currentManifest, fileName, LINK_PREFIX } from '../formats/file-names.ts'
import { encodeManifest } from '../formats/file-writers.ts'
import { correctBlock, correctedFiles } from './bit-correction.ts'
import { holdsOnlyGroups, isSafeToRead, keysOf } from './block-damage.ts'
import { hasMarker, removeMarker } from './marker.ts'
import { rebuildStoreRecords } from './record-rebuild.ts'
import { openSafeLevel, type SafeLevelOptions } from './safe-level.ts'
import { withStoreLock } from './store-lock.ts'
import { withNewIndex, withoutStoreRecords } from './table-rewrite.ts'

/** A block ends with its number of restart points (u32), and its trailer begins with its type. */
const COUNT_BYTES = 4
/** Exists from the loss of a table with the store's own records until they are rebuilt. */
const REBUILD_FILE = 'REBUILD'

interface StoreInspection {
  readonly hasDamagedRows: boolean
  /** The tables on which LevelDB would fail. */
  readonly unusable: readonly TableFile[]
}

interface TableInspection {
  readonly hasDamagedRows: boolean
  /** Undefined if LevelDB can use the table as it is. */
  readonly repair?: TableRepair
}

interface TableRepair {
  /** Undefined if nothing is left of the table. */
  readonly replacement?: { readonly table: TableFile; readonly contents: Uint8Array } | undefined
  /** Set if the entries from this key on are lost. */
  readonly lostFrom?: Uint8Array | undefined
  /** Whether a damaged block had records of the store or the node, which are dropped. */
  readonly losesRecords?: boolean
  readonly hasCorrectedBits?: boolean
}

/**
 * Makes damaged tables usable for LevelDB. A flipped bit is corrected, and a damaged index, filter
 * or footer is built anew. A data block on which LevelDB would fail is emptied, and its checksum
 * stays wrong, which tells the node to repair its rows. A table that is missing or shortened is
 * reduced to what is left, and the verification of the rows then finds the loss. The store must be
 * closed, because LevelDB caches blocks and errors. Resolves to whether any data block is damaged.
 */
export async function repairTables(directory: string, options: SafeLevelOptions): Promise<boolean> {
  const { migration, logger = silentLogger } = options
  const { hasDamagedRows, unusable } = inspectStore(directory)
  try {
    if (unusable.length > 0) {
      await withStoreLock(directory, () => {
        removeMarker(directory)
        for (const { number } of unusable) replaceTable(directory, number, logger)
      })
    }
    if (fs.existsSync(path.join(directory, REBUILD_FILE)))
      await rebuildRecords(directory, { migration })
  } catch (cause) {
    throw fileFault(`repair ${directory}`, cause)
  }
  return hasDamagedRows
}

/** Corrects flipped bits in the manifest and the write-ahead logs. The store must be closed. */
export async function correctLogFiles(directory: string, logger = silentLogger): Promise<void> {
  try {
    if (!fs.existsSync(directory) || correctedFiles(directory).next().done) return
    await withStoreLock(directory, () => {
      removeMarker(directory)
      for (const [name, contents] of correctedFiles(directory)) {
        replaceFile(directory, name, contents)
        logger.log('error', 'flipped bit corrected', { file: path.join(directory, name) })
      }
    })
  } catch (cause) {
    // A process that still has the store open may have deleted a file. Opening reports the lock.
    if (errorCode(cause) === 'ENOENT') return
    throw fileFault(`verify ${directory}`, cause)
  }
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
    if (isOutdated(directory, manifest)) return { hasDamagedRows, unusable }
    for (const table of manifest.tables.values()) {
      const found = inspectTable(directory, table)
      hasDamagedRows ||= found.hasDamagedRows
      if (found.repair !== undefined) unusable.push(table)
    }
    return { hasDamagedRows, unusable }
  } catch (error) {
    if (!(error instanceof Malformed || isFileError(error))) throw error
    return { hasDamagedRows: false, unusable: [] }
  }
}

/** Throws Malformed if the table cannot be repaired. */
function inspectTable(directory: string, table: TableFile): TableInspection {
  const name = fileName(table.number, 'ldb')
  const file = fs.existsSync(path.join(directory, name)) ? readFile(directory, name) : NO_BYTES
  try {
    return repairBlocks(directory, file, table)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const rebuilt = withNewIndex(file, table)
    if (!rebuilt) return { hasDamagedRows: false, repair: { lostFrom: table.smallest } }
    const { contents, largest } = rebuilt
    const resized = tableFile({ ...table, bytes: contents.length, largest })
    const lostFrom = equalBytes(largest, table.largest) ? undefined : largest
    const { hasDamagedRows, repair } = repairBlocks(directory, contents, resized)
    const replacement = { table: resized, contents }
    return { hasDamagedRows, repair: { ...(repair ?? { replacement }), lostFrom } }
  }
}

/** Changes `file` in memory. Throws Malformed unless its index, filter and footer are intact. */
function repairBlocks(directory: string, file: Uint8Array, table: TableFile): TableInspection {
  let [hasDamagedRows, hasCorrectedBits, isErased] = [false, false, false]
  const withRecords: Uint8Array[] = []
  checkTable(file, table, (_, block) => {
    if (correctBlock(block.bytes)) {
      hasCorrectedBits = true
      return true
    }
    const keys = keysOf(table, block)
    hasDamagedRows = true
    if (!isSafeToRead(directory, block.bytes, keys)) {
      const trailer = block.offset + block.bytes.length - BLOCK_TRAILER_BYTES
      // LevelDB takes an uncompressed block without restart points for empty.
      file.fill(0, trailer - COUNT_BYTES, trailer + 1)
      isErased = true
    }
    if (!holdsOnlyGroups(keys)) withRecords.push(block.bytes)
    return true
  })
  const losesRecords = withRecords.length > 0
  if (!isErased && !hasCorrectedBits && !losesRecords) return { hasDamagedRows }
  const contents = losesRecords ? withoutStoreRecords(file, table, withRecords) : file
  const replacement = contents && { table: { ...table, bytes: contents.length }, contents }
  return { hasDamagedRows, repair: { replacement, losesRecords, hasCorrectedBits } }
}

/**
 * The table keeps its number, which orders those of level 0. The manifest is replaced first: after
 * a crash between the two steps, the old file does not have the new size, and is repaired once
 * more.
 */
function replaceTable(directory: string, number: number, logger: Logger): void {
  const manifestName = currentManifest(directory)
  const manifest = readManifest(readFile(directory, manifestName))
  const table = manifest.tables.get(number)
  const repair = table && inspectTable(directory, table).repair
  if (table === undefined || repair === undefined) return
  const name = fileName(number, 'ldb')
  const { lostFrom, replacement, losesRecords, hasCorrectedBits } = repair
  const file = path.join(directory, name)
  if (hasCorrectedBits) logger.log('error', 'flipped bit corrected', { file })
  if (losesRecords) logger.log('error', "block with the node's records damaged", { file })
  if (lostFrom !== undefined) {
    const message = replacement === undefined ? 'table lost' : 'end of a table lost'
    logger.log('error', message, { file })
  }
  if (losesRecords || (lostFrom !== undefined && compareBytes(lostFrom, ALL_STATES.gte) < 0))
    replaceFile(directory, REBUILD_FILE, NO_BYTES)
  if (replacement === undefined) manifest.tables.delete(number)
  else manifest.tables.set(number, replacement.table)
  if (lostFrom !== undefined || replacement?.table.bytes !== table.bytes)
    replaceFile(directory, manifestName, encodeManifest(manifest))
  if (replacement !== undefined) replaceFile(directory, name, replacement.contents)
}

async function rebuildRecords(directory: string, options: SafeLevelOptions): Promise<void> {
  const store = await openSafeLevel(directory, options)
  try {
    await rebuildStoreRecords(store)
    fs.unlinkSync(path.join(directory, REBUILD_FILE))
    syncDirectoryNow(directory)
  } finally {
    await new Promise<void>((done) => store.close(done))
  }
}

/**
 * Whether the manifest lacks its last records, so that the tables which seem to be missing were
 * only replaced. LevelDB must then refuse the store, or it would delete the newer tables.
 */
function isOutdated(directory: string, { tables, nextFileNumber }: Manifest): boolean {
  const numbers = fs.readdirSync(directory).map((name) => Number(/^(\d+)\.ldb$/.exec(name)?.[1]))
  const isMissing = (number: number): boolean => !numbers.includes(number)
  return numbers.some((number) => number >= nextFileNumber) && [...tables.keys()].some(isMissing)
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

import { randomInt } from 'node:crypto'
import fs from 'node:fs'
import path from 'node:path'
import type { DiskFault } from '../../../../base/platform/disk.ts'
import type { Logger } from '../../../../base/platform/logger.ts'
import type { StateStore } from '../../../../base/platform/state-store.ts'
import { sum } from '../../../../base/platform/sum.ts'
import { Malformed } from '../../../../base/protocol/bytes.ts'
import { fileFault, isFileError } from '../../disk/file-errors.ts'
import { spaceUnder } from '../../disk/files.ts'
import { StoreNeedsRestart } from '../../errors.ts'
import { isUncompressed, UNCOMPRESSED_FILE } from '../database/table-options.ts'
import { checkTable, readManifest, tableFile } from '../formats/file-formats.ts'
import { currentManifest, fileName } from '../formats/file-names.ts'
import { encodeManifest } from '../formats/file-writers.ts'
import { compressedIndexBytes } from '../formats/table-reader.ts'
import { removeMarker } from './marker.ts'
import { withStoreLock } from './store-lock.ts'
import { correctLogFiles, replaceFile } from './table-repair.ts'
import { withNewIndex } from './table-rewrite.ts'

/*
 * LevelDB keeps the index of each open table in memory, and limits only the number of those tables.
 * An index has a key for each 4 KiB of rows before compression. That key is as long as the prefix
 * which the keys around it share. This file bounds the indexes in bytes, in two ways:
 *
 * - Ordinary indexes are bounded by opening no more tables than the largest of them allow.
 * - That cannot bound *oversized* indexes: LevelDB allows at least 64 open tables. With long keys
 *   an index can be twenty times as large as its table. So the store is marked as uncompressed for
 *   good, and uses its new indexes from the page cache (database/table-options.ts). A store far
 *   beyond the limit, which an earlier release or a larger machine has written, also gets
 *   uncompressed indexes for its existing tables.
 *
 * LevelDB takes its options only when it opens, so either step costs a running node a restart.
 */

/** An index is oversized above this share of its table. JSON with keys of 200 bytes has 0.3. */
const OVERSIZED_SHARE = 1 / 2
/** LevelDB raises a lower limit to this one, which includes ten other files. */
const OPEN_TABLES_MIN = 74

/** A running store exceeds its limits by a random share up to this one before it reopens. */
const SPREAD_PERCENT = 30

/** Multiples of `tableIndexBytes`. */
const FACTORS = {
  /** A running store reopens with fewer tables if its ordinary indexes can exceed this. */
  reopen: 3 / 2,
  /** Compression ends at this size of the oversized indexes. */
  uncompress: 1 / 4,
  /** They are rewritten above this size, which leaves room for the tables written meanwhile. */
  rewrite: 1 / 2,
  /** An index grows by at most the keys written. This many may be written between measurements. */
  unmeasured: 1 / 16
} as const

export interface IndexMemoryOptions {
  /** The memory for the ordinary indexes of the open tables. */
  readonly tableIndexBytes: number
  readonly openTablesMax: number
  /** An index is not rewritten if that would leave less free space. */
  readonly diskLowBytes: number
  readonly logger: Logger
}

interface IndexSize {
  readonly table: number
  /** 0 for an uncompressed index. */
  readonly bytes: number
  readonly isOversized: boolean
}

/** The largest index first. Tables in `known` are not read again. */
function measureIndexes(directory: string, known: readonly IndexSize[]): IndexSize[] {
  const byTable = new Map(known.map((size) => [size.table, size]))
  const sizes: IndexSize[] = []
  for (const name of fs.readdirSync(directory)) {
    if (!/^\d+\.ldb$/.test(name)) continue
    const table = Number.parseInt(name, 10)
    const measure = (file: string): IndexSize => {
      const bytes = compressedIndexBytes(file)
      return { table, bytes, isOversized: bytes > OVERSIZED_SHARE * fs.statSync(file).size }
    }
    try {
      sizes.push(byTable.get(table) ?? measure(path.join(directory, name)))
    } catch (error) {
      // The table is being written or deleted, or its verification reports it.
      if (!(error instanceof Malformed || isFileError(error))) throw error
    }
  }
  return sizes.sort((a, b) => b.bytes - a.bytes)
}

const oversizedBytes = (sizes: readonly IndexSize[]): number =>
  sum(sizes.filter(({ isOversized }) => isOversized).map(({ bytes }) => bytes))

/** How many tables may be open, whichever they are, if their ordinary indexes get `bytesMax`. */
function tablesThatFit(sizes: readonly IndexSize[], bytesMax: number): number {
  let total = 0
  const count = sizes
    .filter(({ isOversized }) => !isOversized)
    .findIndex(({ bytes }) => {
      total += bytes
      return total > bytesMax
    })
  return count < 0 ? Infinity : Math.max(OPEN_TABLES_MIN, count)
}

const markUncompressed = (directory: string): void =>
  replaceFile(directory, UNCOMPRESSED_FILE, new Uint8Array(0))

/** Opens the store with `open`, and keeps it within the limits. Throws DiskFault or StoreLocked. */
export async function openWithinIndexMemory(
  directory: string,
  options: IndexMemoryOptions,
  open: (openTablesMax: number) => Promise<StateStore>
): Promise<StateStore> {
  let sizes: readonly IndexSize[] = []
  try {
    if (fs.existsSync(path.join(directory, 'CURRENT'))) sizes = measureIndexes(directory, sizes)
    await reduceOversized(directory, sizes, options)
  } catch (cause) {
    throw fileFault(`open ${directory}`, cause)
  }
  const openTablesMax = Math.min(
    options.openTablesMax,
    tablesThatFit(sizes, options.tableIndexBytes)
  )
  const store = await open(openTablesMax)
  if (isUncompressed(directory)) return store
  return watchingIndexes(store, directory, sizes, { ...options, openTablesMax })
}

async function reduceOversized(
  directory: string,
  sizes: readonly IndexSize[],
  { tableIndexBytes, diskLowBytes, logger }: IndexMemoryOptions
): Promise<void> {
  const indexBytesMax = FACTORS.rewrite * tableIndexBytes
  let indexBytes = oversizedBytes(sizes)
  const dueBytes = isUncompressed(directory) ? indexBytesMax : FACTORS.uncompress * tableIndexBytes
  if (indexBytes <= dueBytes) return
  // A new manifest would give a flipped bit a valid checksum.
  await correctLogFiles(directory, logger)
  await withStoreLock(directory, () => {
    markUncompressed(directory)
    for (const { table, bytes } of sizes.filter(({ isOversized }) => isOversized)) {
      if (indexBytes <= indexBytesMax) break
      const hasRoom = spaceUnder(directory).freeBytes - 2 * bytes > diskLowBytes
      if (hasRoom && uncompressIndex(directory, table)) indexBytes -= bytes
    }
  })
  const fields = { indexBytes, indexBytesMax }
  if (indexBytes <= indexBytesMax) logger.log('info', 'compression ended for long keys', fields)
  else logger.log('warn', 'long keys need more memory until the disk has room', fields)
}

/**
 * Returns false for a damaged table, which is left to its repair. The steps have the order of a
 * repair, which therefore finishes them after a crash.
 */
function uncompressIndex(directory: string, number: number): boolean {
  const read = (name: string): Uint8Array => fs.readFileSync(path.join(directory, name))
  const [manifestName, name] = [currentManifest(directory), fileName(number, 'ldb')]
  try {
    const manifest = readManifest(read(manifestName))
    const table = manifest.tables.get(number)
    // LevelDB deletes such a file unread.
    if (table === undefined) return true
    const file = read(name)
    checkTable(file, table, () => true)
    const contents = withNewIndex(file, table)?.contents
    if (contents === undefined) return false
    manifest.tables.set(number, tableFile({ ...table, bytes: contents.length }))
    removeMarker(directory)
    replaceFile(directory, manifestName, encodeManifest(manifest))
    replaceFile(directory, name, contents)
    return true
  } catch (error) {
    if (error instanceof Malformed) return false
    throw error
  }
}

/** Makes a write fail with StoreNeedsRestart once `store` needs other options. */
function watchingIndexes(
  store: StateStore,
  directory: string,
  known: readonly IndexSize[],
  { openTablesMax, ...options }: IndexMemoryOptions
): StateStore {
  // Replicas have equal tables, and should not all restart at the same time.
  const tableIndexBytes = options.tableIndexBytes * (1 + randomInt(SPREAD_PERCENT) / 100)
  let sizes = known
  let unmeasuredBytes = 0
  const check = (): DiskFault | undefined => {
    unmeasuredBytes = 0
    try {
      sizes = measureIndexes(directory, sizes)
      if (oversizedBytes(sizes) > FACTORS.uncompress * tableIndexBytes) markUncompressed(directory)
      else if (tablesThatFit(sizes, FACTORS.reopen * tableIndexBytes) >= openTablesMax)
        return undefined
      return new StoreNeedsRestart(`the indexes of the tables in ${directory} need too much memory`)
    } catch (cause) {
      return fileFault(`measure ${directory}`, cause)
    }
  }
  const write: StateStore['write'] = (batch, done) => {
    for (const { key } of batch) unmeasuredBytes += key.length
    if (unmeasuredBytes < FACTORS.unmeasured * tableIndexBytes) store.write(batch, done)
    else store.write(batch, (fault) => done(fault ?? check()))
  }
  return { ...store, write }
}

import fs from 'node:fs'
import path from 'node:path'
import { DiskFault } from '../../../../base/platform/disk.ts'
import { errorMessage } from '../../../../base/platform/errors.ts'
import type { Logger } from '../../../../base/platform/logger.ts'
import type { StateStore } from '../../../../base/platform/state-store.ts'
import { sum } from '../../../../base/platform/sum.ts'
import { Malformed } from '../../../../base/protocol/bytes.ts'
import { isFileError } from '../../disk/file-errors.ts'
import { spaceUnder } from '../../disk/files.ts'
import { StoreNeedsRestart } from '../../errors.ts'
import { isUncompressed, UNCOMPRESSED_FILE } from '../database/table-options.ts'
import { checkTable, readManifest, tableFile } from '../formats/file-formats.ts'
import { currentManifest, fileName } from '../formats/file-names.ts'
import { encodeManifest } from '../formats/file-writers.ts'
import { compressedIndexBytes } from '../formats/table-reader.ts'
import { removeMarker } from './marker.ts'
import { withStoreLock } from './store-lock.ts'
import { replaceFile } from './table-repair.ts'
import { withNewIndex } from './table-rewrite.ts'

/*
 * LevelDB keeps the index of each open table in memory, and limits only the number of those tables.
 * An index has a key for each block of 4 KiB. That key is as long as the prefix which the keys
 * around it share, so with long keys an index can be twenty times as large as its compressed table.
 *
 * The limit on open tables allows for INDEX_BYTES_USUAL each. This file bounds the *excess* above
 * that. Once it reaches half of its limit, the store is marked as uncompressed for good, and its
 * new tables have no excess (database/table-options.ts). The other half is for the tables that
 * LevelDB writes meanwhile. LevelDB takes its options only when it opens, so that costs a running
 * node one restart. A store beyond the limit, which an earlier release or a larger machine has
 * written, first gets uncompressed indexes for its existing tables.
 */

const INDEX_BYTES_USUAL = 100 * 1024
/** An index grows by at most the keys written. They may fill this share of the limit unmeasured. */
const UNMEASURED_SHARE = 1 / 8

export interface IndexMemoryOptions {
  readonly indexExcessBytesMax: number
  /** An index is not rewritten if that would leave less free space. */
  readonly diskLowBytes: number
  readonly logger: Logger
}

/** The excess of each table, by its number. */
type Excess = ReadonlyMap<number, number>

/** Tables in `known` are not read again. */
function measureExcess(directory: string, known: Excess): Excess {
  const excess = new Map<number, number>()
  for (const name of fs.readdirSync(directory)) {
    if (!/^\d+\.ldb$/.test(name)) continue
    const number = Number.parseInt(name, 10)
    try {
      const measure = () => compressedIndexBytes(path.join(directory, name)) - INDEX_BYTES_USUAL
      excess.set(number, known.get(number) ?? Math.max(0, measure()))
    } catch (error) {
      // The table is being written or deleted, or its verification reports it.
      if (!(error instanceof Malformed || isFileError(error))) throw error
    }
  }
  return excess
}

const markUncompressed = (directory: string): void =>
  replaceFile(directory, UNCOMPRESSED_FILE, new Uint8Array(0))

/** Opens the store with `open`, and keeps it within the limit. Throws DiskFault or StoreLocked. */
export async function openWithinIndexMemory(
  directory: string,
  options: IndexMemoryOptions,
  open: () => Promise<StateStore>
): Promise<StateStore> {
  let excess: Excess = new Map()
  try {
    if (fs.existsSync(path.join(directory, 'CURRENT'))) excess = measureExcess(directory, excess)
    await reduceExcess(directory, excess, options)
  } catch (cause) {
    if (!isFileError(cause)) throw cause
    throw new DiskFault(`cannot open ${directory}: ${errorMessage(cause)}`, { cause })
  }
  const store = await open()
  return isUncompressed(directory) ? store : watchingExcess(store, directory, excess, options)
}

async function reduceExcess(
  directory: string,
  excess: Excess,
  options: IndexMemoryOptions
): Promise<void> {
  const { indexExcessBytesMax, diskLowBytes, logger } = options
  let total = sum([...excess.values()])
  if (total <= indexExcessBytesMax / (isUncompressed(directory) ? 1 : 2)) return
  await withStoreLock(directory, () => {
    markUncompressed(directory)
    for (const [number, bytes] of [...excess].sort(([, a], [, b]) => b - a)) {
      if (total <= indexExcessBytesMax) break
      const hasRoom = spaceUnder(directory).freeBytes - 2 * bytes > diskLowBytes
      if (hasRoom && uncompressIndex(directory, number)) total -= bytes
    }
  })
  const fields = { indexBytes: total, indexBytesMax: indexExcessBytesMax }
  if (total <= indexExcessBytesMax) logger.log('info', 'compression ended for long keys', fields)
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

/** Makes a write fail with StoreNeedsRestart once `store` must be opened as uncompressed. */
function watchingExcess(
  store: StateStore,
  directory: string,
  known: Excess,
  { indexExcessBytesMax }: IndexMemoryOptions
): StateStore {
  let excess = known
  let unmeasuredBytes = 0
  const check = (): DiskFault | undefined => {
    unmeasuredBytes = 0
    try {
      excess = measureExcess(directory, excess)
      if (sum([...excess.values()]) <= indexExcessBytesMax / 2) return undefined
      markUncompressed(directory)
      return new StoreNeedsRestart(`long keys in ${directory} need too much memory`)
    } catch (cause) {
      if (!isFileError(cause)) throw cause
      return new DiskFault(`cannot measure ${directory}: ${errorMessage(cause)}`, { cause })
    }
  }
  const write: StateStore['write'] = (batch, done) => {
    for (const { key } of batch) unmeasuredBytes += key.length
    if (unmeasuredBytes < UNMEASURED_SHARE * indexExcessBytesMax) store.write(batch, done)
    else store.write(batch, (fault) => done(fault ?? check()))
  }
  return { ...store, write }
}

import fs from 'node:fs'
import path from 'node:path'
import type { StateWrite } from '../../../../base/platform/state-store.ts'
import { isFileError } from '../../disk/file-errors.ts'
import { addToFilter, filterHas, keyHash } from '../formats/bloom-filter.ts'
import { fileName, writeAheadLogs } from '../formats/file-names.ts'

/** A row takes at least 32 bytes of a memtable, so it gets at least 16 bits of a filter. */
const MEMTABLE_BYTES_PER_FILTER_BYTE = 16
/**
 * After this many lookups without a new memtable, the store is mostly read. It then pays to let
 * LevelDB's gets merge the levels, because a lookup in a single table is a third cheaper.
 */
const LOOKUPS_PER_MEMTABLE_MAX = 500_000

/** The keys that were written while `log` was the newest write-ahead log. */
interface Memtable {
  readonly log: number
  readonly filter: Uint8Array
}

/**
 * Tells which keys may be in a memtable, so that all others can be read from the tables. LevelDB
 * has at most two memtables, each with a write-ahead log.
 */
export class MemtableKeys {
  readonly #directory: string
  #current: Memtable
  #previous: Memtable
  /** No key that has left the filters is in a later log than this. */
  #forgottenLog = 0
  /** The size of the current log after the last batch. */
  #logBytes = 0
  #lookupCount = 0

  /** The store must just have been opened, which leaves its memtable empty. */
  constructor(directory: string, memtableBytes: number) {
    const filterBytes = Math.ceil(memtableBytes / MEMTABLE_BYTES_PER_FILTER_BYTE)
    this.#directory = directory
    this.#current = { log: 0, filter: new Uint8Array(filterBytes) }
    this.#previous = { log: 0, filter: new Uint8Array(filterBytes) }
  }

  /** Once the manifest has passed this log, the tables have all completed writes of `key`. */
  lastLogOf(key: Uint8Array): number {
    if (++this.#lookupCount > LOOKUPS_PER_MEMTABLE_MAX) return Infinity
    const hash = keyHash(key)
    if (filterHas(this.#current.filter, hash)) return Infinity
    return filterHas(this.#previous.filter, hash) ? this.#previous.log : this.#forgottenLog
  }

  async write(batch: readonly StateWrite[], commit: () => Promise<void>): Promise<void> {
    this.#add(batch)
    await commit()
    const log = this.#newestLog()
    if (log === this.#current.log) return
    const { filter, log: forgottenLog } = this.#previous
    this.#forgottenLog = forgottenLog
    this.#lookupCount = 0
    this.#previous = this.#current
    this.#current = { log, filter: filter.fill(0) }
    this.#add(batch)
  }

  #add(batch: readonly StateWrite[]): void {
    for (const { key } of batch) addToFilter(this.#current.filter, keyHash(key))
  }

  /**
   * The log that has the last batch, or a later number. Listing a large store takes milliseconds,
   * so that is done only if the batch has not gone to the current log.
   */
  #newestLog(): number {
    const sizeOf = (name: string): number =>
      fs.statSync(path.join(this.#directory, name), { throwIfNoEntry: false })?.size ?? 0
    const [{ log }, bytesBefore] = [this.#current, this.#logBytes]
    try {
      this.#logBytes = sizeOf(fileName(log, 'log'))
      if (this.#logBytes > bytesBefore) return log
      const newest = writeAheadLogs(this.#directory, 0).at(-1) as string
      this.#logBytes = sizeOf(newest)
      return Number.parseInt(newest, 10)
    } catch (error) {
      if (!isFileError(error)) throw error
      return Infinity
    }
  }
}

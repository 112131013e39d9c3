import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import { HISTORY_PREFIX } from '../../state/row-keys.ts'
import { rangeAfter, stateKey, subKeyOf } from '../store-keys.ts'
import { hashKey, type Keyed } from './key-table.ts'

/**
 * Scanning this many rows costs about as much as one lookup of an absent key, with the compactions
 * that LevelDB starts for tables that many lookups pass.
 */
const ROWS_PER_MISS = 16
/** A new filter has this many words per key, so that it stays useful while the group grows. */
const WORDS_PER_KEY = { best: 2, min: 1 / 4 } as const
/** Unless it needs more, a filter takes at most this share of the free memory. */
const FREE_SHARE_MAX = 1 / 32
/** A row counts as one more row for each this many bytes. */
const BYTES_PER_ROW = 1024
const PAGE_ROWS = 1024

export interface KeyFilterOptions {
  readonly store: StateStore
  readonly hashSeed: number
  /** The number of lookups of absent keys after which a group gets a filter. */
  readonly missesMin: number
  /** The memory for the filters of all groups. */
  readonly bytesMax: number
  readonly onFault: (fault: DiskFault) => void
}

/** What the filters of one node share. */
export class KeyFilterBudget {
  readonly options: KeyFilterOptions
  freeBytes: number
  /** Only one filter is built at a time. */
  isScanning = false

  constructor(options: KeyFilterOptions) {
    this.options = options
    this.freeBytes = options.bytesMax
  }
}

interface Build {
  readonly hashes: number[]
  rowsLeft: number
}

/**
 * A Bloom filter of the keys that one group has in the store, apart from its history. Creating a
 * key begins with a lookup that finds nothing, which takes 4 µs or more in LevelDB, on every
 * replica.
 *
 * The filter is built by a scan, once the group has wasted more time on such lookups than the scan
 * takes. Deleted keys stay in the filter, so the lookups become frequent again, and it is rebuilt.
 */
export class KeyFilter {
  readonly #budget: KeyFilterBudget
  /** Each key sets four bits of one word, so that a test reads a single cache line. */
  #words: Int32Array | undefined
  #build: Build | undefined
  #misses = 0
  #missesMax: number
  /** About how many keys the filter has. */
  #keyCount = 0

  constructor(budget: KeyFilterBudget) {
    this.#budget = budget
    this.#missesMax = budget.options.missesMin
  }

  /** False only if the key is not in the store, and no flush has begun to write it. */
  mayContain(hash: number): boolean {
    const words = this.#words
    if (words === undefined) return true
    const bits = bitsOf(hash)
    return ((words[hash & (words.length - 1)] as number) & bits) === bits
  }

  /** Must be called for each key before a flush writes it. */
  add(hash: number): void {
    if (this.#words !== undefined) {
      if (!this.mayContain(hash)) this.#keyCount++
      setBits(this.#words, hash)
    }
    this.#build?.hashes.push(hash)
  }

  /**
   * Counts a lookup that found nothing under `prefix`. `flushing` are the keys of the flush in
   * progress, which a scan may not see.
   */
  onMiss(prefix: Uint8Array, flushing: readonly Keyed[]): void {
    const budget = this.#budget
    const missesMax = Math.max(this.#missesMax, (2 * this.#keyCount) / ROWS_PER_MISS)
    if (++this.#misses < missesMax || budget.isScanning) return
    const rowsLeft = Math.min(ROWS_PER_MISS * this.#misses, budget.freeBytes / 4)
    this.#misses = 0
    this.#build = { hashes: flushing.map(({ hash }) => hash), rowsLeft }
    this.#scan({ gte: prefix, lt: stateKey(prefix, HISTORY_PREFIX) }, this.#build)
  }

  /** Must be called when the group's state is replaced. */
  clear(): void {
    this.#build = undefined
    this.#setWords(undefined)
  }

  /** The pages need not show one moment, because `add` reports the keys written meanwhile. */
  #scan(range: KeyRange, build: Build): void {
    const budget = this.#budget
    const { store, hashSeed, onFault } = budget.options
    budget.isScanning = true
    const read = (rest: KeyRange): void =>
      readLatestPage(store, rest, PAGE_ROWS, (fault, rows) => {
        for (const [key, value] of rows) {
          build.hashes.push(hashKey(subKeyOf(key), hashSeed))
          build.rowsLeft -= 1 + value.length / BYTES_PER_ROW
        }
        const last = isLastPage(rows, PAGE_ROWS) ? undefined : rows.at(-1)
        const isWanted = fault === undefined && this.#build === build
        if (isWanted && last && build.rowsLeft > 0) return read(rangeAfter(rest, last[0]))
        budget.isScanning = false
        this.#build = undefined
        if (fault !== undefined) onFault(fault)
        else if (isWanted) this.#finish(last === undefined ? build.hashes : undefined)
      })
    read(range)
  }

  /** `hashes` is undefined if the scan was given up because the group is too large. */
  #finish(hashes: readonly number[] | undefined): void {
    if (hashes !== undefined) this.#setWords(undefined)
    const length = hashes && wordsFor(hashes.length, this.#budget)
    if (hashes === undefined || length === undefined) {
      this.#missesMax *= 4
      return
    }
    probe('storage: a key filter is built')
    const words = new Int32Array(length)
    for (const hash of hashes) setBits(words, hash)
    this.#setWords(words)
    this.#keyCount = hashes.length
    this.#missesMax = this.#budget.options.missesMin
  }

  #setWords(words: Int32Array | undefined): void {
    this.#budget.freeBytes += (this.#words?.byteLength ?? 0) - (words?.byteLength ?? 0)
    this.#words = words
    this.#keyCount = 0
  }
}

/** The size of a filter, which is a power of two. Undefined if the budget has no room for it. */
function wordsFor(keyCount: number, { options, freeBytes }: KeyFilterBudget): number | undefined {
  const keys = Math.max(keyCount, options.missesMin)
  let length = 1
  while (length < WORDS_PER_KEY.min * keys) length *= 2
  if (4 * length > freeBytes) return undefined
  while (length < WORDS_PER_KEY.best * keys && 8 * length <= FREE_SHARE_MAX * freeBytes) length *= 2
  return length
}

function setBits(words: Int32Array, hash: number): void {
  const at = hash & (words.length - 1)
  words[at] = (words[at] as number) | bitsOf(hash)
}

/** A shift uses only the lowest five bits of its count. */
function bitsOf(hash: number): number {
  const mixed = Math.imul(hash, 0x9e37_79b1)
  return (
    (1 << (mixed >>> 27)) | (1 << (mixed >>> 22)) | (1 << (mixed >>> 17)) | (1 << (mixed >>> 12))
  )
}

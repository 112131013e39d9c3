import { probe } from '../../../base/platform/code-probe.ts'
import type { DiskFault } from '../../../base/platform/disk.ts'
import {
  isLastPage,
  type KeyRange,
  readLatestPage,
  type StateStore
} from '../../../base/platform/state-store.ts'
import { HISTORY_PREFIX } from '../../state/rows/row-keys.ts'
import { rangeAfter, stateKey, subKeyOf } from '../layout/store-keys.ts'
import { hashKey, type Keyed } from '../structures/key-table.ts'

/**
 * Scanning this many rows costs about as much as one lookup of an absent key, with the compactions
 * that LevelDB starts for tables that many lookups pass.
 */
const ROWS_PER_MISS = 16
/** A new filter has this many words per key, so that it stays useful while the group grows. */
const WORDS_PER_KEY = { best: 2, min: 1 / 4 } as const
/**
 * Beyond this many keys per word, over 0.5 % of the absent keys pass. LevelDB then compacts each
 * new table by itself instead of four together, which doubles what it writes.
 */
const KEYS_PER_WORD_MAX = 2.5
/** Each key sets one bit in each word of a block, so a test reads one or two cache lines. */
const BLOCK_WORDS = 8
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
 * A filter that the group has outgrown is rebuilt early, if there is memory for a larger one.
 */
export class KeyFilter {
  readonly #budget: KeyFilterBudget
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
    const block = blockOf(words, hash)
    for (let i = 0; i < BLOCK_WORDS; i++)
      if (((words[block + i] as number) & bitOf(hash, i)) === 0) return false
    return true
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
    if (++this.#misses < this.#missesMax || budget.isScanning) return
    if (this.#misses < missesMax && !this.#mayGrow()) return
    const rowsLeft = Math.min(
      ROWS_PER_MISS * Math.max(this.#misses, missesMax),
      budget.freeBytes / 4
    )
    this.#misses = 0
    this.#build = { hashes: flushing.map(({ hash }) => hash), rowsLeft }
    this.#scan({ gte: prefix, lt: stateKey(prefix, HISTORY_PREFIX) }, this.#build)
  }

  /** For a group that has no stored rows, which needs no scan. */
  beginEmpty(): void {
    const length = wordsFor(0, this.#budget)
    if (length !== undefined) this.#setWords(new Int32Array(length))
  }

  #mayGrow(): boolean {
    const length = this.#words?.length ?? 0
    const isOutgrown = this.#keyCount > KEYS_PER_WORD_MAX * length
    return isOutgrown && (wordsFor(this.#keyCount, this.#budget) ?? 0) > length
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
  let length = BLOCK_WORDS
  while (length < WORDS_PER_KEY.min * keys) length *= 2
  if (4 * length > freeBytes) return undefined
  while (length < WORDS_PER_KEY.best * keys && 8 * length <= FREE_SHARE_MAX * freeBytes) length *= 2
  return length
}

function setBits(words: Int32Array, hash: number): void {
  const block = blockOf(words, hash)
  for (let i = 0; i < BLOCK_WORDS; i++)
    words[block + i] = (words[block + i] as number) | bitOf(hash, i)
}

const blockOf = (words: Int32Array, hash: number): number => hash & (words.length - BLOCK_WORDS)

function bitOf(hash: number, word: number): number {
  const mixed = Math.imul(hash + Math.imul(word, 0x7feb_352d), 0x9e37_79b1)
  return 1 << (Math.imul(mixed ^ (mixed >>> 15), 0x85eb_ca6b) >>> 27)
}

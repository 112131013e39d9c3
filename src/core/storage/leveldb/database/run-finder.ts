import { isLastPage, type KeyRange } from '../../../../base/platform/state-store.ts'
import { compareBytes } from '../../../../base/protocol/bytes.ts'
import { keyAfter } from '../../../../base/protocol/reads/scan.ts'
import { rangeAfter } from '../../layout/store-keys.ts'
import type { Entry } from './pages.ts'
import type { RecentDeletes } from './recent-deletes.ts'

/** Direct access to LevelDB. Every method fails with DiskFault. */
export interface LevelReader {
  get(key: Uint8Array): Uint8Array | undefined
  page(range: KeyRange, limit: number): Promise<Entry[]>
  estimateBytes(range: KeyRange): Promise<number>
}

/** The keys of two rows that have no row between them. */
export type Bounds = readonly [low: Uint8Array, high: Uint8Array]

/** These take the place of a row at either end of the store. */
export const STORE_START: Uint8Array = Uint8Array.of()
export const STORE_END: Uint8Array = Uint8Array.of(0xff)

const NO_VALUE = Uint8Array.of()
/** The approximate size of a tombstone in a compressed table. */
const TOMBSTONE_BYTES = 8
/** A search divides its rows into this many parts, whose sizes it estimates at the same time. */
const FAN_OUT = 8
const PAGE_ROWS_MAX = 4_096

export const between = (low: Uint8Array, high: Uint8Array): KeyRange => ({
  gte: keyAfter(low),
  lt: high
})

/** Finds long runs of tombstones, and the rows that bound them, while no batch is written. */
export class RunFinder {
  readonly #level: LevelReader
  readonly #deletes: RecentDeletes
  readonly #tombstonesMin: number

  constructor(level: LevelReader, deletes: RecentDeletes, tombstonesMin: number) {
    this.#level = level
    this.#deletes = deletes
    this.#tombstonesMin = tombstonesMin
  }

  /** The runs that an iterator has entered to read `page`, in ascending order. */
  async aroundPage(range: KeyRange, limit: number, page: readonly Entry[]): Promise<Bounds[]> {
    const { gte, lt, reverse } = range
    const isLast = isLastPage(page, limit)
    const [below = [], above = []] = await allEnded<Entry[]>([
      isLast || !reverse ? this.#firstRow({ gte: STORE_START, lt: gte, reverse: true }) : [],
      isLast || reverse ? this.#firstRow({ gte: lt, lt: STORE_END }) : []
    ])
    const found = await this.#search([...below, ...(reverse ? page.toReversed() : page), ...above])
    if (range.skip === undefined) return found
    // The rows that the page has skipped are not tombstones.
    const inside = await allEnded(found.map((bounds) => this.#level.page(between(...bounds), 1)))
    return found.filter((_, i) => inside[i]?.length === 0)
  }

  /** The runs between the ascending `keys` of consecutive rows. */
  betweenKeys(keys: readonly Uint8Array[]): Promise<Bounds[]> {
    return this.#search(keys.map((key) => [key, NO_VALUE]))
  }

  /** The first key in the direction of `range` that is not excluded. */
  async firstKey(
    range: KeyRange,
    isExcluded?: (key: Uint8Array) => boolean
  ): Promise<Uint8Array | undefined> {
    if (compareBytes(range.gte, range.lt) >= 0) return undefined
    for (let rest = range, limit = 1; ; limit = Math.min(16 * limit, PAGE_ROWS_MAX)) {
      const page = await this.#level.page(rest, limit)
      const found = page.find(([key]) => !isExcluded?.(key))?.[0]
      if (found !== undefined || isLastPage(page, limit)) return found
      const [last] = page.at(-1) as Entry
      rest = rangeAfter(rest, last)
    }
  }

  async #firstRow(range: KeyRange): Promise<Entry[]> {
    const [row] = await this.#level.page(range, 1)
    return [row ?? [range.reverse ? range.gte : range.lt, NO_VALUE]]
  }

  async #search(rows: readonly Entry[]): Promise<Bounds[]> {
    const [[low], [high]] = [rows[0] as Entry, rows.at(-1) as Entry]
    if (compareBytes(low, high) >= 0) return []
    if (!(await this.#hasManyTombstones(between(low, high), rows))) return []
    if (rows.length === 2) return [[low, high]]
    const step = Math.ceil((rows.length - 1) / FAN_OUT)
    const parts: Promise<Bounds[]>[] = []
    for (let at = 0; at < rows.length - 1; at += step) {
      parts.push(this.#search(rows.slice(at, at + step + 1)))
    }
    return (await allEnded(parts)).flat()
  }

  async #hasManyTombstones(range: KeyRange, rows: readonly Entry[]): Promise<boolean> {
    const missing = this.#tombstonesMin - this.#deletes.estimateCount(range)
    if (missing <= 0) return true
    const liveBytes = rows.reduce((sum, [key, value]) => sum + key.length + value.length, 0)
    // The tables may also hold an earlier version of each row.
    return (await this.#level.estimateBytes(range)) - 2 * liveBytes >= missing * TOMBSTONE_BYTES
  }
}

/** Like `Promise.all`, but even a failure waits for all reads, so that no iterator stays open. */
export async function allEnded<T>(reads: readonly (T | Promise<T>)[]): Promise<T[]> {
  await Promise.allSettled(reads)
  return await Promise.all(reads)
}

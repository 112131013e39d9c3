import type { KeyRange, StateWrite } from '../../../base/platform/state-store.ts'
import { compareBytes, startsWith } from '../../../base/protocol/bytes.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { referredBytes } from '../layout/reference.ts'
import {
  groupOfStateKey,
  KEY_INDEX_PREFIX,
  PREFIX_BYTES,
  VALUE_INDEX_PREFIX
} from '../layout/store-keys.ts'

export interface StaleRange extends KeyRange {
  /** The size of the deleted and replaced rows, before compression. */
  readonly bytes: number
}

interface Extent {
  gte: Uint8Array
  lt: Uint8Array
  bytes: number
}

const ROW_TYPES = 256
const INDEX_PREFIXES = [KEY_INDEX_PREFIX, VALUE_INDEX_PREFIX]

/** Undefined for the store's own records, which are few. */
function extentIdOf(key: Uint8Array): number | undefined {
  const group = groupOfStateKey(key)
  if (group !== undefined) return group * ROW_TYPES + (key[PREFIX_BYTES] ?? 0)
  const index = INDEX_PREFIXES.findIndex((prefix) => startsWith(key, prefix))
  return index < 0 ? undefined : -1 - index
}

/**
 * Tracks where the store may still hold deleted and replaced rows. It overestimates, because it
 * does not learn what LevelDB's own compactions drop.
 */
export class StaleData {
  bytes = 0
  /** By how much the rows have shrunk. Unlike `bytes`, it does not grow with mere overwriting. */
  shrunkBytes = 0
  /** The bytes of all rows that were ever written or replaced, and of their new values in files. */
  changedBytes = 0
  /** One per group and type of row, so that the rows that every flush replaces widen no other. */
  readonly #extents = new Map<number, Extent>()
  #ranges: StaleRange[] = []

  onWritten(batch: readonly StateWrite[]): void {
    let shrunkBytes = 0
    for (const { key, value, replacedBytes } of batch) {
      const writtenBytes = value === undefined ? 0 : key.length + value.length
      const freedBytes = replacedBytes === undefined ? 0 : key.length + replacedBytes
      shrunkBytes += freedBytes - writtenBytes
      this.changedBytes += freedBytes + writtenBytes + (value ? referredBytes(value) : 0)
      if (freedBytes > 0) this.#addRow(key, freedBytes)
    }
    this.shrunkBytes = Math.max(0, this.shrunkBytes + shrunkBytes)
  }

  /** Adds stale data that was measured rather than seen being written. */
  add(range: StaleRange): void {
    this.#ranges.push(range)
    this.bytes += range.bytes
    this.shrunkBytes += range.bytes
  }

  /** Removes and returns all stale data, ordered by the start of its ranges. */
  take(): StaleRange[] {
    const ranges = [...this.#ranges, ...this.#extents.values()]
    this.#extents.clear()
    this.#ranges = []
    this.bytes = 0
    this.shrunkBytes = 0
    return ranges.sort((a, b) => compareBytes(a.gte, b.gte))
  }

  /** Returns a range from `take` that is not worth a compaction yet. */
  putBack({ gte, lt, bytes }: StaleRange): void {
    const extent = this.#addRow(gte, bytes)
    if (extent !== undefined && compareBytes(lt, extent.lt) > 0) extent.lt = lt
  }

  #addRow(key: Uint8Array, bytes: number): Extent | undefined {
    const id = extentIdOf(key)
    if (id === undefined) return undefined
    let extent = this.#extents.get(id)
    // Copy the keys, because a long-lived view would keep its whole slab alive.
    if (extent === undefined) {
      extent = { gte: key.slice(), lt: keyAfter(key), bytes: 0 }
      this.#extents.set(id, extent)
    } else if (compareBytes(key, extent.lt) >= 0) extent.lt = keyAfter(key)
    else if (compareBytes(key, extent.gte) < 0) extent.gte = key.slice()
    extent.bytes += bytes
    this.bytes += bytes
    return extent
  }
}

const LARGE_ROWS_MAX = 4_096

/** The sizes of recently used rows that are too large to cache, by the hash of their key. */
export class LargeRowSizes {
  #recent = new Map<number, number>()
  #earlier = new Map<number, number>()

  get(hash: number): number | undefined {
    return this.#recent.get(hash) ?? this.#earlier.get(hash)
  }

  set(hash: number, bytes: number): void {
    this.#recent.set(hash, bytes)
    if (this.#recent.size < LARGE_ROWS_MAX) return
    this.#earlier = this.#recent
    this.#recent = new Map()
  }
}

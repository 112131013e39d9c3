import { type Disk, DiskFault } from '../../../base/platform/disk.ts'
import { type StateStore, VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import type { Slab } from '../../../base/protocol/encoding/slab.ts'
import { hasWholeHeader } from '../../state/keys/keys.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import { hasValidHash } from '../../state/rows/record-hash.ts'
import {
  decodeReference,
  type FileNumber,
  headOf,
  isReference,
  type Location,
  valueLengthOf
} from '../layout/reference.ts'
import { subKeyOf, valueIndexKey } from '../layout/store-keys.ts'
import type { ValueHead } from './head-cache.ts'
import type { LocationCache } from './location-cache.ts'
import { correctedValue, isShort, readValue, transientSpace, valueFileName } from './value-files.ts'

export interface SalvagedValue {
  readonly value: Uint8Array
  /**
   * Of an `unreadable` value, only the head is left. An `unlisted` value is whole, but must be
   * stored again: its file has a flipped bit, or the index of the file has lost it.
   */
  readonly condition: 'whole' | 'unreadable' | 'unlisted'
}

/** How many more bytes of values several prefetches may read together. */
export interface PrefetchBudget {
  bytes: number
}

interface ValueReaderDeps {
  readonly rows: StateStore
  readonly disk: Disk
  readonly locations: LocationCache
  /** Called with StateDamaged for a value that is not intact. */
  readonly onFault: (fault: DiskFault) => void
}

/** Reads single rows, and follows their references. All methods throw DiskFault. */
export class ValueReader {
  readonly #deps: ValueReaderDeps

  constructor(deps: ValueReaderDeps) {
    this.#deps = deps
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.atCachedLocation(key) ?? this.lookUp(key)
  }

  /** Like `get`, for a caller that has tried `atCachedLocation`. */
  lookUp(key: Uint8Array): Uint8Array | undefined {
    const row = this.#deps.rows.get(key)
    if (row === undefined || !isReference(row)) return row
    const reference = decodeReference(key, row)
    if (reference !== undefined) this.#deps.locations.onRead(key, reference)
    return this.#follow(key, row)
  }

  /** Like `lookUp`, but leaves a value in its file if its head `isEnough`. */
  getHead(
    key: Uint8Array,
    isEnough: (head: Uint8Array) => boolean
  ): Uint8Array | ValueHead | undefined {
    // The location is not cached, because the next call would then read a value that may be cold.
    const row = this.#deps.rows.get(key)
    if (row === undefined || !isReference(row)) return row
    const reference = decodeReference(key, row)
    if (reference === undefined) return this.#follow(key, row)
    const length = valueLengthOf(reference)
    const head = headOf(row).subarray(0, Math.min(length, VALUE_HEAD_BYTES))
    return isEnough(head) ? { head, length, location: reference } : this.#follow(key, row)
  }

  /** Like `get`, but returns what is left of a damaged value, and does not report it. */
  salvage(key: Uint8Array): SalvagedValue | undefined {
    const { rows, disk } = this.#deps
    const row = rows.get(key)
    if (row === undefined || !isReference(row)) return row && { value: row, condition: 'whole' }
    const reference = decodeReference(key, row)
    const isListed = reference && rows.get(valueIndexKey(reference.file, key))
    try {
      const value = readValue(disk, key, row)
      return { value, condition: isListed ? 'whole' : 'unlisted' }
    } catch (error) {
      if (!(error instanceof StateDamaged)) throw error
      const value = correctedValue(disk, key, row)
      // Only the hash of a row can confirm the correction of so many bytes.
      return value && hasValidHash(subKeyOf(key), value)
        ? { value, condition: 'unlisted' }
        : { value: headOf(row), condition: 'unreadable' }
    }
  }

  /** The value of `key`, if it is in `file`. Throws StateDamaged without reporting it. */
  valueIn(file: FileNumber, key: Uint8Array): Uint8Array | undefined {
    const { rows, disk, locations } = this.#deps
    const cached = locations.find(key)?.file === file ? this.atCachedLocation(key) : undefined
    if (cached !== undefined) return cached
    const row = rows.get(key)
    const reference = row && decodeReference(key, row)
    locations.update(key, reference)
    return row && reference?.file === file ? readValue(disk, key, row) : undefined
  }

  /** Where the value of `key` is. Rarely, this is the location of another key's value. */
  probableLocation(key: Uint8Array): Location | undefined {
    const { rows, locations } = this.#deps
    const cached = locations.find(key)
    if (cached !== undefined) return cached
    const row = rows.get(key)
    return row && decodeReference(key, row)
  }

  /**
   * Prepares `get`, or `getHead` unless `needsValue`, without blocking. A value is left out if it
   * does not fit into `budget`. Never throws.
   */
  prefetch(key: Uint8Array, needsValue: boolean, budget: PrefetchBudget, done: () => void): void {
    const { rows, disk, locations } = this.#deps
    const fetch = (at: Location): void => {
      budget.bytes -= at.length
      disk.prefetch(valueFileName(at.file), at.offset, at.length, done)
    }
    const cached = locations.find(key)
    if (cached !== undefined && (isShort(cached) || (needsValue && budget.bytes > 0)))
      return fetch(cached)
    rows.prefetch(key, (row) => {
      const at = row && decodeReference(key, row)
      const isNeeded = row && at && budget.bytes > 0 && (needsValue || !hasWholeHeader(headOf(row)))
      if (isNeeded) fetch(at)
      else done()
    })
  }

  /** Whether `probableLocation` needs no lookup. */
  hasLocation(key: Uint8Array): boolean {
    return this.#deps.locations.find(key) !== undefined
  }

  /**
   * The record, whose hash it has verified. A short one is a view of a block of `slab`, so copy it
   * to keep it. A long one is read only if the caller `needsValue`. Returns undefined after any
   * problem, which the caller then meets again through the reference.
   */
  atCachedLocation(key: Uint8Array, needsValue = true, slab?: Slab): Uint8Array | undefined {
    const { disk, locations } = this.#deps
    const at = locations.find(key)
    if (at === undefined || !(needsValue || isShort(at))) return undefined
    try {
      const value = disk.read(
        valueFileName(at.file),
        at.offset,
        at.length,
        transientSpace(at, slab)
      )
      return hasValidHash(subKeyOf(key), value) ? value : undefined
    } catch (error) {
      if (error instanceof DiskFault) return undefined
      throw error
    }
  }

  #follow(key: Uint8Array, reference: Uint8Array): Uint8Array {
    try {
      return readValue(this.#deps.disk, key, reference)
    } catch (error) {
      if (error instanceof StateDamaged) this.#deps.onFault(error)
      throw error
    }
  }
}

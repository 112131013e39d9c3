import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { awaitDisk } from '../../../base/platform/disk.ts'
import {
  type KeyRange,
  PAGE_BYTES,
  type PageEntry,
  readLatestPage,
  type StateStore,
  type StateWrite,
  VALUE_HEAD_BYTES
} from '../../../base/platform/state-store.ts'
import { concatBytes } from '../../../base/protocol/bytes.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { BlockKeys } from '../../state/rows/damage.ts'
import {
  decodeReference,
  type FileNumber,
  headOf,
  isReference,
  valueLengthOf
} from '../layout/reference.ts'
import {
  keyOfValueIndexKey,
  prefixRange,
  rangeAfter,
  subKeyOf,
  unusedKeyAfter,
  valueIndexKey
} from '../layout/store-keys.ts'
import type { SeparatedStore } from '../values/separated-store.ts'
import type { SalvagedValue } from '../values/value-reader.ts'
import type { GroupCache } from './group-cache.ts'
import type { WriteQueue } from './write-queue.ts'

export interface FlushedRow {
  readonly key: Uint8Array
  readonly value: Uint8Array
  /** With `head`, the reference to a large value is intact, and the value was not read. */
  readonly condition: SalvagedValue['condition'] | 'head'
}

interface Stores {
  readonly rows: StateStore
  readonly values: SeparatedStore
  readonly queue: WriteQueue
}

const PAGE_ROWS = 1_024

/**
 * One group's rows in the store, for repairs. Reads bypass the caches, and return damaged values
 * too. All methods throw DiskFault, and StateDamaged if they are the first to meet a damaged block.
 */
export class FlushedRows {
  readonly group: GroupId
  readonly #cache: GroupCache
  readonly #prefix: Uint8Array
  readonly #generation: number
  readonly #stores: Stores

  constructor(cache: GroupCache, stores: Stores) {
    this.group = cache.group
    this.#cache = cache
    this.#prefix = cache.prefix
    this.#generation = cache.generation
    this.#stores = stores
  }

  /** False if the group has no stored state, or if that was replaced after this object was made. */
  get isCurrent(): boolean {
    return this.#cache.isStored && this.#cache.generation === this.#generation
  }

  get(key: Uint8Array): FlushedRow | undefined {
    const found = this.#stores.values.reader.salvage(this.#storeKey(key))
    return found && { key, ...found }
  }

  /** The first bytes and the length of a large value, if the reference to it is intact. */
  head(key: Uint8Array): { readonly head: Uint8Array; readonly length: number } | undefined {
    const storeKey = this.#storeKey(key)
    const row = this.#stores.rows.get(storeKey)
    const reference = row && decodeReference(storeKey, row)
    if (row === undefined || reference === undefined) return undefined
    const length = valueLengthOf(reference)
    return { head: headOf(row).subarray(0, Math.min(length, VALUE_HEAD_BYTES)), length }
  }

  /**
   * The first rows from the key `from` on; none at the end. A large value is not read if its key
   * satisfies `isHeadEnough`.
   */
  *page(from: Uint8Array, isHeadEnough?: (key: Uint8Array) => boolean): Coroutine<FlushedRow[]> {
    const entries = yield* this.#read({ ...prefixRange(this.#prefix), gte: this.#storeKey(from) })
    const rows: FlushedRow[] = []
    let bytes = 0
    for (const [storeKey, value] of entries) {
      const key = subKeyOf(storeKey)
      let row: FlushedRow | undefined
      if (!isReference(value)) row = { key, value, condition: 'whole' }
      else if (isHeadEnough?.(key) && decodeReference(storeKey, value))
        row = { key, value: headOf(value), condition: 'head' }
      // The reference is read again, because the value may have moved to another file.
      else row = this.get(key)
      if (row !== undefined) rows.push(row)
      bytes += row?.value.length ?? 0
      if (bytes >= PAGE_BYTES) break
    }
    return rows
  }

  /** The value file of a row, if the reference to it is intact. */
  fileOf(key: Uint8Array): FileNumber | undefined {
    const storeKey = this.#storeKey(key)
    const row = this.#stores.rows.get(storeKey)
    return row && decodeReference(storeKey, row)?.file
  }

  /** Whether all values that the group has in `file` match their checksums. */
  *isIntactIn(file: FileNumber): Coroutine<boolean> {
    for (let range = prefixRange(valueIndexKey(file, this.#prefix)); ;) {
      const entries = yield* this.#read(range)
      if (entries.length === 0) return true
      let bytes = 0
      for (const [indexKey] of entries) {
        const found = this.#stores.values.reader.salvage(keyOfValueIndexKey(indexKey))
        if (found !== undefined && found.condition !== 'whole') return false
        range = rangeAfter(range, indexKey)
        bytes += found?.value.length ?? 0
        if (bytes >= PAGE_BYTES) break
      }
    }
  }

  /** The group must be out of service, and its cache must be reverted before it serves again. */
  *write(writes: readonly StateWrite[]): Coroutine {
    const batch = writes.map(({ key, value }) => ({ key: this.#storeKey(key), value }))
    // A row that damage has lost gets no delete, so its saved location would outlive the repair.
    this.#stores.values.forgetLocations(this.group)
    if (batch.length > 0) yield* awaitDisk((done) => this.#stores.queue.write(batch, done))
  }

  /**
   * Replaces the table that has a damaged block. Until then, its rows depend on whether LevelDB has
   * the block cached. A table of the deepest level is compacted only if a write overlaps it.
   */
  *rewriteBlock({ first, last }: BlockKeys): Coroutine {
    const { queue, rows } = this.#stores
    const key = unusedKeyAfter(first)
    yield* awaitDisk((done) => queue.write([{ key, value: undefined }], done))
    yield* awaitDisk((done) => rows.compact(first, last, done))
  }

  #read(range: KeyRange): Coroutine<readonly PageEntry[]> {
    return awaitDisk((done) => readLatestPage(this.#stores.rows, range, PAGE_ROWS, done))
  }

  #storeKey(key: Uint8Array): Uint8Array {
    return concatBytes([this.#prefix, key])
  }
}

import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { isHistoryKey } from '../../state/rows/row-keys.ts'
import type { Location } from '../layout/reference.ts'
import { hashKey, KeyTable } from '../structures/key-table.ts'
import { OffloadedRow, type UnflushedRow } from '../values/offloaded-row.ts'

export interface Slot {
  readonly group: GroupId
  key: Uint8Array
  readonly hash: number
  /** Undefined if the key was deleted, or is known to be absent. */
  value: UnflushedRow | undefined
  /** The number of the flush that writes `value`, or 0 if it was read from the store. */
  flush: number
  /**
   * False only if the key is known to be absent from the store, and no flush has begun to write a
   * value for it.
   */
  mayBeStored: boolean
  /** True only if the store is known to have the key when the next flush writes it. */
  isStored: boolean
  /** The size of the stored value that the next flush replaces. Undefined if none is known. */
  replacedBytes: number | undefined
  /** As in RowWrite. Only set until that flush begins. */
  replacedAt: Location | undefined
  /** Whether the slot has been used since the last `rotate`. */
  isRecent: boolean
}

/** The approximate memory of a slot without its key and value. A flush copies the key. */
const SLOT_BYTES = 96
/** Larger records are not cached, because they would evict many others. */
const RECORD_BYTES_MAX = 4 * 1024
/** The least that the slab allocates between two rotations of all groups. */
const ROTATION_BYTES_MIN = 1024 * 1024
/** A cache that is over half full takes one in this many records that are cheap to read again. */
const CHEAP_READS_PER_ADMISSION = { get: 4, scan: 31 } as const

export const isCacheable = ({ length }: { readonly length: number }): boolean =>
  length <= RECORD_BYTES_MAX

const staysCached = (value: UnflushedRow | undefined): value is Uint8Array =>
  value !== undefined && isCacheable(value) && !(value instanceof OffloadedRow)

export function slotBytes({ key, value }: Slot): number {
  return SLOT_BYTES + 2 * key.length + (value?.length ?? 0)
}

/**
 * One group's records in memory. Dirty records always stay. Clean records are evicted by an
 * approximate LRU: `rotate` drops those that have not been used since the previous call.
 */
export class RecordMap {
  readonly #cache: RecordCache
  readonly #group: GroupId
  #slots = new KeyTable<Slot>()
  #cleanBytes = 0
  /** The number of the last durable flush. A slot is clean if its `flush` is at most this. */
  #durable = 0
  /** Memoizes the last lookup, since most keys are read and then set with the same array. */
  #lastKey: Uint8Array | undefined
  #lastHash = 0
  #lastSlot: Slot | undefined

  constructor(cache: RecordCache, group: GroupId) {
    this.#group = group
    this.#cache = cache
    cache.register(this)
  }

  /** The hash of the key that was last passed to `find`. */
  get lastHash(): number {
    return this.#lastHash
  }

  find(key: Uint8Array): Slot | undefined {
    if (key === this.#lastKey) return this.#lastSlot
    const hash = hashKey(key, this.#cache.hashSeed)
    const slot = this.#slots.get(key, hash)
    if (slot?.isRecent === false) this.#promote(slot)
    this.#lastKey = key
    this.#lastHash = hash
    this.#lastSlot = slot
    return slot
  }

  /** Caches a stored record that `isCacheable`. Must directly follow the `find` that missed it. */
  addClean(key: Uint8Array, value: Uint8Array): void {
    // Copy both: LevelDB's buffers are off-heap, and the key may be a view into a frame.
    this.#addBytes(slotBytes(this.#add(stateSlab.copy(key), stateSlab.copy(value), 0)))
    this.#cache.trim()
  }

  /** Caches that the store lacks a key. Must directly follow the `find` that missed it. */
  addAbsent(key: Uint8Array): void {
    // Trim first, so that a write of the key that follows at once finds the slot.
    this.#cache.trim()
    const slot = this.#add(stateSlab.copy(key), undefined, 0)
    slot.mayBeStored = false
    this.#addBytes(slotBytes(slot))
  }

  /**
   * Stores a change, without copying, for the flush with the number `flush`. If this is the key's
   * first change for that flush, returns its slot, which the caller adds to its dirty list.
   */
  set(key: Uint8Array, value: UnflushedRow | undefined, flush: number): Slot | undefined {
    const slot = this.find(key)
    if (slot === undefined) return this.#add(key, value, flush)
    if (slot.flush <= this.#durable) this.#addBytes(-slotBytes(slot))
    slot.value = value
    if (slot.flush === flush) return undefined
    slot.flush = flush
    return slot
  }

  onFlushed(slots: readonly Slot[], flush: number): void {
    this.#durable = flush
    let bytes = 0
    for (const slot of slots) {
      if (slot.flush > flush) continue
      if (!staysCached(slot.value) || isHistoryKey(slot.key)) this.#evict(slot)
      else bytes += slotBytes(slot)
    }
    this.#addBytes(bytes)
    this.#cache.trim()
  }

  /** Evicts the clean records that have not been used since the previous call. */
  rotate(): void {
    let bytes = 0
    this.#slots.retain((slot) => {
      const isKept = slot.isRecent || slot.flush > this.#durable
      if (isKept) slot.isRecent = false
      else bytes += slotBytes(slot)
      return isKept
    })
    this.#lastKey = undefined
    this.#addBytes(-bytes)
  }

  clear(): void {
    this.#slots = new KeyTable()
    this.#lastKey = undefined
    this.#addBytes(-this.#cleanBytes)
  }

  #add(key: Uint8Array, value: UnflushedRow | undefined, flush: number): Slot {
    const slot = {
      group: this.#group,
      key,
      hash: this.#lastHash,
      value,
      flush,
      mayBeStored: true,
      isStored: false,
      replacedBytes: undefined,
      replacedAt: undefined,
      isRecent: true
    }
    this.#slots.add(slot)
    this.#lastSlot = slot
    return slot
  }

  #promote(slot: Slot): void {
    slot.isRecent = true
    // Copy the record, so that it does not keep an otherwise unused block of the slab alive.
    slot.key = stateSlab.copy(slot.key)
    if (staysCached(slot.value)) slot.value = stateSlab.copy(slot.value)
  }

  #evict(slot: Slot): void {
    this.#slots.delete(slot)
    this.#lastKey = undefined
  }

  #addBytes(bytes: number): void {
    this.#cleanBytes += bytes
    this.#cache.addBytes(bytes)
  }
}

/**
 * Limits the memory of a node's clean records, evicting from one group after another. A cache hit
 * costs 0.3 µs, compared with 4 to 6 µs for a LevelDB read.
 */
export class RecordCache {
  readonly hashSeed: number
  readonly #bytesMax: number
  readonly #maps: RecordMap[] = []
  #bytes = 0
  #next = 0
  #cheapReads = 0
  /** `stateSlab.allocatedBytes` when all groups were last rotated. */
  #rotatedAt = stateSlab.allocatedBytes

  constructor(bytesMax: number, hashSeed = 0) {
    this.hashSeed = hashSeed
    this.#bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Popular records still get in after a few reads, while scans and uniform reads evict less and
   * leave less to the full garbage collections.
   */
  admitsCheapRecord(reader: 'get' | 'scan'): boolean {
    if (2 * this.#bytes < this.#bytesMax) return true
    return ++this.#cheapReads % CHEAP_READS_PER_ADMISSION[reader] === 0
  }

  // Only RecordMap calls the following methods.

  register(map: RecordMap): void {
    this.#maps.push(map)
  }

  addBytes(bytes: number): void {
    this.#bytes += bytes
  }

  trim(): void {
    // A record keeps its whole block of the slab alive, even if all other writes in that block have
    // been overwritten. After two rotations, each record has been evicted or copied to a new block.
    const { allocatedBytes } = stateSlab
    if (allocatedBytes - this.#rotatedAt > Math.max(2 * this.#bytesMax, ROTATION_BYTES_MIN)) {
      this.#rotatedAt = allocatedBytes
      for (const map of this.#maps) map.rotate()
    }
    // Rotate each map at most twice, which is enough to evict all its flushed records.
    for (let steps = 2 * this.#maps.length; this.#bytes > this.#bytesMax && steps > 0; steps--) {
      this.#maps[this.#next]?.rotate()
      this.#next = (this.#next + 1) % this.#maps.length
    }
  }
}

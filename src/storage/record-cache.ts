import { stateSlab } from '../protocol/slab.ts'

export interface Slot {
  readonly key: Uint8Array
  /** Undefined if the key was deleted. */
  value: Uint8Array | undefined
  /** The number of the flush that writes `value`, or 0 if it was read from the store. */
  flush: number
  /**
   * False only if the key is known to be absent from the store, and no flush has begun to write a
   * value for it.
   */
  mayBeStored: boolean
}

/** The approximate memory of a slot without its key (stored twice) and value. */
const SLOT_BYTES = 96
/** Larger records are not cached, because they would evict many others. */
const RECORD_BYTES_MAX = 4 * 1024

export const isCacheable = (record: Uint8Array): boolean => record.length <= RECORD_BYTES_MAX

/** Converts a key to a Map key with one character per byte (0.1 µs for 28 bytes). */
export function keyText(key: Uint8Array): string {
  return Buffer.prototype.latin1Slice.call(key, 0, key.length)
}

export function slotBytes({ key, value }: Slot): number {
  return SLOT_BYTES + 2 * key.length + (value?.length ?? 0)
}

function cleanCopy(key: Uint8Array, value: Uint8Array, flush: number): Slot {
  return { key: stateSlab.copy(key), value: stateSlab.copy(value), flush, mayBeStored: true }
}

/**
 * One group's records in memory. Dirty records always stay. Clean records are evicted by an
 * approximate LRU: a hit moves a record to the young map, and `rotate` drops the old map.
 */
export class RecordMap {
  readonly #cache: RecordCache
  #young = new Map<string, Slot>()
  #old = new Map<string, Slot>()
  #cleanBytes = 0
  /** The number of the last durable flush. A slot is clean if its `flush` is at most this. */
  #durable = 0
  /** Memoizes the last lookup, since most keys are read and then set with the same array. */
  #lastKey: Uint8Array | undefined
  #lastText = ''
  #lastSlot: Slot | undefined

  constructor(cache: RecordCache) {
    this.#cache = cache
    cache.register(this)
  }

  find(key: Uint8Array): Slot | undefined {
    if (key === this.#lastKey) return this.#lastSlot
    const text = keyText(key)
    const slot = this.#young.get(text) ?? this.#promote(text)
    this.#lastKey = key
    this.#lastText = text
    this.#lastSlot = slot
    return slot
  }

  /** Caches a record from the store. Must directly follow the `find` that missed `key`. */
  addClean(key: Uint8Array, value: Uint8Array): void {
    if (value.length > RECORD_BYTES_MAX) return
    // Copy both: LevelDB's buffers are off-heap, and the key may be a view into a frame.
    const slot = cleanCopy(key, value, 0)
    this.#young.set(this.#lastText, slot)
    this.#lastKey = undefined
    this.#addBytes(slotBytes(slot))
    this.#cache.trim()
  }

  /**
   * Stores a change, without copying, for the flush with the number `flush`. If this is the key's
   * first change for that flush, returns its slot, which the caller adds to its dirty list.
   */
  set(key: Uint8Array, value: Uint8Array | undefined, flush: number): Slot | undefined {
    const slot = this.find(key)
    if (slot === undefined) {
      const added = { key, value, flush, mayBeStored: true }
      this.#young.set(this.#lastText, added)
      this.#lastSlot = added
      return added
    }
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
      if (!slot.mayBeStored || (slot.value?.length ?? 0) > RECORD_BYTES_MAX) this.#evict(slot)
      else bytes += slotBytes(slot)
    }
    this.#addBytes(bytes)
    this.#cache.trim()
  }

  /**
   * Turns `#young` into `#old`. Records of the previous `#old` are evicted if they are durable; the
   * others move to the new `#young`.
   */
  rotate(): void {
    const dropped = this.#old
    this.#old = this.#young
    this.#young = new Map()
    this.#lastKey = undefined
    let bytes = 0
    for (const [text, slot] of dropped) {
      if (slot.flush > this.#durable) this.#young.set(text, slot)
      else bytes += slotBytes(slot)
    }
    this.#addBytes(-bytes)
  }

  clear(): void {
    this.#young = new Map()
    this.#old = new Map()
    this.#lastKey = undefined
    this.#addBytes(-this.#cleanBytes)
  }

  #promote(text: string): Slot | undefined {
    const slot = this.#old.get(text)
    if (slot === undefined) return undefined
    this.#old.delete(text)
    // Copy the record, so that it does not keep an otherwise unused slab alive.
    const { key, value, flush } = slot
    const isClean = flush <= this.#durable && value !== undefined
    const moved = isClean ? cleanCopy(key, value, flush) : slot
    this.#young.set(text, moved)
    return moved
  }

  #evict({ key }: Slot): void {
    const text = keyText(key)
    this.#young.delete(text)
    this.#old.delete(text)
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
  readonly #bytesMax: number
  readonly #maps: RecordMap[] = []
  #bytes = 0
  #next = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get bytes(): number {
    return this.#bytes
  }

  // Only RecordMap calls the following methods.

  register(map: RecordMap): void {
    this.#maps.push(map)
  }

  addBytes(bytes: number): void {
    this.#bytes += bytes
  }

  trim(): void {
    // Rotate each map at most twice, which is enough to evict all its flushed records.
    for (let steps = 2 * this.#maps.length; this.#bytes > this.#bytesMax && steps > 0; steps--) {
      this.#maps[this.#next]?.rotate()
      this.#next = (this.#next + 1) % this.#maps.length
    }
  }
}

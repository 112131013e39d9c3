import { equalBytes } from '../protocol/bytes.ts'

export interface Keyed {
  readonly key: Uint8Array
  /** The result of `hashKey`. */
  readonly hash: number
}

const CAPACITY_MIN = 8
/** Marks a free position. No key has this hash. */
const FREE = 0

/**
 * Jenkins's one-at-a-time hash, which V8 uses for strings too. A secret `seed` keeps users from
 * choosing keys that collide. The result has 31 bits, so that V8 need not allocate it.
 */
export function hashKey(key: Uint8Array, seed: number): number {
  let hash = seed | 0
  for (let i = 0; i < key.length; i++) {
    hash = Math.imul(hash + (key[i] as number), 1025)
    hash ^= hash >>> 6
  }
  hash = Math.imul(hash, 9)
  hash ^= hash >>> 11
  return Math.imul(hash, 32_769) >> 1 || 1
}

/**
 * A hash table with linear probing, for items that have bytes as keys. A Map would need each key as
 * a string, and compares several strings per lookup, each at the cost of a CPU cache miss. This
 * table reads an item only if its hash matches.
 */
export class KeyTable<T extends Keyed> {
  #hashes = new Int32Array(CAPACITY_MIN)
  #items = new Array<T | undefined>(CAPACITY_MIN)
  #size = 0

  get(key: Uint8Array, hash: number): T | undefined {
    const hashes = this.#hashes
    const mask = hashes.length - 1
    for (let at = hash & mask; hashes[at] !== FREE; at = (at + 1) & mask) {
      if (hashes[at] !== hash) continue
      const item = this.#items[at] as T
      if (equalBytes(item.key, key)) return item
    }
    return undefined
  }

  /** Requires: the table has no item with the same key. */
  add(item: T): void {
    if (2 * ++this.#size > this.#hashes.length) this.#resize(2 * this.#hashes.length)
    this.#place(item, item.hash)
  }

  /** Does nothing if the table does not hold this object. */
  delete(item: T): void {
    const mask = this.#hashes.length - 1
    for (let at = item.hash & mask; this.#hashes[at] !== FREE; at = (at + 1) & mask) {
      if (this.#items[at] !== item) continue
      this.#size--
      this.#closeGap(at)
      if (mask >= CAPACITY_MIN && 16 * this.#size <= mask) this.#resize((mask + 1) / 2)
      return
    }
  }

  /** Deletes the items for which `isKept` returns false. */
  retain(isKept: (item: T) => boolean): void {
    const items = this.#items
    for (let at = 0; at < items.length; at++) {
      const item = items[at]
      if (item === undefined || isKept(item)) continue
      items[at] = undefined
      this.#size--
    }
    let capacity = CAPACITY_MIN
    while (capacity < 2 * this.#size) capacity *= 2
    this.#resize(capacity)
  }

  #place(item: T, hash: number): void {
    const mask = this.#hashes.length - 1
    let at = hash & mask
    while (this.#hashes[at] !== FREE) at = (at + 1) & mask
    this.#hashes[at] = hash
    this.#items[at] = item
  }

  /** Frees a position, and moves up the later items that a lookup would otherwise not reach. */
  #closeGap(position: number): void {
    const hashes = this.#hashes
    const items = this.#items
    const mask = hashes.length - 1
    let gap = position
    for (let at = (gap + 1) & mask; hashes[at] !== FREE; at = (at + 1) & mask) {
      const hash = hashes[at] as number
      if (((at - hash) & mask) < ((at - gap) & mask)) continue
      hashes[gap] = hash
      items[gap] = items[at]
      gap = at
    }
    hashes[gap] = FREE
    items[gap] = undefined
  }

  #resize(capacity: number): void {
    const hashes = this.#hashes
    const items = this.#items
    this.#hashes = new Int32Array(capacity)
    this.#items = new Array(capacity)
    for (let at = 0; at < items.length; at++) {
      const item = items[at]
      if (item !== undefined) this.#place(item, hashes[at] as number)
    }
  }
}

import { equalBytes } from '../../../base/protocol/bytes.ts'

export interface Keyed {
  readonly key: Uint8Array
  /** The result of `hashKey`. */
  readonly hash: number
}

const CAPACITY_MIN = 8
/** Marks a free position. No key has this hash. */
const FREE = 0

/**
 * Hashes four bytes per step, in two independent lanes. A secret `seed` keeps users from choosing
 * keys that collide; a lane takes only 16 bits at a time, because a difference in the highest bit
 * would pass through a multiplication whatever the seed. The result has 31 bits, so that V8 need
 * not allocate it.
 */
export function hashKey(key: Uint8Array, seed: number): number {
  const { length } = key
  let a = seed | 0
  let b = mix(a ^ 0x5bd1_e995, length)
  let at = 0
  for (; at + 4 <= length; at += 4) {
    a = mix(a, (key[at] as number) | ((key[at + 1] as number) << 8))
    b = mix(b, (key[at + 2] as number) | ((key[at + 3] as number) << 8))
  }
  for (; at < length; at++) a = mix(a, key[at] as number)
  return mix(mix(a, 0), b) >> 1 || 1
}

function mix(state: number, input: number): number {
  const product = Math.imul((state + input) | 0, 0x85eb_ca6b)
  return product ^ (product >>> 15)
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

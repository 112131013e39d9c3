const DELETES_PER_TABLE_MIN = 64

/**
 * A Map for entries that live for milliseconds, such as requests in flight.
 *
 * V8 replaces the hash table of a Map as entries come and go. Once that table is in the old
 * generation, so are its successors, and each keeps its entries alive until the next full garbage
 * collection. Every request would then be copied into the old generation. This class avoids that by
 * moving to a new Map regularly.
 */
export class TransientMap<K, V> {
  #map = new Map<K, V>()
  #deletes = 0

  get size(): number {
    return this.#map.size
  }

  get(key: K): V | undefined {
    return this.#map.get(key)
  }

  has(key: K): boolean {
    return this.#map.has(key)
  }

  set(key: K, value: V): this {
    this.#map.set(key, value)
    return this
  }

  delete(key: K): boolean {
    const map = this.#map
    if (map.size === 1 && map.has(key)) this.#replace(new Map())
    else if (!map.delete(key)) return false
    // Copy a larger map less often, so that copying takes amortized constant time per delete.
    else if (++this.#deletes > DELETES_PER_TABLE_MIN + 8 * map.size) this.#replace(new Map(map))
    return true
  }

  /** A copy, in insertion order. */
  keys(): K[] {
    return [...this.#map.keys()]
  }

  /** A copy, in insertion order. */
  values(): V[] {
    return [...this.#map.values()]
  }

  #replace(map: Map<K, V>): void {
    this.#map = map
    this.#deletes = 0
  }
}

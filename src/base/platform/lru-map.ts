interface Entry<K, V> {
  readonly key: K
  readonly value: V
  readonly weight: number
  older: Entry<K, V> | undefined
  newer: Entry<K, V> | undefined
}

/**
 * A map that evicts its least recently used entries when their total weight exceeds its capacity.
 * The order is a linked list, because finding the first key of a Map is slow after many deletions.
 */
export class LruMap<K, V> {
  readonly #entries = new Map<K, Entry<K, V>>()
  readonly #capacity: number
  readonly #weigh: (key: K, value: V) => number
  #weight = 0
  #oldest: Entry<K, V> | undefined
  #newest: Entry<K, V> | undefined

  constructor(capacity: number, weigh: (key: K, value: V) => number = () => 1) {
    this.#capacity = capacity
    this.#weigh = weigh
  }

  get size(): number {
    return this.#entries.size
  }

  /** Does not count as a use. */
  has(key: K): boolean {
    return this.#entries.has(key)
  }

  get(key: K): V | undefined {
    const entry = this.#entries.get(key)
    if (entry === undefined) return undefined
    this.#unlink(entry)
    this.#append(entry)
    return entry.value
  }

  getOrCreate(key: K, create: () => V): V {
    return this.get(key) ?? this.set(key, create())
  }

  /** Returns `value`. An entry that is heavier than the capacity is not kept. */
  set(key: K, value: V): V {
    this.delete(key)
    const weight = this.#weigh(key, value)
    if (weight > this.#capacity) return value
    const entry = { key, value, weight, older: undefined, newer: undefined }
    this.#entries.set(key, entry)
    this.#append(entry)
    this.#weight += weight
    while (this.#oldest && this.#weight > this.#capacity) this.delete(this.#oldest.key)
    return value
  }

  delete(key: K): void {
    const entry = this.#entries.get(key)
    if (entry === undefined) return
    this.#entries.delete(key)
    this.#unlink(entry)
    this.#weight -= entry.weight
  }

  clear(): void {
    while (this.#oldest) this.delete(this.#oldest.key)
  }

  /** A copy, in the order in which the entries were set. */
  entries(): [K, V][] {
    return Array.from(this.#entries.values(), ({ key, value }) => [key, value])
  }

  #unlink({ older, newer }: Entry<K, V>): void {
    if (older === undefined) this.#oldest = newer
    else older.newer = newer
    if (newer === undefined) this.#newest = older
    else newer.older = older
  }

  #append(entry: Entry<K, V>): void {
    entry.older = this.#newest
    entry.newer = undefined
    if (this.#newest === undefined) this.#oldest = entry
    else this.#newest.newer = entry
    this.#newest = entry
  }
}

/**
 * A cache with two generations. When the entries added to the young
 * generation reach half of the size limit, the old generation is dropped.
 */
export class BoundedCache<Value> {
  readonly #bytesMax: number
  #young = new Map<string, Value>()
  #old = new Map<string, Value>()
  #youngBytes = 0

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get(key: string): Value | undefined {
    return this.#young.get(key) ?? this.#old.get(key)
  }

  set(key: string, value: Value, bytes: number): void {
    this.#young.set(key, value)
    this.#youngBytes += key.length + bytes
    if (this.#youngBytes < this.#bytesMax / 2) return
    this.#old = this.#young
    this.#young = new Map()
    this.#youngBytes = 0
  }

  clear(): void {
    this.#young.clear()
    this.#old.clear()
    this.#youngBytes = 0
  }
}

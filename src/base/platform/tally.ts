/** Numbers by name, and their sum. A name whose number is 0 takes no memory. */
export class Tally {
  readonly #counts = new Map<string, number>()
  #total = 0

  get total(): number {
    return this.#total
  }

  of(name: string): number {
    return this.#counts.get(name) ?? 0
  }

  /** `count` may be negative. */
  add(name: string, count: number): void {
    const sum = this.of(name) + count
    if (sum === 0) this.#counts.delete(name)
    else this.#counts.set(name, sum)
    this.#total += count
  }

  clear(): void {
    this.#counts.clear()
    this.#total = 0
  }

  entries(): Iterable<readonly [name: string, count: number]> {
    return this.#counts
  }
}

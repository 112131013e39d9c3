/** A sum for each name, which is 0 at first. */
export class Sums {
  readonly #sums = new Map<string, number>()

  add(name: string, amount: number): void {
    this.#sums.set(name, this.of(name) + amount)
  }

  of(name: string): number {
    return this.#sums.get(name) ?? 0
  }
}

/** Counts what has begun and not ended yet, for whoever has to wait for the last of it. */
export class Ongoing {
  #count = 0
  #waiting: (() => void)[] = []

  begin(): void {
    this.#count++
  }

  /** Requires: called once for each `begin`. */
  end(): void {
    if (--this.#count > 0) return
    for (const done of this.#waiting.splice(0)) done()
  }

  async during<T>(run: () => Promise<T>): Promise<T> {
    this.begin()
    try {
      return await run()
    } finally {
      this.end()
    }
  }

  /** Calls `done` once nothing goes on: at once, if that is now. */
  over(done: () => void): void {
    if (this.#count === 0) done()
    else this.#waiting.push(done)
  }
}

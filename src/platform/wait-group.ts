/** Counts what has begun and not ended yet, for whoever has to wait for the last of it. */
export class WaitGroup {
  #count = 0
  #waiters: (() => void)[] = []

  begin(): void {
    this.#count++
  }

  /** Requires: called once for each `begin`. */
  end(): void {
    if (--this.#count > 0) return
    for (const done of this.#waiters.splice(0)) done()
  }

  async track<T>(run: () => Promise<T>): Promise<T> {
    this.begin()
    try {
      return await run()
    } finally {
      this.end()
    }
  }

  /** Calls `done` once nothing goes on: at once, if that is now. */
  wait(done: () => void): void {
    if (this.#count === 0) done()
    else this.#waiters.push(done)
  }
}

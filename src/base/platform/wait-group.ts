/** Counts operations in progress, like Go's sync.WaitGroup. */
export class WaitGroup {
  #count = 0
  #waiters: (() => void)[] = []

  get isIdle(): boolean {
    return this.#count === 0
  }

  begin(): void {
    this.#count++
  }

  /** Must be called exactly once for each `begin`. */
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

  /** Calls `done` when the count reaches 0; synchronously if it is 0 already. */
  wait(done: () => void): void {
    if (this.#count === 0) done()
    else this.#waiters.push(done)
  }
}

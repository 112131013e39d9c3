interface Round<T> {
  /** Has a key for each process that was asked. */
  readonly answers: Map<number, T | undefined>
  readonly result: PromiseWithResolvers<ReadonlyMap<number, T | undefined>>
  readonly timer: NodeJS.Timeout
}

/** Asks the worker processes one question at a time. Concurrent callers share the answers. */
export class Survey<T> {
  readonly #ask: () => readonly number[]
  readonly #timeoutMs: number
  #round: Round<T> | undefined

  /** `ask` sends the question, and returns the numbers of the processes that it went to. */
  constructor(ask: () => readonly number[], timeoutMs: number) {
    this.#ask = ask
    this.#timeoutMs = timeoutMs
  }

  /**
   * Resolves with the answer of each process, or undefined for one that was silent for too long.
   */
  run(): Promise<ReadonlyMap<number, T | undefined>> {
    this.#round ??= {
      answers: new Map(this.#ask().map((number) => [number, undefined])),
      result: Promise.withResolvers(),
      timer: setTimeout(() => this.#end(), this.#timeoutMs)
    }
    const { promise } = this.#round.result
    this.#endIfComplete()
    return promise
  }

  onAnswer(number: number, answer: T): void {
    if (this.#round?.answers.has(number)) this.#round.answers.set(number, answer)
    this.#endIfComplete()
  }

  /** Omits a process that has exited from the answers. */
  onExit(number: number): void {
    this.#round?.answers.delete(number)
    this.#endIfComplete()
  }

  #endIfComplete(): void {
    if (![...(this.#round?.answers.values() ?? [])].includes(undefined)) this.#end()
  }

  #end(): void {
    clearTimeout(this.#round?.timer)
    this.#round?.result.resolve(this.#round.answers)
    this.#round = undefined
  }
}

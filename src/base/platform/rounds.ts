/**
 * Carries out one round for `waiters`. It must call `end` once, which lets the next round begin.
 */
export type BeginRound<Waiter> = (waiters: Set<Waiter>, end: () => void) => void

/**
 * Lets callers share a query, one round per key at a time. A caller never joins a round that has
 * begun, because its answer must reflect everything that was acknowledged before it asked.
 */
export class Rounds<Key, Waiter> {
  /** For each key with a round, the waiters of the round that has not begun yet. */
  readonly #waiting = new Map<Key, Set<Waiter>>()
  readonly #defer: (begin: () => void) => void

  /** `defer` can delay the beginning of a round, so that more callers join it. */
  constructor(defer = (begin: () => void): void => begin()) {
    this.#defer = defer
  }

  /** The waiters of the next round, or undefined if `key` has no round. They may be deleted. */
  waiting(key: Key): Set<Waiter> | undefined {
    return this.#waiting.get(key)
  }

  /**
   * Returns the waiters of the round that `waiter` has joined. The `begin` of the first caller is
   * used until a round of `key` ends with nobody waiting.
   */
  join(key: Key, waiter: Waiter, begin: BeginRound<Waiter>): Set<Waiter> {
    const waiting = this.#waiting.get(key)
    if (waiting !== undefined) return waiting.add(waiter)
    const waiters = new Set<Waiter>().add(waiter)
    this.#waiting.set(key, waiters)
    this.#schedule(key, waiters, begin)
    return waiters
  }

  #schedule(key: Key, waiters: Set<Waiter>, begin: BeginRound<Waiter>): void {
    this.#defer(() => {
      const next = new Set<Waiter>()
      this.#waiting.set(key, next)
      begin(waiters, () => {
        if (next.size > 0) this.#schedule(key, next, begin)
        else this.#waiting.delete(key)
      })
    })
  }
}

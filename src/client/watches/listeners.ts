import type { Cancel, Timers } from '../../base/platform/clock.ts'
import { invalid } from '../../base/protocol/errors.ts'

interface Subscriber<State> {
  readonly listener: (state: State) => void
  seen?: State
}

/** The subscribers of one state. A listener may subscribe, unsubscribe, or change the state. */
export class Listeners<State> {
  readonly #subscribers = new Set<Subscriber<State>>()
  readonly #timers: Timers
  readonly #read: () => State

  constructor(timers: Timers, read: () => State) {
    this.#timers = timers
    this.#read = read
  }

  get size(): number {
    return this.#subscribers.size
  }

  add(listener: (state: State) => void): Cancel {
    if (typeof listener !== 'function')
      throw invalid('the argument of subscribe() must be a function')
    const subscriber = { listener }
    this.#subscribers.add(subscriber)
    this.#deliver(subscriber)
    return () => void this.#subscribers.delete(subscriber)
  }

  /** Calls the listeners that have not seen the current state. */
  notify(): void {
    for (const subscriber of this.#subscribers) this.#deliver(subscriber)
  }

  #deliver(subscriber: Subscriber<State>): void {
    const { listener, seen } = subscriber
    const state = this.#read()
    if (state === seen) return
    subscriber.seen = state
    try {
      listener(state)
    } catch (error) {
      // As with an EventTarget, the error is uncaught, and the other listeners still run.
      this.#timers.soon(() => {
        throw error
      })
    }
  }
}

import type { Broker, Connection } from './broker.ts'

/**
 * The filter that one connection was granted for each that it asked for. aedes knows only the
 * granted ones, so it would keep delivering them after an UNSUBSCRIBE or another answer.
 */
export class ConnectionGrants {
  readonly #granted = new Map<string, string>()
  /** Filters that were granted, and for which aedes may still have a listener. */
  readonly #withdrawn = new Set<string>()

  has(asked: string): boolean {
    return this.#granted.has(asked)
  }

  /** `granted` is undefined after a refusal or an UNSUBSCRIBE. */
  set(asked: string, granted: string | undefined): void {
    const earlier = this.#granted.get(asked)
    if (earlier !== undefined && earlier !== granted) this.#withdrawn.add(earlier)
    if (granted === undefined) this.#granted.delete(asked)
    else this.#granted.set(asked, granted)
  }

  /** Removes the listeners of the filters that no request is granted any more. */
  unsubscribeWithdrawn(broker: Broker, { subscriptions }: Connection): void {
    const live = [...this.#withdrawn].filter((filter) => Object.hasOwn(subscriptions, filter))
    this.#withdrawn.clear()
    if (live.length === 0) return
    const current = new Set(this.#granted.values())
    for (const filter of live) {
      const subscription = subscriptions[filter]
      if (subscription === undefined || current.has(filter)) continue
      broker.unsubscribe?.(filter, subscription.func)
      delete subscriptions[filter]
    }
  }
}

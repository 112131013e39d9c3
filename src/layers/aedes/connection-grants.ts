import type { Broker, Connection } from './broker.ts'

/**
 * The filter that one connection was granted for each that it asked for. aedes knows only the
 * granted ones, so it would keep delivering them after an UNSUBSCRIBE or another answer.
 */
export class ConnectionGrants {
  readonly #granted = new Map<string, string>()
  /** Filters that were granted, and for which aedes may still have a listener. */
  readonly #withdrawn = new Set<string>()
  /** A stand-in for each filter that was asked for, if another one was granted. */
  readonly #standIns: Connection['subscriptions'] = Object.create(null)
  readonly #connection: Connection | undefined

  constructor(connection: Connection | undefined) {
    this.#connection = connection
  }

  has(asked: string): boolean {
    return this.#granted.has(asked)
  }

  /** `granted` is undefined after a refusal or an UNSUBSCRIBE. */
  set(asked: string, granted: string | undefined): void {
    const earlier = this.#granted.get(asked)
    if (earlier !== undefined && earlier !== granted) this.#withdrawn.add(earlier)
    if (granted === undefined) this.#granted.delete(asked)
    else this.#granted.set(asked, granted)
    delete this.#standIns[asked]
    if (granted === undefined || granted === asked || this.#connection === undefined) return
    // Since 1.3, aedes ignores an UNSUBSCRIBE of a filter that it cannot look up. A stand-in is
    // inherited, so that `Object.keys` omits it and it never replaces a real subscription.
    this.#standIns[asked] = standInFor(this.#connection)
    Object.setPrototypeOf(this.#connection.subscriptions, this.#standIns)
  }

  /** Removes the listeners of the filters that no request is granted any more. */
  unsubscribeWithdrawn(broker: Broker, connection: Connection): void {
    const { subscriptions } = connection
    // aedes miscounts the stand-ins, and the listeners that are removed here.
    connection._subscriptionCount = this.#granted.size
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

/**
 * Its QoS must not affect a delivery. Since 2.2, which has `_lastGrant`, aedes takes the highest
 * QoS of the matching filters. Before, it lowers the QoS to that of the filter equal to the topic.
 * `nl` differs from that of every real subscription, so aedes does not take it for the same.
 */
function standInFor(connection: Connection) {
  return { qos: '_lastGrant' in connection ? -1 : 2, nl: null, func: () => {} }
}

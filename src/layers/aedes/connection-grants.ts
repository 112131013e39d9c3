import type { Broker, Connection } from './broker.ts'
import { askedOf, type Grant } from './subscriptions.ts'

/**
 * The filter that one connection was granted for each that it asked for. aedes knows only the
 * granted ones, so it would keep delivering them after an UNSUBSCRIBE or another answer.
 */
export class ConnectionGrants {
  readonly #granted = new Map<string, string>()
  /** The grants of each granted filter, by the filter that was asked for. */
  readonly #sharing = new Map<string, Map<string, Grant>>()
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

  /** Whether `filter` was granted in place of another, and so outlasts its own UNSUBSCRIBE. */
  servesAnother(filter: string): boolean {
    const sharing = this.#sharing.get(filter)
    return sharing !== undefined && sharing.size > Number(sharing.has(filter))
  }

  /** Follows a refusal or an UNSUBSCRIBE. */
  delete(asked: string): void {
    const granted = this.#granted.get(asked)
    if (granted === undefined) return
    this.#granted.delete(asked)
    delete this.#standIns[asked]
    const sharing = this.#sharing.get(granted)
    sharing?.delete(asked)
    if (sharing?.size) return
    this.#sharing.delete(granted)
    this.#withdrawn.add(granted)
  }

  /**
   * The grants of one filter share a listener, which would repeat or drop the messages that were
   * queued with another QoS. So this raises them all to the highest, and returns those to store.
   * It changes them in place, `grant` included: the caller answers the client with its new QoS.
   */
  add(grant: Grant): Grant[] {
    const asked = askedOf(grant).topic
    this.delete(asked)
    this.#granted.set(asked, grant.topic)
    const sharing = this.#sharing.getOrInsertComputed(grant.topic, () => new Map())
    const { qos: sharedQos = grant.qos } = sharing.values().next().value ?? {}
    const qos = Math.max(grant.qos, sharedQos)
    const changed = [grant, ...(sharedQos < qos ? sharing.values() : [])]
    for (const one of changed) if (one.qos < qos) Object.assign(one, { asked: askedOf(one), qos })
    sharing.set(asked, grant)
    if (grant.topic !== asked) this.#addStandIn(asked)
    return changed
  }

  #addStandIn(asked: string): void {
    if (this.#connection === undefined) return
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
    for (const filter of live) {
      const subscription = subscriptions[filter]
      if (subscription === undefined || this.#sharing.has(filter)) continue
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

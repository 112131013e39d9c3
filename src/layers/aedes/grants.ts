import { QlobberDedup } from 'qlobber'
import { invalid } from '../../base/protocol/errors.ts'
import type { Client, Listener, Subscription } from './api.ts'
import { type Broker, type Connection, connectionOf, wrapHook } from './broker.ts'
import { ConnectionGrants } from './connection-grants.ts'
import { dropQueued } from './queue.ts'
import type { Store } from './store.ts'
import { askedOf, type Grant, type Subscriptions } from './subscriptions.ts'
import { isHiddenFrom, isValidFilter, MQTT_SYNTAX } from './topics.ts'

type Authorize = NonNullable<Broker['authorizeSubscribe']>

/** What the hook has answered about a stored subscription, when its client reconnected. */
interface Review {
  readonly stored: Grant
  readonly current: Grant | undefined
}

/**
 * Wraps `authorizeSubscribe` of a broker, so that its answers decide what a session receives. On
 * its own, aedes stores, and sends the retained messages of, the filters that a client asked for,
 * and keeps a stored filter that the hook refuses later.
 */
export class Grants {
  readonly #store: Store
  readonly #subscriptions: Subscriptions
  /** The stored grant of each subscription that aedes is about to restore. */
  readonly #restoring = new WeakMap<Subscription, Grant>()
  readonly #reviews = new WeakMap<Client, Review[]>()
  readonly #connections = new WeakMap<Client, ConnectionGrants>()
  /** For each listener, a function that restores its subscription and returns true, if it stays. */
  readonly #keepers = new WeakMap<Listener, () => boolean>()
  /** Set while aedes handles an answer of the hook, which is when it calls `add`. */
  #answer: { readonly client: Client; readonly grants: readonly Grant[] } | undefined

  constructor(store: Store, subscriptions: Subscriptions) {
    this.#store = store
    this.#subscriptions = subscriptions
  }

  attach(broker: Broker): void {
    if (broker.authorizeSubscribe === undefined) return
    wrapHook(broker, 'authorizeSubscribe', (hook, isLatest) => (client, wanted, done) => {
      if (isLatest()) this.#ask(broker, hook, [client, wanted, done])
      else hook.call(broker, client, wanted, done)
    })
    this.#wrapUnsubscribe(broker)
    broker.on?.('subscribe', (added, client) => {
      for (const { topic } of added) this.#addKeeper(client, topic)
      this.#of(client).unsubscribeWithdrawn(broker, client)
    })
    broker.on?.('unsubscribe', (filters, client) => {
      const grants = this.#of(client)
      for (const filter of filters) grants.delete(filter)
      grants.unsubscribeWithdrawn(broker, client)
    })
  }

  /** aedes calls this once for each granted filter; before 1.3, with all that were asked for. */
  add(client: Client, wanted: readonly Subscription[]): Promise<void> {
    const answer = this.#answer
    return this.#subscriptions.add(client.id, answer?.client === client ? answer.grants : wanted)
  }

  /** Since 1.3, aedes removes a filter that is refused at a reconnect. Leave that to `settle`. */
  async remove(client: Client, filters: readonly string[]): Promise<void> {
    if (!this.#reviews.has(client)) await this.#subscriptions.remove(client.id, filters)
  }

  /** The subscriptions as the client asked for them, so that the hook decides on them again. */
  async toRestore(client: Client): Promise<Subscription[]> {
    return (await this.#subscriptions.ofClient(client.id)).map((grant) => {
      const asked = askedOf(grant)
      this.#restoring.set(asked, grant)
      return asked
    })
  }

  /** Applies the answers about a reconnecting client's subscriptions to its stored session. */
  async settle(connection: Connection): Promise<void> {
    for (const filter of Object.keys(connection.subscriptions)) this.#addKeeper(connection, filter)
    const reviews = this.#reviews.get(connection) ?? []
    this.#reviews.delete(connection)
    const changed = reviews.filter(({ stored, current }) => !current || !isSame(stored, current))
    if (changed.length === 0) return
    const wasGranted = matcherOf(changed.map(({ stored }) => stored))
    const isGranted = matcherOf(reviews.flatMap(({ current }) => current ?? []))
    const drop = () =>
      dropQueued(this.#store, connection.id, (topic) => wasGranted(topic) && !isGranted(topic))
    // Drop first, because after a crash only the stored filter shows what must be dropped.
    await drop()
    const refused = changed.flatMap(({ stored, current }) => (current ? [] : askedOf(stored).topic))
    const replaced = changed.flatMap(({ current }) => current ?? [])
    await this.#subscriptions.remove(connection.id, refused)
    await this.#subscriptions.add(connection.id, replaced)
    await drop()
  }

  /** An UNSUBSCRIBE names filters that were asked for, but aedes takes them for granted ones. */
  #wrapUnsubscribe(broker: Broker): void {
    const unsubscribe = broker.unsubscribe?.bind(broker)
    broker.unsubscribe = (filter, listener, done) => {
      const keep = this.#keepers.get(listener)
      // aedes passes no `done` when it replaces a listener.
      if (done === undefined || !keep?.()) return unsubscribe?.(filter, listener, done)
      // Before 1.3, aedes deletes the subscription only in `done`.
      done()
      if (!keep()) unsubscribe?.(filter, listener)
    }
  }

  #addKeeper(connection: Connection, filter: string): void {
    const subscription = connection.subscriptions[filter]
    if (subscription === undefined) return
    this.#keepers.set(subscription.func, () => {
      const stays = !connection.closed && this.#of(connection).servesAnother(filter)
      if (stays) connection.subscriptions[filter] = subscription
      return stays
    })
  }

  #ask(broker: Broker, hook: Authorize, [client, wanted, done]: Parameters<Authorize>): void {
    // At a reconnect, aedes 2.2 asks again about a rewritten filter, to store it in place of the
    // one that the client asked for. After an error, it keeps both the grant and the stored filter.
    if (this.#answer?.client === client && this.#reviews.has(client)) {
      return done(invalid('the filter is already granted'))
    }
    const asked = { topic: wanted.topic, qos: wanted.qos }
    hook.call(broker, client, wanted, (error, granted) => {
      if (error) return done(error)
      if (!granted || typeof granted !== 'object') {
        this.#review(client, wanted, undefined)
        return this.#refuse(client, asked.topic, done)
      }
      const { topic } = granted
      const isValid = typeof topic === 'string' && isValidFilter(topic, broker.maxTopicLevels)
      // aedes has checked the filter that the client asked for.
      if (!isValid && topic !== asked.topic) {
        return done(
          invalid(`authorizeSubscribe granted the invalid filter ${JSON.stringify(topic)}`)
        )
      }
      // aedes looks up retained messages, and emits `subscribe`, with the object that it passed.
      Object.assign(wanted, granted)
      const grant = isSame(wanted, asked) ? { ...wanted } : { ...wanted, asked }
      this.#review(client, wanted, grant)
      this.#answer = { client, grants: this.#of(client).add(grant) }
      try {
        done(null, Object.assign(wanted, { qos: grant.qos }))
      } finally {
        this.#answer = undefined
      }
    })
  }

  /** A refusal also ends what an earlier answer to this connection has granted. */
  #refuse(client: Client, filter: string, done: Parameters<Authorize>[2]): void {
    const grants = this.#of(client)
    const isStored = grants.has(filter) && connectionOf(client)?.clean === false
    grants.delete(filter)
    if (isStored) this.#subscriptions.remove(client.id, [filter]).then(() => done(null, null), done)
    else done(null, null)
  }

  #of(client: Client): ConnectionGrants {
    return this.#connections.getOrInsertComputed(
      client,
      () => new ConnectionGrants(connectionOf(client))
    )
  }

  #review(client: Client, wanted: Subscription, current: Grant | undefined): void {
    const stored = this.#restoring.get(wanted)
    if (stored === undefined) return
    this.#reviews.getOrInsert(client, []).push({ stored, current })
  }
}

const isSame = (a: Subscription, b: Subscription): boolean => a.topic === b.topic && a.qos === b.qos

function matcherOf(subscriptions: readonly Subscription[]): (topic: string) => boolean {
  const filters = new QlobberDedup<string>(MQTT_SYNTAX)
  for (const { topic } of subscriptions) filters.add(topic, topic)
  return (topic) => [...filters.match(topic)].some((filter) => !isHiddenFrom(filter, topic))
}

import { QlobberDedup } from 'qlobber'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import type { Op } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { mirror } from '../../client/watches/mirror.ts'
import type { ClientSubscription, Subscription } from './api.ts'
import {
  bookmarkOf,
  checkSize,
  clientTag,
  decode,
  encode,
  SUBSCRIPTIONS,
  TOPIC_BYTES_MAX
} from './layout.ts'
import type { Store } from './store.ts'
import { checkTopic, isHiddenFrom, MQTT_SYNTAX } from './topics.ts'

const ROWS = `${SUBSCRIPTIONS}/`
const BOOKMARK = bookmarkOf(SUBSCRIPTIONS)
const CLOSED = failure('closed', 'the persistence is closed')

/** A subscription as the broker granted it. It is stored under the filter that was asked for. */
export interface Grant extends Subscription {
  /** Present if the client asked for another filter or QoS. */
  readonly asked?: Subscription
}

export const askedOf = ({ asked, ...granted }: Grant): Subscription => ({ ...granted, ...asked })

/**
 * The subscriptions of persistent sessions. Each broker matches topics against a copy in memory.
 * Every change also writes the BOOKMARK key, so reading it shows whether the copy is current.
 */
export class Subscriptions {
  readonly #store: Store
  readonly #stop = new AbortController()
  readonly #byKey = new Map<string, ClientSubscription>()
  /**
   * Holds only the subscriptions with QoS 1 or 2, because no messages are queued for the others.
   */
  readonly #matcher = new QlobberDedup<ClientSubscription>(MQTT_SYNTAX)
  /** `#byKey` and `#matcher` include all changes up to this revision. */
  #revision = 0
  #onChange: (() => void) | undefined
  #error: unknown
  #lastSync: Promise<void> = Promise.resolve()
  #nextSync: Promise<void> | undefined

  constructor(store: Store) {
    this.#store = store
  }

  async open(): Promise<void> {
    const { kv, options } = this.#store
    const limits = { ...options, maxBytes: Number.MAX_SAFE_INTEGER, signal: this.#stop.signal }
    const stored = await mirror(kv, { prefix: SUBSCRIPTIONS, ...limits })
    const follow = async (): Promise<never> => {
      for (const key of stored.keys()) this.#apply(key, stored.getEntry(key))
      for await (const changes of stored.changes()) {
        for (const [key, entry] of changes) this.#apply(key, entry)
      }
      throw errorOf(CLOSED)
    }
    follow().catch((error) => {
      stored.close()
      this.#fail(error)
    })
  }

  close(): void {
    this.#fail(errorOf(CLOSED))
    this.#stop.abort(this.#error)
  }

  async add(clientId: string, subscriptions: readonly Grant[]): Promise<void> {
    const ops = subscriptions.map((subscription) => ({
      put: keyOf(clientId, askedOf(subscription).topic),
      value: encode({ ...subscription, clientId })
    }))
    await this.#write(ops)
  }

  async remove(clientId: string, filters: readonly string[]): Promise<void> {
    await this.#write(filters.map((filter) => ({ delete: keyOf(clientId, filter) })))
  }

  async removeAll(clientId: string): Promise<void> {
    const keys = await this.#store.keys(keyOf(clientId, ''))
    await this.#write(keys.map(({ key }) => ({ delete: key })))
  }

  async ofClient(clientId: string): Promise<Grant[]> {
    const subscriptions: Grant[] = []
    for await (const { value } of this.#store.scan(keyOf(clientId, ''))) {
      const { clientId: _, ...subscription } = decode<ClientSubscription>(value)
      subscriptions.push(subscription)
    }
    return subscriptions
  }

  /**
   * Includes every subscription that any broker acknowledged before the call. The highest QoS comes
   * first, because aedes 2 passes on only the first subscription of each client.
   */
  async match(topic: string): Promise<ClientSubscription[]> {
    await this.#sync()
    const matching = [...this.#matcher.match(topic)].filter(
      (one) => !isHiddenFrom(one.topic, topic)
    )
    return matching.sort((a, b) => b.qos - a.qos)
  }

  async all(): Promise<ClientSubscription[]> {
    await this.#sync()
    return [...this.#byKey.values()]
  }

  async #write(ops: readonly Op<Uint8Array>[]): Promise<void> {
    await Promise.all(ops.map((op) => this.#store.write(SUBSCRIPTIONS, [op, BOOKMARK])))
  }

  /**
   * Brings the local copy up to date. Calls share the next read until it starts, and resolve in
   * call order.
   */
  #sync(): Promise<void> {
    if (this.#nextSync === undefined) {
      const start = (): Promise<void> => {
        this.#nextSync = undefined
        return this.#catchUp()
      }
      this.#nextSync = this.#lastSync.then(start, start)
      this.#lastSync = this.#nextSync
    }
    return this.#nextSync
  }

  async #catchUp(): Promise<void> {
    const latest = (await this.#store.get(BOOKMARK.put))?.revision ?? 0
    while (this.#revision < latest) {
      if (this.#error !== undefined) throw this.#error
      await new Promise<void>((resolve) => {
        this.#onChange = resolve
      })
    }
  }

  #apply(key: string, entry: Entry<Uint8Array> | undefined): void {
    if (key === BOOKMARK.put) {
      this.#revision = entry?.revision ?? this.#revision
      this.#onChange?.()
      return
    }
    const previous = this.#byKey.get(key)
    if (previous !== undefined) this.#matcher.remove(previous.topic, previous)
    this.#byKey.delete(key)
    if (entry === undefined) return
    const subscription = decode<ClientSubscription>(entry.value)
    this.#byKey.set(key, subscription)
    if (subscription.qos > 0) this.#matcher.add(subscription.topic, subscription)
  }

  #fail(error: unknown): void {
    this.#error = error
    this.#onChange?.()
  }
}

function keyOf(clientId: string, filter: string): string {
  return ROWS + clientTag(clientId) + checkSize('topic filter', checkTopic(filter), TOPIC_BYTES_MAX)
}

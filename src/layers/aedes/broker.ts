import type { Duplex } from 'node:stream'
import type { Client, Listener, Packet, Subscription } from './api.ts'

// This file declares the parts of aedes that `keymesh/aedes` uses beyond the persistence interface.
// Most properties of `Broker` are optional, because test suites and tools pass plain objects.

const UNKNOWN_PROTOCOL_VERSION = 255

/** If a publication fails and `keepsReceipt` is not set, aedes 2 deletes its QoS 2 receipt. */
export type Done = (error?: unknown, keepsReceipt?: boolean) => void

type Admit = (error: unknown, isAdmitted?: boolean) => void

export interface Broker {
  readonly id: string
  /** The `brokerCounter` of the latest packet. */
  counter: number
  readonly mq?: unknown
  readonly closed?: boolean
  readonly opts?: { readonly id?: string; readonly heartbeatInterval?: number }
  readonly maxTopicLevels?: number
  readonly clients?: Readonly<Record<string, Connection>>
  emit?(event: 'error', error: unknown): void
  on?(event: 'subscribe', listener: (added: Subscription[], client: Connection) => void): void
  on?(event: 'unsubscribe', listener: (filters: string[], client: Connection) => void): void
  unsubscribe?(filter: string, listener: Listener, done?: () => void): void
  publish?(packet: Packet, client?: Client | Done | null, done?: Done): void
  preConnect?(client: Client, packet: { protocolVersion: number }, done: Admit): void
  authorizePublish?(client: Client | null, packet: Packet, done: Done): void
  authorizeSubscribe?(
    client: Client,
    subscription: Subscription,
    done: (error: unknown, granted?: Subscription | null) => void
  ): void
}

/** The object that aedes creates for each connection of a client. */
export interface Connection extends Client {
  readonly clean: boolean
  /** True until the messages that were queued before the connection have been sent. */
  readonly connecting: boolean
  readonly closed: boolean
  readonly connackSent: boolean
  /** The listeners that aedes has added to the emitter, by topic filter. */
  readonly subscriptions: Record<string, { readonly qos: number; readonly func: Listener }>
  /** aedes publishes this packet when the connection breaks. */
  will: Packet | null | undefined
  readonly conn: Pick<Duplex, 'once' | 'cork' | 'uncork'>
  readonly _authorized: boolean
  /** The next packet identifier. */
  _nextId: number
  /** Since aedes 1.3, what `maxSubscriptions` limits. */
  _subscriptionCount?: number
  /** Since aedes 2.2, the QoS 2 packets whose PUBREC the persistence is not told of. */
  readonly _unstoredQoS2?: Set<number>
  /** Sends a packet to this client only. */
  publish(packet: Packet, done?: Done): void
  once(event: 'connected', listener: () => void): void
  emit(event: 'error', error: unknown): void
  close(): void
}

export function connectionOf(client: Client): Connection | undefined {
  return 'conn' in client ? (client as Connection) : undefined
}

/**
 * Makes aedes 2 refuse MQTT 5 as aedes 1 does. Its timers for session expiry and delayed wills run
 * in one broker, so they would delete a session that has continued at another. aedes has no option
 * for this, but refuses a version that it does not know.
 */
export function refuseMqtt5(broker: Broker): void {
  wrapHook(
    broker,
    'preConnect',
    (hook) => (client, packet, done) =>
      hook.call(broker, client, packet, (error, isAdmitted) => {
        if (packet.protocolVersion === 5) packet.protocolVersion = UNKNOWN_PROTOCOL_VERSION
        done(error, isAdmitted)
      })
  )
}

type Hook = 'preConnect' | 'authorizePublish' | 'authorizeSubscribe'

/**
 * Programs may assign a hook at any time, also one that calls the previous hook. So each is
 * wrapped, and only the answer of the latest wrapper is final.
 */
export function wrapHook<Name extends Hook>(
  broker: Broker,
  name: Name,
  wrap: (hook: NonNullable<Broker[Name]>, isLatest: () => boolean) => Broker[Name]
): void {
  let latest = broker[name]
  if (latest === undefined) return
  const set = (hook: NonNullable<Broker[Name]>): void => {
    const wrapper = wrap(hook, (): boolean => wrapper === latest)
    latest = wrapper
  }
  set(latest)
  Object.defineProperty(broker, name, { get: () => latest, set })
}

/**
 * A packet of `connection.publish` overtakes those that the broker is still storing, and aedes would
 * then drop them as duplicates. It compares only the numbers of one origin, so this function gives
 * such packets an origin of their own for each QoS.
 */
export function separateDirectPackets(broker: Broker, connection: Connection): void {
  const publish = connection.publish.bind(connection)
  connection.publish = (packet, done) =>
    publish({ brokerId: `direct-${packet.qos ?? 0}@${broker.id}`, ...packet }, done)
}

/** Asks the broker's hook, with a copy of the will because a hook may change it. */
export function mayPublishWill(broker: Broker, will: Packet): Promise<boolean> {
  return new Promise((resolve) => {
    if (broker.authorizePublish === undefined) return resolve(true)
    const client = broker.clients?.[will.clientId ?? ''] ?? null
    broker.authorizePublish(client, { ...will }, (error) => resolve(!error))
  })
}

/**
 * Makes aedes skip a packet after it has called `outgoingUpdate`. Reports the packet as written and
 * never settles: resolving would send the packet, and rejecting would disconnect the client.
 */
export function skipDelivery(packet: Packet & { writeCallback?(): void }): Promise<never> {
  if (packet.writeCallback === undefined)
    return Promise.reject(new Error('cannot skip the packet: it has no writeCallback'))
  packet.writeCallback()
  return abandon()
}

/**
 * Returns a promise that never settles, so that aedes does not continue. Nothing leaks: the promise
 * and its callbacks are garbage-collected.
 */
export function abandon(): Promise<never> {
  return new Promise(() => {})
}

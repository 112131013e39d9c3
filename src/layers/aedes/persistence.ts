import { Readable } from 'node:stream'
import { invalid } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import type { KeyMesh } from '../../client/api/api.ts'
import { checkLifetime, checkNames } from '../../client/calls/arguments.ts'
import { checkVersion } from '../../client/calls/internals.ts'
import { Announcements } from './announcements.ts'
import type {
  Client,
  ClientSubscription,
  Packet,
  Persistence,
  PersistenceOptions,
  Recipient,
  Subscription
} from './api.ts'
import {
  abandon,
  type Broker,
  type Connection,
  connectionOf,
  mayPublishWill,
  refuseMqtt5,
  separateDirectPackets,
  skipDelivery
} from './broker.ts'
import { Deliveries } from './deliveries.ts'
import { ClusterEmitter } from './emitter.ts'
import { Grants } from './grants.ts'
import { IncomingPackets } from './incoming.ts'
import { checkSize, clientKeys, ID_BYTES_MAX, STARTS } from './layout.ts'
import { Publications } from './publications.ts'
import type { PublishOrder } from './publish-order.ts'
import { enqueue, queueEntriesOf } from './queue.ts'
import { findRetained, sendRetained, storeRetained } from './retained.ts'
import { SessionWriter } from './session-writer.ts'
import { Store } from './store.ts'
import { Subscriptions } from './subscriptions.ts'
import { abandonedWills, checkWill, deleteWill, disownWills, getWill, putWill } from './wills.ts'

/**
 * Each start of a broker gets its own range of packet numbers. PACKETS_PER_START * STARTS_MAX is
 * 2^53, so all numbers are safe integers.
 */
const PACKETS_PER_START = 2 ** 38
const STARTS_MAX = 2 ** 15

/** Maps the calls of aedes to the modules that store each kind of state. */
export class ClusterPersistence implements Persistence {
  readonly #store: Store
  readonly #queueTtl: number | undefined
  readonly #subscriptions: Subscriptions
  readonly #grants: Grants
  readonly #writer: SessionWriter
  readonly #incoming: IncomingPackets
  readonly #deliveries = new WeakMap<Client, Deliveries>()
  #broker: Broker | undefined
  #emitter: ClusterEmitter | undefined
  #announcements: Announcements | undefined
  #order: PublishOrder | undefined
  #publications: Publications | undefined

  constructor(kv: KeyMesh, options: PersistenceOptions) {
    checkNames(options, ['prefix', 'timeout', 'queueTtl'])
    this.#queueTtl = checkLifetime(options.queueTtl, 'queueTtl', 1, TTL_MS_MAX)
    this.#store = new Store(kv, options)
    this.#subscriptions = new Subscriptions(this.#store)
    this.#grants = new Grants(this.#store, this.#subscriptions)
    this.#writer = new SessionWriter(this.#store)
    this.#incoming = new IncomingPackets(this.#store, this.#writer)
  }

  get broker(): Broker {
    if (this.#broker !== undefined) return this.#broker
    throw invalid(
      'the persistence is not set up; pass it to Aedes.createBroker of aedes 1 or newer'
    )
  }

  /**
   * Throws, because only aedes before version 1 assigns this property. Those versions would wait
   * forever for callbacks that this class never calls.
   */
  set broker(_: Broker) {
    throw invalid('keymesh/aedes needs aedes 1 or newer')
  }

  async setup(broker: Broker): Promise<void> {
    if (this.#broker)
      throw invalid(
        'the persistence is already used by another broker; create one persistence per broker'
      )
    checkVersion(broker.mq, 'emitter')
    this.#broker = broker
    checkSize('broker id', broker.id, ID_BYTES_MAX)
    const { runtime } = this.#store.kv
    this.#publications = new Publications(broker, runtime, (one) => this.#incoming.finish(one))
    this.#grants.attach(broker)
    refuseMqtt5(broker)
    if (broker.mq instanceof ClusterEmitter) await this.#attach(broker.mq)
    else await this.#store.claim()
    if (broker.opts?.id !== undefined) {
      // Use a new range of packet numbers at each start. With a fixed id, the broker would
      // otherwise reuse the numbers of packets that are still queued.
      const { kv, lowDiskOptions } = this.#store
      const [starts] = await kv.batch([{ increment: STARTS + broker.id }], lowDiskOptions)
      broker.counter = (starts.value % STARTS_MAX) * PACKETS_PER_START
      await disownWills(this.#store, broker.id)
    }
    await this.#subscriptions.open()
  }

  storeRetained(packet: Packet): Promise<void> {
    return this.#inOrder(packet, () => storeRetained(this.#store, packet, this.#addsData(packet)))
  }

  createRetainedStream(filter: string): Readable {
    return Readable.from(findRetained(this.#store, [filter]))
  }

  createRetainedStreamCombi(filters: readonly string[]): Readable {
    // Forward errors to the broker, because aedes does not listen for them on this stream.
    const stream = Readable.from(findRetained(this.#store, filters)).on('error', (error) => {
      if (!this.broker.closed) this.broker.emit?.('error', error)
    })
    const emitter = this.#emitter
    if (emitter === undefined) return stream
    // Replace `pipe`, which aedes uses to feed a subscriber. The standard `pipe` buffers messages,
    // and they could become outdated in the buffer.
    stream.pipe = (sink) => {
      sendRetained(this.#store, emitter, filters, sink).then(
        () => sink.end(),
        (error) => stream.destroy(error)
      )
      return sink
    }
    return stream
  }

  addSubscriptions(client: Client, subscriptions: readonly Subscription[]): Promise<void> {
    return this.#grants.add(client, subscriptions)
  }

  removeSubscriptions(client: Client, filters: readonly string[]): Promise<void> {
    return this.#grants.remove(client, filters)
  }

  subscriptionsByClient(client: Client): Promise<Subscription[]> {
    return this.#grants.toRestore(client)
  }

  subscriptionsByTopic(topic: string): Promise<ClientSubscription[]> {
    return this.#inOrder(undefined, () => this.#subscriptions.match(topic))
  }

  /** Also deletes the queue, which aedes would do one packet at a time. */
  async cleanSubscriptions(client: Client): Promise<void> {
    await this.#subscriptions.removeAll(client.id)
    await this.#store.deletePrefix(clientKeys(client.id).outgoing)
  }

  async countOffline(): Promise<{ subsCount: number; clientsCount: number }> {
    const all = await this.#subscriptions.all()
    return {
      subsCount: all.filter(({ qos }) => qos > 0).length,
      clientsCount: new Set(all.map(({ clientId }) => clientId)).size
    }
  }

  getClientList(filter: string): Readable {
    return Readable.from(this.#subscribersOf(filter))
  }

  outgoingEnqueue(recipient: Recipient, packet: Packet): Promise<void> {
    return this.outgoingEnqueueCombi([recipient], packet)
  }

  outgoingEnqueueCombi(recipients: readonly Recipient[], packet: Packet): Promise<void> {
    return this.#inOrder(packet, () => this.#enqueue(recipients, packet))
  }

  async outgoingUpdate(client: Client, packet: Packet): Promise<void> {
    if (packet.cmd === 'pubrel')
      return await this.#deliveriesOf(client).release(packet.messageId ?? 0)
    // Before CONNACK, nothing may be sent. The packet will be read from the queue afterwards.
    const isEarly = connectionOf(client) !== undefined && !this.#deliveries.has(client)
    if (isEarly || !(await this.#deliveriesOf(client).begin(packet))) await skipDelivery(packet)
  }

  async outgoingClearMessageId(client: Client, { messageId }: Packet): Promise<Packet | undefined> {
    // Without a `messageId`, aedes has skipped this delivery, for example as a duplicate from
    // overlapping subscriptions. Keep the packet queued for the delivery that was sent.
    if (messageId === undefined || connectionOf(client)?.clean) return undefined
    return await this.#deliveriesOf(client).acknowledge(messageId)
  }

  outgoingStream(client: Client): Readable {
    const connection = connectionOf(client)
    const isEmpty = connection?.clean || connection?.closed
    return Readable.from(isEmpty ? [] : this.#deliveriesOf(client).replay())
  }

  incomingStorePacket(client: Client, packet: Packet): Promise<void> {
    return this.#incoming.add(client, packet)
  }

  incomingGetPacket(client: Client, packet: Packet): Promise<Packet> {
    return this.#incoming.get(client, packet)
  }

  incomingDelPacket(client: Client, packet: Packet): Promise<void> {
    return this.#incoming.delete(client, packet)
  }

  async cleanIncoming(client: Client): Promise<void> {
    // aedes also calls this for a connection that failed to authenticate, which must not clear the
    // real client's packets.
    if (connectionOf(client)?._authorized !== false) await this.#incoming.clear(client)
  }

  async putWill(client: Client, packet: Packet): Promise<void> {
    const origin = { clientId: client.id, brokerId: this.broker.id }
    this.#publications?.addWill(packet)
    await putWill(this.#store, Object.assign(packet, origin))
    if (!connectionOf(client)?.closed) return
    // The connection closed during the write, and aedes has published its will. Delete the will and
    // never resolve, or aedes would register the closed connection.
    await this.delWill({ id: client.id, brokerId: this.broker.id })
    await abandon()
  }

  getWill(client: Client): Promise<Packet | undefined> {
    return getWill(this.#store, client.id)
  }

  async delWill(client: Client & { readonly brokerId?: string }): Promise<Packet | undefined> {
    const connection = connectionOf(client)
    if (connection !== undefined) return await this.#onConnect(connection)
    const current = this.broker.clients?.[client.id]
    // Keep the stored will if it belongs to a new connection of the client to this broker.
    if (client.brokerId === this.broker.id && current?.will && !current.closed) return undefined
    const deleted = deleteWill(this.#store, client.id, client.brokerId)
    // A will that stays stored is at worst published again. aedes 2 would emit `error`, and so end
    // a program that has closed its KeyMesh client after the broker.
    return await (client.brokerId === this.broker.id ? deleted.catch(() => undefined) : deleted)
  }

  streamWill(liveBrokers: Readonly<Record<string, unknown>> = {}): Readable {
    return Readable.from(this.#dueWills(liveBrokers))
  }

  destroy(): Promise<void> {
    this.#subscriptions.close()
    return Promise.resolve()
  }

  async #attach(emitter: ClusterEmitter): Promise<void> {
    const [own, other] = [this.#store.prefix, emitter.prefix].map((one) => JSON.stringify(one))
    if (own !== other) {
      throw invalid(
        `the persistence has the prefix ${own}, but the emitter has ${other}; give both the ` +
          'same prefix'
      )
    }
    this.#emitter = emitter
    this.#announcements = new Announcements(this.broker, this.#store.kv.runtime)
    this.#order = emitter.attach(this.broker, this.#announcements, {
      addsData: (message) => this.#addsData(message),
      onStored: (message, error) => this.#publications?.of(message)?.onStored?.(error),
      // Close the subscriptions together with the emitter, because aedes never closes its
      // persistence.
      onClosed: () => this.#subscriptions.close()
    })
    await emitter.ready
  }

  async #enqueue(recipients: readonly Recipient[], packet: Packet): Promise<void> {
    const entries = queueEntriesOf(recipients, packet, this.#queueTtl)
    const publication = this.#publications?.of(packet)
    const addsData = this.#addsData(packet)
    if (publication === undefined || !this.#incoming.needsReceipt(publication)) {
      return await enqueue(this.#store, entries, addsData)
    }
    // Once the receipt is written, the client cannot make up for a refusal by sending again.
    this.#emitter?.admit(packet)
    await this.#incoming.commit(publication, packet, entries, addsData)
  }

  /**
   * Whether a low disk refuses the packet. It accepts this broker's announcements, the deletion of
   * a retained message, and wills, which are deleted once they are published.
   */
  #addsData(packet: Packet): boolean {
    const { topic, retain, payload } = packet
    if (retain && !payload?.length) return false
    return !this.#announcements?.isOwn(topic) && !this.#publications?.isWill(packet)
  }

  /**
   * aedes calls this through `delWill`, after authentication and before CONNACK. It never rejects,
   * because aedes would not handle that. If the connection has closed, it never resolves either:
   * aedes would register the closed connection in place of the client's next one.
   */
  async #onConnect(connection: Connection): Promise<undefined> {
    this.#emitter?.subscribers.add(connection, Object.keys(connection.subscriptions))
    separateDirectPackets(this.broker, connection)
    // `Deliveries` must see the PUBREC of a retained message too, to repeat a lost PUBREL.
    if (connection._unstoredQoS2) connection._unstoredQoS2.add = () => new Set()
    // Remove the will for now: it must not be published if the connection is refused
    // [MQTT-3.1.2-8].
    const { will } = connection
    connection.will = null
    try {
      if (will) checkWill(will, this.broker.maxTopicLevels)
      if (!connection.closed && !connection.clean) await this.#writer.takeOver(connection)
      if (!connection.closed) await this.#grants.settle(connection)
      if (!connection.closed) await deleteWill(this.#store, connection.id, undefined)
    } catch (error) {
      connection.emit('error', error)
    }
    if (this.broker.closed) connection.close()
    if (connection.closed) await abandon()
    connection.will = will
  }

  /**
   * Yields the wills that dead brokers left behind, but deletes those that `authorizePublish`
   * refuses. aedes would keep such a will and emit `error`, crashing every broker after each
   * restart.
   */
  async *#dueWills(liveBrokers: object): AsyncIterable<Packet> {
    for await (const will of abandonedWills(this.#store, liveBrokers)) {
      if (this.broker.closed || this.#announcements?.areHeartbeatsCurrent === false) return
      this.#publications?.addWill(will)
      if (await mayPublishWill(this.broker, will)) yield will
      else await deleteWill(this.#store, will.clientId, will.brokerId)
    }
  }

  #inOrder<T>(packet: Packet | undefined, step: () => Promise<T>): Promise<T> {
    return this.#order?.during(packet, step) ?? step()
  }

  #deliveriesOf(client: Client): Deliveries {
    const open = (): Deliveries => new Deliveries(this.#store, this.#writer, client)
    return this.#deliveries.getOrInsertComputed(client, open)
  }

  async *#subscribersOf(filter: string): AsyncIterable<string> {
    for (const { topic, clientId } of await this.#subscriptions.all()) {
      if (topic === filter) yield clientId
    }
  }
}

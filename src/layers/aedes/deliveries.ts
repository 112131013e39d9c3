import type { Check, Op } from '../../client/api/api.ts'
import type { Client, Packet } from './api.ts'
import { type Connection, connectionOf } from './broker.ts'
import { clientKeys, decode, decodeMessage, encode, packetName } from './layout.ts'
import { queuedNames } from './queue.ts'
import type { SessionWriter } from './session-writer.ts'
import type { Store } from './store.ts'

const MESSAGE_ID_MAX = 65_535
/** How many queued packets are read and recorded at a time after a reconnect. */
const PAGE_PACKETS = 64

/** The stored record of a packet that was sent, and that the client has not acknowledged. */
interface Sent {
  readonly messageId: number
  readonly qos: number
  /**
   * Whether the client has confirmed receipt of this QoS 2 packet. If so, a retry sends PUBREL
   * instead of the packet.
   */
  isReleased: boolean
}

interface Delivery extends Sent {
  readonly name: string
  packet?: Packet
}

/**
 * Tracks the packets that one connection sends from the queue of a persistent session. A packet can
 * arrive both from the queue and from the emitter, in either order, and is sent once.
 * Only this connection can write to the session, so the records in memory equal the stored ones.
 */
export class Deliveries {
  readonly #store: Store
  readonly #writer: SessionWriter
  readonly #client: Client
  readonly #connection: Connection | undefined
  readonly #keys
  readonly #byName = new Map<string, Delivery>()
  readonly #byId = new Map<number | undefined, Delivery>()
  /** The payloads that `replay` has yielded but aedes has not sent yet, keyed by packet name. */
  readonly #replaying = new Map<string, Packet['payload']>()
  readonly #replayed: Promise<void>
  #loaded: Promise<void> | undefined

  constructor(store: Store, writer: SessionWriter, client: Client) {
    const connection = connectionOf(client)
    this.#store = store
    this.#writer = writer
    this.#client = client
    this.#connection = connection
    this.#keys = clientKeys(client.id)
    this.#replayed = new Promise((resolve) => {
      if (!connection?.connecting) return resolve()
      connection.once('connected', resolve)
      connection.conn.once('close', () => resolve())
    })
  }

  /** Yields everything that the client has not acknowledged, oldest first. */
  async *replay(): AsyncIterable<Packet> {
    await this.#load()
    const queued = new Set(await queuedNames(this.#store, this.#client.id))
    // These packets have left the queue because they were released or expired. At QoS 2, send
    // PUBREL so that the client frees their identifiers.
    const unqueued = [...this.#byName.values()].filter(({ name }) => !queued.has(name))
    for (const { messageId, qos } of unqueued) {
      if (qos === 2) yield { cmd: 'pubrel', messageId }
      else await this.acknowledge(messageId)
    }
    const keys = [...queued].map((name) => this.#keys.queued + name)
    for (let i = 0; i < keys.length; i += PAGE_PACKETS) {
      const page = await Promise.all(keys.slice(i, i + PAGE_PACKETS).map((k) => this.#store.get(k)))
      const packets = page.map((entry) => entry && this.#prepare(decodeMessage(entry.value)))
      for (const packet of await Promise.all(packets)) if (packet !== undefined) yield packet
    }
  }

  /**
   * Records that aedes is about to send the packet. Resolves with false if aedes must skip the
   * packet.
   */
  async begin(packet: Packet): Promise<boolean> {
    const name = packetName(packet)
    const { payload } = packet
    // Recognize a packet from `replay` by its payload object: aedes copies packets, but not
    // payloads.
    if (payload !== undefined && this.#replaying.get(name) === payload) {
      this.#replaying.delete(name)
      return this.#byName.get(name)?.isReleased === false
    }
    // A packet from the emitter waits for the older ones in the queue.
    await this.#replayed
    if (this.#connection?.closed) return false
    await this.#load()
    return !this.#byName.has(name) && (await this.#record(packet))
  }

  /** Handles PUBREC. */
  async release(messageId: number): Promise<void> {
    await this.#load()
    // An unknown id belongs to a retained message, which aedes sends to new subscribers unqueued.
    const name = `retained/${messageId}`
    const delivery = this.#byId.get(messageId) ?? { name, messageId, qos: 2, isReleased: true }
    delivery.isReleased = true
    this.#add(delivery)
    await this.#write([this.#put(delivery), { delete: this.#keys.queued + delivery.name }])
  }

  /** Handles PUBACK and PUBCOMP, and returns the packet. */
  async acknowledge(messageId: number | undefined): Promise<Packet | undefined> {
    await this.#load()
    const delivery = this.#byId.get(messageId)
    if (delivery === undefined) return undefined
    const { queued, sent } = this.#keys
    await this.#write([{ delete: sent + delivery.name }, { delete: queued + delivery.name }])
    this.#remove(delivery)
    return delivery.packet
  }

  #load(): Promise<void> {
    this.#loaded ??= this.#readSent()
    return this.#loaded
  }

  async #readSent(): Promise<void> {
    const { sent } = this.#keys
    const rows: (Delivery & { revision: number })[] = []
    for await (const { key, value, revision } of this.#store.scan(sent)) {
      rows.push({ ...decode<Sent>(value), name: key.slice(sent.length), revision })
    }
    for (const delivery of rows.sort((a, b) => a.revision - b.revision)) this.#add(delivery)
  }

  /**
   * Records the packet's delivery here, so that a whole page of packets shares one write. aedes
   * would record them one at a time.
   */
  async #prepare(packet: Packet): Promise<Packet | undefined> {
    const name = packetName(packet)
    if (this.#connection !== undefined) {
      if (!Buffer.isBuffer(packet.payload)) packet.payload = Buffer.from(packet.payload ?? '')
      packet.dup = this.#byName.has(name)
      if (!packet.dup && !(await this.#record(packet))) return undefined
    }
    const delivery = this.#byName.get(name)
    packet.messageId = delivery?.messageId
    if (delivery === undefined) return packet
    packet.qos = delivery.qos
    delivery.packet = packet
    this.#replaying.set(name, packet.payload)
    return packet
  }

  /** Stores that the packet is being sent. Resolves with false if it is no longer queued. */
  async #record(packet: Packet): Promise<boolean> {
    const name = packetName(packet)
    const isQueued = { key: this.#keys.queued + name, exists: true }
    // The subscription has QoS 0, so no acknowledgement will come. Remove the packet from the queue
    // now.
    if (!packet.qos) return await this.#write([{ delete: isQueued.key }], isQueued)
    const messageId = this.#unusedId(packet.messageId)
    packet.messageId = messageId
    const delivery = { name, messageId, qos: packet.qos, isReleased: false, packet }
    this.#add(delivery)
    const isRecorded = await this.#write([this.#put(delivery)], isQueued)
    if (!isRecorded) this.#remove(delivery)
    return isRecorded
  }

  /**
   * Returns `proposed`, or another identifier if an unacknowledged packet has that one. This can
   * happen because aedes starts each connection at a random identifier.
   */
  #unusedId(proposed: number | undefined): number {
    const connection = this.#connection
    if (connection === undefined) return proposed ?? 0
    if (this.#byId.size >= MESSAGE_ID_MAX) {
      throw new Error(`the client has not acknowledged ${MESSAGE_ID_MAX} packets`)
    }
    let id = proposed
    while (id === undefined || this.#byId.has(id)) {
      id = connection._nextId
      connection._nextId = (id % MESSAGE_ID_MAX) + 1
    }
    return id
  }

  #add(delivery: Delivery): void {
    this.#byName.set(delivery.name, delivery)
    this.#byId.set(delivery.messageId, delivery)
  }

  #remove({ name, messageId }: Delivery): void {
    this.#byName.delete(name)
    this.#byId.delete(messageId)
  }

  #put({ name, messageId, qos, isReleased }: Delivery): Op<Uint8Array> {
    return { put: this.#keys.sent + name, value: encode({ messageId, qos, isReleased }) }
  }

  #write(ops: readonly Op<Uint8Array>[], check?: Check<Uint8Array>): Promise<boolean> {
    return this.#writer.write(this.#client, ops, check)
  }
}

import { EventEmitter, once } from 'node:events'
import { Duplex } from 'node:stream'
import type { Aedes } from 'aedes'
import {
  generate,
  type IConnectPacket,
  type IPublishPacket,
  type Packet,
  parser,
  type QoS
} from 'mqtt-packet'

/** An MQTT 3.1.1 client without sockets or timers, which keeps its session between connections. */
export class Device {
  /** The packets that an application would get. */
  readonly received: IPublishPacket[] = []
  /** The number of packets that arrived before CONNACK, which MQTT forbids. */
  earlyPackets = 0
  acknowledges = true
  /** If false, every PUBREL is lost on its way to this client. */
  getsReleases = true
  /** The return code of the latest CONNACK. */
  returnCode: number | undefined
  isConnected = false
  readonly #options: IConnectPacket
  readonly #events = new EventEmitter().setMaxListeners(0)
  readonly #unacknowledged = new Map<number, Packet>()
  readonly #unreleased = new Set<number>()
  #stream: Duplex | undefined
  #lastId = 0

  constructor(clientId: string, options: Partial<IConnectPacket> = {}) {
    this.#options = { cmd: 'connect', clientId, clean: false, keepalive: 0, ...options }
  }

  get payloads(): string[] {
    return this.received.map(({ payload }) => payload.toString())
  }

  get isClosed(): boolean {
    return this.#stream?.destroyed !== false
  }

  /**
   * Resolves when the broker accepts or closes the connection. An earlier connection is left open
   * at its broker, as after a change of networks.
   */
  async connect(broker: Aedes): Promise<this> {
    const packets = parser().on('packet', (packet) => {
      if (this.#stream === stream) this.#handle(packet)
      this.#events.emit('change')
    })
    const stream = new Duplex({
      read: () => {},
      write: (chunk, _, done) => {
        packets.parse(chunk)
        done()
      }
    })
    stream.on('close', () => {
      if (this.#stream === stream) this.isConnected = false
      this.#events.emit('change')
    })
    this.#stream = stream
    this.isConnected = false
    broker.handle(stream)
    this.#send(this.#options)
    await this.until(() => this.isConnected || this.isClosed)
    return this
  }

  /** Breaks the connection without DISCONNECT. */
  drop(): void {
    this.#stream?.destroy()
  }

  async subscribe(filters: string | string[], qos: QoS): Promise<this> {
    const subscriptions = [filters].flat().map((topic) => ({ topic, qos }))
    await this.#request({ cmd: 'subscribe', subscriptions })
    return this
  }

  async unsubscribe(filter: string): Promise<void> {
    await this.#request({ cmd: 'unsubscribe', unsubscriptions: [filter] })
  }

  async publish(topic: string, payload: string, qos: QoS, retain = false): Promise<void> {
    const packet = { cmd: 'publish', topic, payload, qos, retain, dup: false } as const
    if (qos === 0) this.#send(packet)
    else await this.#request(packet)
  }

  async until(condition: () => boolean): Promise<void> {
    while (!condition()) await once(this.#events, 'change')
  }

  /** Waits for `last`, and returns all payloads. */
  async through(last: string): Promise<string[]> {
    await this.until(() => this.payloads.includes(last))
    return this.payloads
  }

  async #request(packet: Packet): Promise<void> {
    const messageId = ++this.#lastId
    this.#unacknowledged.set(messageId, { ...packet, messageId })
    if (this.isConnected) this.#send({ ...packet, messageId })
    await once(this.#events, `done ${messageId}`)
  }

  #send(packet: Packet): void {
    const stream = this.#stream
    setImmediate(() => stream?.push(generate(packet)))
  }

  #handle(packet: Packet): void {
    const { cmd, messageId = 0 } = packet
    if (cmd !== 'connack' && !this.isConnected) this.earlyPackets++
    if (cmd === 'connack') {
      this.returnCode = packet.returnCode
      this.isConnected = packet.returnCode === 0
      for (const earlier of this.#unacknowledged.values()) this.#send(earlier)
    } else if (cmd === 'publish') this.#receive(packet, messageId)
    else if (cmd === 'pubrec') {
      this.#unacknowledged.set(messageId, { cmd: 'pubrel', messageId })
      this.#send({ cmd: 'pubrel', messageId })
    } else if (cmd === 'pubrel') {
      if (!this.getsReleases) return
      this.#unreleased.delete(messageId)
      this.#send({ cmd: 'pubcomp', messageId })
    } else {
      this.#unacknowledged.delete(messageId)
      this.#events.emit(`done ${messageId}`)
    }
  }

  #receive(packet: IPublishPacket, messageId: number): void {
    if (packet.qos < 2 || !this.#unreleased.has(messageId)) this.received.push(packet)
    if (packet.qos === 2) this.#unreleased.add(messageId)
    if (packet.qos === 0 || !this.acknowledges) return
    this.#send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId })
  }
}

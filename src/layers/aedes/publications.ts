import { KeyMeshError } from '../../base/protocol/errors.ts'
import type { Runtime } from '../../client/api/api.ts'
import type { Packet } from './api.ts'
import { type Broker, type Connection, connectionOf, type Done, wrapHook } from './broker.ts'

type Publish = NonNullable<Broker['publish']>

/** A packet from a client that aedes is publishing. */
export interface Publication {
  readonly connection: Connection
  /** As it was received. aedes passes only a copy to the persistence and the emitter. */
  readonly packet: Packet
  readonly onStored: Done | undefined
  /** aedes's copy, once it has been seen. */
  copy?: Packet
}

const WILL_RETRY_MS = 1_000

/**
 * Wraps `publish` and `authorizePublish` of a broker, so that nothing is dropped after it was
 * acknowledged. On its own, aedes sends PUBACK before it publishes, and deletes a will whose
 * publication has failed.
 */
export class Publications {
  readonly #broker: Broker
  readonly #runtime: Runtime
  readonly #onEnd: (publication: Publication) => void
  /** By the `brokerCounter` of aedes's copy. */
  readonly #running = new Map<number | undefined, Publication>()
  readonly #onStored = new WeakMap<Packet, Done>()
  /** The results of the QoS 1 packets that were published ahead of aedes's own call. */
  readonly #results = new WeakMap<Packet, Promise<unknown>>()
  readonly #lastAcknowledgements = new WeakMap<Connection, Promise<void>>()
  readonly #wills = new WeakSet<Packet>()
  /** aedes's copy of a packet has the same payload object. */
  readonly #willPayloads = new WeakSet<object>()

  constructor(broker: Broker, runtime: Runtime, onEnd: (publication: Publication) => void) {
    this.#broker = broker
    this.#runtime = runtime
    this.#onEnd = onEnd
    const { publish, authorizePublish } = broker
    if (publish === undefined || authorizePublish === undefined) return
    broker.publish = this.#wrapPublish(publish.bind(broker))
    wrapHook(broker, 'authorizePublish', (hook, isLatest) => (client, packet, done) => {
      const connection = isLatest() && client ? connectionOf(client) : undefined
      const isReceived = connection !== undefined && packet.cmd === 'publish' && !!packet.messageId
      hook.call(broker, client, packet, (error) => {
        if (error || !isReceived || packet.qos !== 1) done(error)
        else this.#storeFirst(connection, packet, done)
      })
    })
  }

  /** Returns the publication for aedes's copy of a packet with QoS 1 or 2 from a client. */
  of(copy: Packet): Publication | undefined {
    const publication = this.#running.get(copy.brokerCounter)
    if (publication === undefined || publication.packet.topic !== copy.topic) return undefined
    // A listener that publishes the packet again makes a further copy with the same number.
    publication.copy ??= copy
    return publication.copy === copy ? publication : undefined
  }

  addWill(will: Packet): void {
    this.#wills.add(will)
  }

  /** Whether the packet is aedes's copy of a will. */
  isWill({ payload }: Packet): boolean {
    return typeof payload === 'object' && this.#willPayloads.has(payload)
  }

  #wrapPublish(publish: Publish): Publish {
    return (packet, client, done) => {
      const isWill = this.#wills.has(packet)
      if (isWill) {
        // A hook may have set a string, or a buffer that other packets share.
        packet.payload = Buffer.from(packet.payload ?? '')
        this.#willPayloads.add(packet.payload)
      }
      // aedes passes no client with the will of a dead broker.
      if (isWill && typeof client === 'function') {
        return this.#publishWill((then) => publish(packet, then), client)
      }
      const connection = client && typeof client === 'object' ? connectionOf(client) : undefined
      if (!connection || done === undefined) return publish(packet, client, done)
      const result = this.#results.get(packet)
      this.#results.delete(packet)
      if (result !== undefined) return void result.then(done)
      const run = (then: Done): void => publish(packet, client, then)
      if (isWill) return this.#publishWill(run, done)
      if (!packet.qos) return run(done)
      const counter = packet.brokerCounter || this.#broker.counter + 1
      const onStored = this.#onStored.get(packet)
      const publication = { connection, packet, onStored }
      this.#running.set(counter, publication)
      run((error) => {
        this.#running.delete(counter)
        this.#onEnd(publication)
        // A receipt exists only if the packet is queued, so a retransmission must find it.
        done(error, true)
      })
    }
  }

  /**
   * Publishes the packet, and lets aedes send PUBACK once it is stored, in the order of the packets
   * [MQTT-4.6.0-2]. That does not wait for slow subscribers.
   */
  #storeFirst(connection: Connection, packet: Packet, acknowledge: Done): void {
    const stored = Promise.withResolvers<unknown>()
    this.#onStored.set(packet, stored.resolve)
    const result = new Promise((resolve) => this.#broker.publish?.(packet, connection, resolve))
    void result.then(stored.resolve)
    const earlier = this.#lastAcknowledgements.get(connection)
    const turn = Promise.all([stored.promise, earlier]).then(([error]) => {
      this.#results.set(packet, result)
      if (error || !connection.closed) acknowledge(error)
    })
    this.#lastAcknowledgements.set(connection, turn)
  }

  /**
   * aedes deletes the stored will when `done` is called. If this broker closes first, the will
   * stays stored, and another broker publishes it.
   */
  #publishWill(run: (done: Done) => void, done: Done): void {
    run((error) => {
      if (!(error instanceof KeyMeshError)) return done(error)
      if (error.code === 'invalid_argument' || error.code === 'too_large') return done(error)
      if (this.#broker.closed || error.code === 'closed') return
      this.#runtime.after(WILL_RETRY_MS, () => {
        if (!this.#broker.closed) this.#publishWill(run, done)
      })
    })
  }
}

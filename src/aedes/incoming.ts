import type { Client, Packet } from './api.ts'
import { connectionOf } from './broker.ts'
import { clientKeys, decodeMessage, encodeMessage } from './layout.ts'
import type { SessionWriter } from './session-writer.ts'
import type { Store } from './store.ts'

/**
 * Stores the QoS 2 packets from clients until their PUBREL arrives, so that retransmissions can be
 * recognized.
 */
export class IncomingPackets {
  readonly #store: Store
  readonly #writer: SessionWriter
  readonly #lastReads = new WeakMap<Client, Promise<unknown>>()
  readonly #storing = new Set<string>()

  constructor(store: Store, writer: SessionWriter) {
    this.#writer = writer
    this.#store = store
  }

  /**
   * Calls for one client settle in the order they were made, because aedes publishes each packet as
   * its call settles.
   */
  async get(client: Client, { messageId }: Packet): Promise<Packet> {
    const read = this.#store.get(clientKeys(client.id).incoming + messageId)
    const turn = Promise.allSettled([this.#lastReads.get(client), read]).then(() => {})
    this.#lastReads.set(client, turn)
    await turn
    const entry = await read.catch((error) => disconnect(client, error))
    if (entry === undefined) throw new Error('no such packet')
    return decodeMessage(entry.value)
  }

  /**
   * Rejects if the packet is already stored. Two copies can both pass `get`, for example at two
   * brokers, and only one of them may be published.
   */
  async add(client: Client, packet: Packet): Promise<void> {
    const key = clientKeys(client.id).incoming + packet.messageId
    const value = encodeMessage({ ...packet, length: undefined })
    if (!this.#storing.has(key)) {
      this.#storing.add(key)
      const isNew = await this.#writer
        .write(client, [{ put: key, value }], { key, exists: false })
        .finally(() => this.#storing.delete(key))
      if (isNew) return
    }
    throw new Error(`the QoS 2 packet ${packet.messageId} is already being published`)
  }

  async delete(client: Client, { messageId }: Packet): Promise<void> {
    const { incoming } = clientKeys(client.id)
    await this.#writer
      .write(client, [{ delete: incoming + messageId }])
      .catch((error) => disconnect(client, error))
  }

  async clear(client: Client): Promise<void> {
    await this.#store.deletePrefix(clientKeys(client.id).incoming)
  }
}

/**
 * Disconnects the client, because aedes would send PUBCOMP despite the error. The client would then
 * reuse an id that is still stored, and its new message would be dropped as a duplicate.
 */
function disconnect(client: Client, error: unknown): never {
  connectionOf(client)?.emit('error', error)
  throw error
}

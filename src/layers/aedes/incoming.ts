import type { Check } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import type { Client, Packet } from './api.ts'
import { connectionOf } from './broker.ts'
import { clientKeys, decodeMessage, encodeMessage } from './layout.ts'
import type { Publication } from './publications.ts'
import type { QueueEntry } from './queue.ts'
import type { SessionWriter } from './session-writer.ts'
import type { Store } from './store.ts'

/** The record that a packet was received. */
interface Receipt extends Packet {
  /** Present while the packet is queued only for the clients up to this id. */
  readonly queuedThrough?: string | undefined
}

/** The queue entries of one transaction. */
const PART_ENTRIES_MAX = 512
const PART_BYTES = 2 * 1024 * 1024
const POLL_MS = 100
/** If a receipt makes no progress for so many polls, its broker is taken to have stopped. */
const POLLS_MAX = 50

/**
 * Records the QoS 2 packets from clients until their PUBREL arrives, so that retransmissions can be
 * recognized. aedes acknowledges a recognized packet without publishing it. So a receipt is not
 * written when aedes asks for it, but in the transaction that queues the packet: whatever fails, a
 * retransmission is neither lost nor queued twice.
 */
export class IncomingPackets {
  readonly #store: Store
  readonly #writer: SessionWriter
  readonly #lastReads = new WeakMap<Client, Promise<unknown>>()
  /** The packets that each connection is publishing, by identifier. */
  readonly #publishing = new WeakMap<Client, Map<number | undefined, Packet>>()
  /** A clean session ends with its connection, so its receipts need not be stored. */
  readonly #cleanReceipts = new WeakMap<Client, Set<number | undefined>>()
  /** For a retransmission, the incomplete receipt of the earlier attempt. */
  readonly #interrupted = new WeakMap<Packet, Uint8Array>()
  readonly #storing = new Set<string>()

  constructor(store: Store, writer: SessionWriter) {
    this.#writer = writer
    this.#store = store
  }

  /**
   * Calls for one client settle in the order they were made, because aedes publishes each packet as
   * its call settles.
   */
  async get(client: Client, packet: Packet): Promise<Packet> {
    if (connectionOf(client)?.clean) {
      if (this.#cleanReceipts.get(client)?.has(packet.messageId)) return packet
      throw new Error('no such packet')
    }
    const read = this.#readReceipt(client, packet)
    const turn = Promise.allSettled([this.#lastReads.get(client), read]).then(() => {})
    this.#lastReads.set(client, turn)
    await turn
    const entry = await read.catch((error) => disconnect(client, error))
    if (entry === undefined) throw new Error('no such packet')
    return decodeMessage(entry.value)
  }

  /**
   * Rejects if the packet must not be published. Two copies can both pass `get`, for example at two
   * brokers, and only one of them may be published.
   */
  async add(client: Client, packet: Packet): Promise<void> {
    const value = encodeMessage({ ...packet, length: undefined })
    const connection = connectionOf(client)
    if (connection === undefined) return await this.#addAtOnce(client, packet, value)
    const publishing = this.#publishing.get(client) ?? new Map<number | undefined, Packet>()
    if (publishing.has(packet.messageId)) throw alreadyPublishing(packet)
    this.#publishing.set(client, publishing.set(packet.messageId, packet))
    if (connection.clean) return
    // `commit` checks this again, but aedes stores a retained message before that.
    const check = checkOf(keyOf(client, packet), this.#interrupted.get(packet))
    if (!(await this.#writer.write(client, [], check))) throw alreadyPublishing(packet)
  }

  /** Whether the packet must be queued through `commit`. */
  needsReceipt(publication: Publication): boolean {
    return this.#isPublishing(publication) && !publication.connection.clean
  }

  /**
   * Writes the queue entries together with the receipt. If they need several transactions, the
   * receipt records the progress, and a retransmission continues from there.
   */
  async commit(
    { connection, packet }: Publication,
    { brokerId, brokerCounter }: Packet,
    entries: readonly QueueEntry[],
    addsData: boolean
  ): Promise<void> {
    const key = keyOf(connection, packet)
    let previous = this.#interrupted.get(packet)
    const start = (previous && decodeMessage<Receipt>(previous).queuedThrough) ?? ''
    const parts = partsOf(entries.filter(({ clientId }) => clientId > start))
    for (const [i, part] of parts.entries()) {
      const queuedThrough = i < parts.length - 1 ? part.at(-1)?.clientId : undefined
      const { messageId } = packet
      const value = encodeMessage({ messageId, brokerId, brokerCounter, queuedThrough })
      const ops = [{ put: key, value }, ...part.map(({ op }) => op)]
      const check = checkOf(key, previous)
      // Once begun, continue although the client may have moved: only this broker emits the packet
      // under the name that it is queued with.
      const isWritten =
        i === 0
          ? await this.#writer.write(connection, ops, check, addsData)
          : (await this.#store.write(key, ops, { checks: [check], addsData })) === undefined
      if (!isWritten) throw alreadyPublishing(packet)
      previous = value
    }
  }

  /** Called when aedes has published a packet, or has failed to and closes the connection. */
  finish(publication: Publication): void {
    const { connection, packet } = publication
    if (!this.#isPublishing(publication)) return
    this.#publishing.get(connection)?.delete(packet.messageId)
    if (!connection.clean) return
    this.#cleanReceipts.getOrInsert(connection, new Set()).add(packet.messageId)
  }

  async delete(client: Client, packet: Packet): Promise<void> {
    if (this.#cleanReceipts.get(client)?.delete(packet.messageId)) return
    await this.#writer
      .write(client, [{ delete: keyOf(client, packet) }])
      .catch((error) => disconnect(client, error))
  }

  async clear(client: Client): Promise<void> {
    // A clean connection has cleared the keys before CONNACK, and stores none. Any that exist at
    // its end belong to the client's next session.
    if (connectionOf(client)?.connackSent) return
    await this.#store.deletePrefix(clientKeys(client.id).incoming)
  }

  #isPublishing({ connection, packet }: Publication): boolean {
    return this.#publishing.get(connection)?.get(packet.messageId) === packet
  }

  /** For a caller other than a broker's connection, such as a tool that copies sessions. */
  async #addAtOnce(client: Client, packet: Packet, value: Uint8Array): Promise<void> {
    const key = keyOf(client, packet)
    if (this.#storing.has(key)) throw alreadyPublishing(packet)
    this.#storing.add(key)
    const isNew = await this.#writer
      .write(client, [{ put: key, value }], checkOf(key, undefined), true)
      .finally(() => this.#storing.delete(key))
    if (!isNew) throw alreadyPublishing(packet)
  }

  /** Waits while a receipt is incomplete. One that stays so counts as missing. */
  async #readReceipt(client: Client, packet: Packet): Promise<Entry<Uint8Array> | undefined> {
    const key = keyOf(client, packet)
    let entry = await this.#store.get(key)
    for (let polls = 0; entry && packet.cmd === 'publish'; polls++) {
      const { value, revision } = entry
      if (decodeMessage<Receipt>(value).queuedThrough === undefined) break
      if (polls === POLLS_MAX) {
        this.#interrupted.set(packet, value)
        return undefined
      }
      await this.#store.kv.runtime.sleep(POLL_MS)
      entry = await this.#store.get(key)
      if (entry?.revision !== revision) polls = 0
    }
    return entry
  }
}

const keyOf = ({ id }: Client, { messageId }: Packet): string => clientKeys(id).incoming + messageId

const checkOf = (key: string, value: Uint8Array | undefined): Check<Uint8Array> =>
  value === undefined ? { key, exists: false } : { key, value }

const alreadyPublishing = ({ messageId }: Packet): Error =>
  new Error(`the QoS 2 packet ${messageId} is already being published`)

/** Sorts the entries by client id and splits them. There is at least one part. */
function partsOf(entries: readonly QueueEntry[]): QueueEntry[][] {
  let part: QueueEntry[] = []
  const parts = [part]
  let size = 0
  for (const entry of entries.toSorted((a, b) => (a.clientId < b.clientId ? -1 : 1))) {
    if (part.length === PART_ENTRIES_MAX || size >= PART_BYTES) {
      part = []
      parts.push(part)
      size = 0
    }
    part.push(entry)
    size += entry.op.value.length
  }
  return parts
}

/**
 * Disconnects the client, because aedes would send PUBCOMP despite the error. The client would then
 * reuse an id that is still stored, and its new message would be dropped as a duplicate.
 */
function disconnect(client: Client, error: unknown): never {
  connectionOf(client)?.emit('error', error)
  throw error
}

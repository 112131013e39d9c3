import type { Readable } from 'node:stream'

/** Options of `emitter` and `persistence`. */
export interface StoreOptions {
  /** All keys begin with this prefix. Brokers that share it act as one. Default: `mqtt/`. */
  prefix?: string | undefined
  /** Milliseconds that a request waits for the cluster. Default and maximum: 600,000. */
  timeout?: number | undefined
}

/** Options of `emitter`. The last four are those of mqemitter, and default to MQTT's syntax. */
export interface EmitterOptions extends StoreOptions {
  /** Milliseconds for which a broker can still fetch a message that it missed. Default: 120,000. */
  retention?: number | undefined
  /** Separates the levels of a topic. Default: `/`. */
  separator?: string | undefined
  /** Matches one level. Default: `+`. */
  wildcardOne?: string | undefined
  /** Matches any number of levels. Default: `#`. */
  wildcardSome?: string | undefined
  /** Whether `wildcardOne` matches an empty level. Default: true. */
  matchEmptyLevels?: boolean | undefined
}

/** Options of `persistence`. */
export interface PersistenceOptions extends StoreOptions {
  /** Milliseconds after which a message in a client's queue expires. Default: never. */
  queueTtl?: number | undefined
}

/**
 * A message for an emitter. Besides `topic`, it may hold anything that the `msgpack` codec stores.
 */
export interface Message {
  topic: string
  [property: string]: unknown
}

/** A listener must call `done` when it has handled the message. */
export type Listener = (this: Emitter, message: Message, done: () => void) => void

/** An mqemitter whose messages reach the listeners of all emitters with the same prefix. */
export interface Emitter {
  /** Resolves once this emitter is able to receive messages from other emitters. */
  readonly ready: Promise<void>
  /** The number of messages that listeners are handling. */
  readonly current: number
  readonly closed: boolean
  on(filter: string, listener: Listener, done?: (error?: Error) => void): this
  removeListener(filter: string, listener: Listener, done?: () => void): this
  removeAllListeners(filter: string, done?: () => void): this
  /** Calls `done` when the message is stored and this emitter's listeners have handled it. */
  emit(message: Message, done?: (error?: Error) => void): this
  /** Stores the pending messages and stops. The KeyMesh client stays open. */
  close(done?: () => void): this
}

/** An MQTT packet, as aedes passes it. */
export interface Packet {
  cmd?: string
  topic?: string
  payload?: Buffer | string
  qos?: number
  retain?: boolean
  dup?: boolean
  messageId?: number | undefined
  clientId?: string
  /**
   * The broker that published the packet. `brokerId` and `brokerCounter` together identify a
   * packet.
   */
  brokerId?: string
  brokerCounter?: number
}

export interface Subscription {
  /** The topic filter. */
  readonly topic: string
  readonly qos: number
}

export interface ClientSubscription extends Subscription {
  readonly clientId: string
}

export interface Recipient {
  readonly clientId: string
  readonly qos?: number
}

export interface Client {
  readonly id: string
}

/** The asynchronous interface of aedes-persistence. Only aedes needs to call it. */
export interface Persistence {
  readonly broker: { readonly id: string }
  setup(broker: { readonly id: string }): Promise<void>
  storeRetained(packet: Packet): Promise<void>
  createRetainedStream(filter: string): Readable
  createRetainedStreamCombi(filters: readonly string[]): Readable
  addSubscriptions(client: Client, subscriptions: readonly Subscription[]): Promise<void>
  removeSubscriptions(client: Client, filters: readonly string[]): Promise<void>
  subscriptionsByClient(client: Client): Promise<Subscription[]>
  subscriptionsByTopic(topic: string): Promise<ClientSubscription[]>
  cleanSubscriptions(client: Client): Promise<void>
  countOffline(): Promise<{ subsCount: number; clientsCount: number }>
  getClientList(filter: string): Readable
  outgoingEnqueue(recipient: Recipient, packet: Packet): Promise<void>
  outgoingEnqueueCombi(recipients: readonly Recipient[], packet: Packet): Promise<void>
  outgoingUpdate(client: Client, packet: Packet): Promise<void>
  outgoingClearMessageId(client: Client, packet: Packet): Promise<Packet | undefined>
  outgoingStream(client: Client): Readable
  incomingStorePacket(client: Client, packet: Packet): Promise<void>
  incomingGetPacket(client: Client, packet: Packet): Promise<Packet>
  incomingDelPacket(client: Client, packet: Packet): Promise<void>
  cleanIncoming(client: Client): Promise<void>
  putWill(client: Client, packet: Packet): Promise<void>
  getWill(client: Client): Promise<Packet | undefined>
  delWill(client: Client & { readonly brokerId?: string }): Promise<Packet | undefined>
  streamWill(liveBrokers?: Readonly<Record<string, unknown>>): Readable
  /** Stops watching the subscriptions. It deletes nothing, and the KeyMesh client stays open. */
  destroy(): Promise<void>
}

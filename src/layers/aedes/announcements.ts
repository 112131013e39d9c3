import type { Runtime } from '../../client/api/api.ts'
import type { Message } from './api.ts'
import type { Broker, Connection } from './broker.ts'

/**
 * aedes subscribes to this filter to close the connections of clients that have moved elsewhere.
 */
export const NEW_CLIENTS = '$SYS/+/new/clients'
const NEW_CLIENT_TOPIC = /^\$SYS\/[^/]*\/new\/clients$/
/** The time that the other brokers get to reconnect to the cluster after an outage. */
const RECOVERY_MS = 10_000

/**
 * Brokers announce their new clients and their heartbeats in `$SYS` messages, which aedes assumes
 * to arrive at once. This class detects when a delay would make aedes close a client's newest
 * connection, or take a live broker for dead.
 */
export class Announcements {
  readonly #broker: Broker
  readonly #runtime: Runtime
  /** The revision at which each local connection was announced. */
  readonly #revisions = new WeakMap<Connection, Promise<number>>()
  #heartbeatStoredAt: number
  #recoveredAt = Number.NEGATIVE_INFINITY

  constructor(broker: Broker, runtime: Runtime) {
    this.#broker = broker
    this.#runtime = runtime
    this.#heartbeatStoredAt = runtime.monotonic()
  }

  /**
   * Whether missing heartbeats show that a broker has died. That is not so while this broker cannot
   * store its own heartbeats, or shortly afterwards.
   */
  get areHeartbeatsCurrent(): boolean {
    return !this.#isHeartbeatOverdue() && this.#runtime.monotonic() >= this.#recoveredAt
  }

  isOwn(topic = ''): boolean {
    return topic.startsWith('$SYS/') && topic.startsWith(`$SYS/${this.#broker.id}/`)
  }

  /**
   * If `message` is this broker's heartbeat or announces one of its clients, returns a callback.
   * Pass it the revision at which the message was stored, or 0 if storing failed.
   */
  onEmit(message: Message): ((revision: number) => void) | undefined {
    if (!message.topic.startsWith('$SYS/')) return undefined
    if (message.topic === `$SYS/${this.#broker.id}/heartbeat`) return this.#onHeartbeat
    const connection = this.connectionNamedBy(message)
    if (connection === undefined) return undefined
    const { promise, resolve } = Promise.withResolvers<number>()
    this.#revisions.set(connection, promise)
    // Hold back CONNACK, so that the client's next connection is announced after this one.
    connection.conn.cork()
    void promise.then(() => connection.conn.uncork())
    return resolve
  }

  /**
   * If the message announces a client that is connected to this broker, returns that connection.
   */
  connectionNamedBy({ topic, payload }: Message): Connection | undefined {
    return NEW_CLIENT_TOPIC.test(topic) ? this.#broker.clients?.[String(payload)] : undefined
  }

  /**
   * Whether `connection` was announced after `revision`, or is no longer the client's connection to
   * this broker. In both cases, the announcement at `revision` must close nothing.
   */
  async isNewer(connection: Connection, revision: number): Promise<boolean> {
    const own = (await this.#revisions.get(connection)) ?? 0
    return own > revision || this.#broker.clients?.[connection.id] !== connection
  }

  readonly #onHeartbeat = (revision: number): void => {
    if (revision === 0) return
    const now = this.#runtime.monotonic()
    if (this.#isHeartbeatOverdue()) this.#recoveredAt = now + RECOVERY_MS
    this.#heartbeatStoredAt = now
  }

  /** Allows at least one second, so that an ordinary slow write does not count as an outage. */
  #isHeartbeatOverdue(): boolean {
    const intervalMs = this.#broker.opts?.heartbeatInterval ?? Number.POSITIVE_INFINITY
    return this.#runtime.monotonic() - this.#heartbeatStoredAt > Math.max(1_000, 2 * intervalMs)
  }
}

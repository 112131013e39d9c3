import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Connections } from './connections.ts'

/** A link that is replaced within this time, as for a new token, causes no outage. */
const RECONNECT_MS = 1_000
/** Longer than a node holds a short poll, so a client that watches keys sends no heartbeats. */
const LINK_HEARTBEAT_MS = 4_000

export interface Outage extends Failure {
  readonly isFirstAttempt?: true
}

const CONNECTING: Outage = {
  ...failure('unavailable', 'the client has not connected yet'),
  isFirstAttempt: true
}

/** Tells from the events of a client's links whether it is connected. */
export class LinkStatus {
  readonly #connections: Connections
  #heardAt = Number.NEGATIVE_INFINITY
  #lostAt = Number.NEGATIVE_INFINITY
  /** Unlike that of `Connections`, it lasts while the client dials again. */
  #rejection: Failure | undefined

  constructor(connections: Connections) {
    this.#connections = connections
  }

  onReply(now: number): void {
    this.#heardAt = now
  }

  onLinkUp(): void {
    this.#rejection = undefined
  }

  /** A link that has brought no reply does not interrupt an outage. */
  onLinkDown(now: number): void {
    if (this.#heardAt >= this.#lostAt) this.#lostAt = now
  }

  onRejected(rejection: Failure): void {
    this.#rejection = rejection
  }

  isHeartbeatDue(now: number): boolean {
    return this.#heardAt <= this.#lostAt || now - this.#heardAt >= LINK_HEARTBEAT_MS
  }

  outage(now: number): Outage | undefined {
    const { links, dialErrors, isFirstAttempt } = this.#connections
    if (links.length > 0) return undefined
    if (this.#rejection !== undefined || now - this.#lostAt < RECONNECT_MS) return this.#rejection
    return isFirstAttempt
      ? CONNECTING
      : failure('unavailable', `no node can be reached${dialErrors}`)
  }
}

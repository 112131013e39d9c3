import type { Timers } from '../../base/platform/clock.ts'
import type { TaskQueues } from '../../base/platform/task-queues.ts'
import type { TokenSource } from '../auth/token.ts'
import type { RouterTransport } from '../routing/calls/types.ts'

/** The options of `connect` that a connector validates. */
export interface ConnectorOptions {
  readonly seeds: readonly string[] | undefined
  readonly token: unknown
  readonly clusterKey: unknown
}

/** What differs between the ways in which `connect` reaches a cluster. */
export interface Connector {
  readonly seeds: readonly string[]
  readonly timers: Timers
  /** See `RouterOptions.hasSingleLink`. */
  readonly hasSingleLink: boolean
  /** Decides when a client may begin to connect. */
  readonly queue: TaskQueues['run']
  /** Throws if this kind of connection cannot use the token. */
  checkToken(token: string): void
  open(handshakeMs: number, token: TokenSource | undefined): Promise<RouterTransport>
  /** Like `open`, but uses no resources before the first dial. */
  openOnDemand(handshakeMs: number, token: TokenSource | undefined): RouterTransport
  readonly onOutOfReach?: (addresses: readonly string[]) => void
}

import type { Timers } from '../../base/platform/clock.ts'
import type { TaskQueues } from '../../base/platform/task-queues.ts'
import type { RouterTransport } from '../routing/types.ts'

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
  open(handshakeMs: number): Promise<RouterTransport>
  readonly onOutOfReach?: (addresses: readonly string[]) => void
}

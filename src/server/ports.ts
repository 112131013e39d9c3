import type { Clock, MachineBoot, Timers } from '../platform/clock.ts'
import type { Disk } from '../platform/disk.ts'
import type { Logger } from '../platform/logger.ts'
import type { Random } from '../platform/random.ts'
import type { StateStore } from '../platform/state-store.ts'
import type { ReplicaObserver } from '../replication/ports.ts'
import type { StateLimits } from '../state/state-machine.ts'
import type { Transport } from '../transport/transport.ts'
import type { FormationOptions } from './cluster/membership.ts'
import type { NodeLimits } from './limits.ts'

/** What a node is made of. */
export interface NodeDeps {
  readonly transport: Transport
  readonly clock: Clock
  /** Undefined: not known. */
  readonly boot?: MachineBoot | undefined
  readonly timers: Timers
  readonly random: Random
  readonly disk: Disk
  readonly store: StateStore
  readonly logger: Logger
  readonly limits: NodeLimits
  /** Equal on all nodes of a cluster, for ever: others than the usual ones are for tests. */
  readonly stateLimits?: Partial<StateLimits> | undefined
  readonly seeds: readonly string[]
  readonly formation: FormationOptions
  /** The newest formats that it knows: another version than this program's is for tests. */
  readonly version?: number | undefined
  /** URL of the HTTP API; empty: none. */
  readonly http: string
  readonly zone: string
  /** Requests that take so long are logged; 0: none is. */
  readonly slowMs: number
  readonly observer?: ReplicaObserver | undefined
  /** The node was removed from its cluster: it should be stopped, and say why. Called once. */
  readonly onRemoved: (reason: Error) => void
  /** The process must end: 1 for a fault, 2 for a configuration that cannot work. Called once. */
  readonly fatal: (fault: Error, exitCode: 1 | 2) => void
}

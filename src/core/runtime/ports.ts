import type { MachineBoot, TimeDeps } from '../../base/platform/clock.ts'
import type { Disk, Origin, RestorableFile } from '../../base/platform/disk.ts'
import type { Logger } from '../../base/platform/logger.ts'
import type { Random } from '../../base/platform/random.ts'
import type { StateStore } from '../../base/platform/state-store.ts'
import type { BusyMs } from '../../base/platform/utilization.ts'
import type { ClusterSettings } from '../../base/protocol/cluster/map.ts'
import type { Safeguards } from '../../base/protocol/health/access.ts'
import type { TlsProblem } from '../../base/protocol/health/report.ts'
import type { Transport } from '../../base/transport/transport.ts'
import type { AuditOutput, AuditSettings } from '../auth/audit-log.ts'
import type { VerifyToken } from '../auth/visitors.ts'
import type { ReplicaObserver } from '../replication/ports.ts'
import type { StateLimits } from '../state/state-limits.ts'
import type { NodeLimits } from './limits.ts'

export interface NodeDeps extends TimeDeps {
  readonly transport: Transport
  readonly boot?: MachineBoot | undefined
  /** Of the thread that runs the node. */
  readonly busyMs: BusyMs
  readonly random: Random
  readonly disk: Disk
  readonly store: StateStore
  /** Holds the store's large values, in files whose names begin with `value-`. */
  readonly valueDisk: Disk
  /** The file of the private key, which is on neither disk. */
  readonly keyFile?: RestorableFile
  /** Absent if the disk cannot be copied. */
  readonly origin?: Origin | undefined
  readonly logger: Logger
  readonly limits: NodeLimits
  /** For tests only. The limits must be equal on all nodes and must never change. */
  readonly stateLimits?: Partial<StateLimits> | undefined
  readonly seeds: readonly string[]
  readonly formation: FormationOptions
  /** For tests only: limits the node to the formats of an older version. */
  readonly version?: number | undefined
  /**
   * For tests only: a new cluster starts at this version, although its nodes support a later one.
   */
  readonly initialClusterVersion?: number | undefined
  /** The advertised URL of the HTTP API; empty if there is none. */
  readonly http: string
  readonly zone: string
  readonly machine?: string | undefined
  readonly slowMs: number
  readonly access?: AccessDeps | undefined
  readonly observer?: ReplicaObserver | undefined
  /**
   * For an erasure: deletes the keys in the whole cluster that the layers no longer use, such as
   * the chunks of deleted files. `done` gets false if some could not be deleted.
   */
  readonly deleteUnusedKeys?: ((done: (isComplete: boolean) => void) => void) | undefined
  /**
   * Called once if the node is removed, or if its cluster turns out to duplicate an older cluster.
   * The callback must stop the node.
   */
  readonly onRemoved: (reason: Error) => void
  /** Called once on a fatal error. The code is 1 if a restart may help, and 2 otherwise. */
  readonly fatal: (fault: Error, exitCode: 1 | 2) => void
}

export interface FormationOptions {
  /** With `auto`, the seed nodes form the cluster once all are running and none has data. */
  readonly bootstrap: boolean | 'auto'
  readonly expect: number
  /**
   * How long a node without data waits to be dialled by an existing cluster before it forms a new
   * one. The default is LISTEN_MS.
   */
  readonly listenMs?: number | undefined
  readonly partitions: number
  readonly replicas: number
  /** Further settings of a new cluster. */
  readonly moves?: Partial<Omit<ClusterSettings, 'partitions' | 'replicas' | 'hash'>> | undefined
}

export interface AccessDeps {
  readonly clientAddress: ClientAddress
  /** The HTTP tokens, which have the admin permission. */
  readonly adminToken?: string | readonly string[] | undefined
  readonly safeguards?: Safeguards | undefined
  readonly certificates?: { readonly problem: TlsProblem | undefined } | undefined
  readonly verifyToken?: VerifyToken | undefined
  readonly audit?: (AuditSettings & { readonly output: AuditOutput }) | undefined
}

/** Where the node accepts clients that have a token. */
export interface ClientAddress {
  /**
   * The hash of the recovery secret that is derived from this node's private key; see
   * `ClientListener.recoveryHash`.
   */
  readonly recoveryHash: Uint8Array
  /**
   * Starts listening. Calls `done` with a transport that has the node's peer id, or with the reason
   * for a failure.
   */
  open(done: (opened: Transport | string) => void): void
}

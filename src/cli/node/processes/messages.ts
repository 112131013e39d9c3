import type { LogLevel } from '../../../base/platform/logger.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { PerListener } from '../../../node/listener-urls.ts'
import type { NodeOptions } from '../../../node/options.ts'

export interface WorkerSettings {
  readonly number: number
  readonly options: NodeOptions
  /** Identifies the machine by the node id of its process 1. Undefined for process 1 itself. */
  readonly machine: NodeId | undefined
  /**
   * Whether this process's number exceeds the configured process count. If so, its node removes
   * itself from the cluster.
   */
  readonly isSurplus: boolean
  readonly logLevel: LogLevel
  readonly timeoutMs: number
  readonly warmsUp: boolean
}

export interface Listening {
  readonly type: 'listening'
  readonly node: NodeId
  readonly p2p: string
  readonly urls: Partial<PerListener<string>>
}

/**
 * A worker answers `scrape` with its own metrics. The supervisor answers `scrape` with the metrics
 * of all workers.
 */
type MetricsMessage =
  { readonly type: 'scrape' } | { readonly type: 'metrics'; readonly text: string }

export interface Readiness {
  readonly type: 'readiness'
  readonly problems: readonly string[]
  readonly writeProblems: readonly string[]
}

export type ToWorker =
  | { readonly type: 'start'; readonly settings: WorkerSettings }
  | { readonly type: 'probe' }
  | MetricsMessage

export type ToSupervisor =
  | { readonly type: 'loaded' | 'ready' | 'removed' }
  | Listening
  /** The node knows a cluster of a version that it serves, so further processes may join. */
  | { readonly type: 'served' }
  | Readiness
  | MetricsMessage

import type { TimeDeps } from '../../base/platform/clock.ts'
import type { DiskSpace } from '../../base/platform/disk.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import type { GroupId, NodeId } from '../../base/protocol/ids.ts'
import type { NodeLoad, NodeStats } from '../../base/protocol/inspection/api.ts'
import type { QueueReport } from '../../base/protocol/queue/jobs.ts'
import type { DatabaseSize } from '../../client/redis/messages.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import type { NodeReplicas } from '../../core/replication/node-replicas.ts'
import type { Replica } from '../../core/replication/replica.ts'
import type { EventLog } from '../../core/server/recording/events.ts'
import type { RequestRecords } from '../../core/server/recording/requests.ts'
import type { TrafficHistory } from '../../core/server/recording/traffic.ts'
import type { WriteBackCache } from '../../core/storage/write-back-cache.ts'

/** What a node needs to query all nodes of its cluster. */
export interface ClusterDeps extends TimeDeps {
  readonly self: NodeId
  readonly call: RequestRouter['call']
  readonly events: EventLog
  readonly traffic: TrafficHistory
  /** The cluster time, which the reports of the nodes use. */
  time(): number
  /** The date of a cluster time, by default of the present, for a response. */
  date(time?: number): number
  map(): ClusterMap | undefined
  /** Takes time for each partition. `map` and `leaderOf` do not. */
  view(): ClusterView | undefined
  /** Empty if no leader is known. */
  leaderOf(group: GroupId): NodeId
  /** Whether this node reaches `node`, directly or through a relay, or is `node` itself. */
  isLinked(node: NodeId): boolean
}

/** The process that runs a node. A simulated node has none. */
export interface NodeProcess {
  /** The URLs of the node's listeners, by their names. */
  readonly urls: Readonly<Record<string, string>>
  /** The CPU time of all threads since the start. */
  cpuMs(): number
  /** Undefined if the operating system does not tell. */
  residentBytes(): number | undefined
}

/** What a node needs to answer queries about itself. */
export interface ReporterDeps extends ClusterDeps {
  readonly nodeReplicas: NodeReplicas
  readonly cache: Pick<WriteBackCache, 'estimateBytes'>
  readonly requests: RequestRecords
  /** When the node started, on the monotonic clock. */
  readonly startedAt: number
  recentLoad(): NodeLoad | undefined
  diskSpace(): DiskSpace
  processFigures(): Pick<NodeStats, 'cpu' | 'memoryBytes' | 'urls'>
  mayLead(node: NodeId, group: GroupId): boolean
  reportQueues(limit: number, replicas: readonly Replica[]): QueueReport
  /** The sizes of the single-partition Redis databases whose partition this node leads. */
  databaseSizes(): Iterable<readonly [database: number, size: DatabaseSize]>
}

import type {
  ClusterMap,
  ClusterSettings,
  ClusterView,
  NodeRecord,
  Placement
} from '../../../src/protocol/cluster-map.ts'
import type { NodeId } from '../../../src/protocol/ids.ts'

export const SETTINGS: ClusterSettings = {
  partitions: 2,
  replicas: 3,
  replaceAfterMs: 300_000,
  movesMax: 8,
  moveBytesPerSecond: 1_000_000,
  hash: 'xxh64-0'
}

/** Of a view: no hint of the present, but for its leaders. */
export const NOTHING_KNOWN: Omit<ClusterView, 'map' | 'leaders'> = {
  unreachable: [],
  low: [],
  full: [],
  moving: [],
  waiting: 0
}

/** A node that is up, with all that its record needs. */
export function nodeRecord(id: NodeId, more: Partial<NodeRecord> = {}): NodeRecord {
  return { id, storeId: `store-${id}`, addresses: [], http: '', zone: '', state: 'up', ...more }
}

/** A map of `nodes`, whose placements are on these nodes from group 0 on, with ids from 1 on. */
export function clusterMap(
  nodes: readonly NodeRecord[],
  placed: readonly (readonly NodeId[])[],
  more: Partial<ClusterMap> = {}
): ClusterMap {
  let nextReplica = 1
  const placements: Placement[] = placed.map((ids, group) => ({
    group,
    members: ids.map((node) => ({ replica: nextReplica++, node, voter: true }))
  }))
  return {
    clusterId: 'c'.repeat(32),
    epoch: 1,
    clusterVersion: 1,
    settings: { ...SETTINGS, partitions: Math.max(1, placed.length - 1) },
    nodes,
    placements,
    firstReplicas: nextReplica - 1,
    nextReplica,
    ...more
  }
}

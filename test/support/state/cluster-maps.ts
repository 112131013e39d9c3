import type {
  ClusterMap,
  ClusterSettings,
  NodeRecord,
  Placement
} from '../../../src/base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../src/base/protocol/cluster/view.ts'
import type { NodeId } from '../../../src/base/protocol/ids.ts'

export const SETTINGS: ClusterSettings = {
  partitions: 2,
  replicas: 3,
  replaceAfterMs: 300_000,
  movesMax: 8,
  moveBytesPerSecond: 1_000_000,
  hash: 'xxh64-0'
}

/** The status fields of a view, all empty. */
export const NOTHING_KNOWN: Omit<ClusterView, 'map' | 'leaders'> = {
  unreachable: [],
  low: [],
  full: [],
  moving: [],
  waiting: 0
}

export function nodeRecord(id: NodeId, more: Partial<NodeRecord> = {}): NodeRecord {
  return { id, storeId: `store-${id}`, addresses: [], http: '', zone: '', state: 'up', ...more }
}

/** `placed[g]` lists the nodes of group g. Replica ids start at 1. */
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

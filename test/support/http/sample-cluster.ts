import type { ClusterStatus, GroupStatus } from '../../../src/base/protocol/inspection/api.ts'

const FIXED = {
  placement: 'partitions',
  spares: false,
  balance: 'count',
  splitBytes: 4 * 1024 ** 3,
  historyMs: 0,
  historyBytes: 4 * 1024 ** 3,
  hash: 'xxh64-0',
  clusterVersion: 2
} as const

/** Nodes `n0`, `n1`, … in three zones. Each partition is on three consecutive nodes. */
export function sampleCluster(
  size: number,
  partitions: number,
  down: readonly string[] = []
): ClusterStatus {
  const ids = Array.from({ length: size }, (_, i) => `n${i}`)
  const groupAt = (first: number): GroupStatus => {
    const nodes = ids.slice(0, 3).map((_, i) => `n${(first + i) % size}`)
    const live = nodes.filter((node) => !down.includes(node))
    const leader = live.length > nodes.length / 2 ? (live[0] ?? null) : null
    const replicas = nodes.map((node) => ({ node, voter: true }))
    return {
      leader,
      replicas,
      liveReplicas: live.length,
      state: leader ? 'serving' : 'unavailable'
    }
  }
  const groups = Array.from({ length: partitions }, (_, i) => ({
    partition: i,
    log: i,
    ...groupAt(i)
  }))
  const layout = { partitions, logs: partitions, replicas: 3 }
  const limits = { replaceAfterMs: 300_000, movesMax: 8, moveBytesPerSecond: 2 ** 25 }
  return {
    clusterId: 'sample',
    epoch: 1,
    health: down.length === 0 ? 'healthy' : 'degraded',
    settings: { ...layout, ...FIXED, ...limits },
    nodes: ids.map((id, i) => ({
      id,
      addresses: [`/dns4/node-${i}.test/tcp/7101/p2p/${id}`],
      http: `http://node-${i}.test:8101`,
      zone: `zone-${i % 3}`,
      state: 'up',
      reachable: !down.includes(id),
      disk: 'ok',
      leads: groups.filter(({ leader }) => leader === id).length,
      replicas: groups.filter(({ replicas }) => replicas.some(({ node }) => node === id)).length
    })),
    moves: { running: 0, waiting: 0 },
    system: groupAt(0),
    partitions: groups
  }
}

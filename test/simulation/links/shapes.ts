import type { ReplicaCounts } from '../../../src/core/replication/ports.ts'
import type { LinkShape } from '../../../src/testing/simulation/network-bottleneck.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

export function link(
  roundTripMs: number,
  mbitPerSecond: number,
  bufferBytes = 256 * 1024
): LinkShape {
  return { delayMs: roundTripMs / 2, bytesPerMs: mbitPerSecond * 125, bufferBytes }
}

export function shapeNodes({ network, nodes }: SimulatedCluster, shape: LinkShape): () => void {
  const names = nodes.map(({ name }) => name)
  return network.shape(names, names, shape)
}

/** Returns a function that counts the elections and the lost leaderships since this call. */
export const countLeaderChanges = (cluster: SimulatedCluster): (() => number) =>
  countFromNow(cluster, (it) => it.elections + it.leadershipsLost)

/** Like `countLeaderChanges`, for the elections that are not part of a leadership transfer. */
export const countUnplannedElections = (cluster: SimulatedCluster): (() => number) =>
  countFromNow(cluster, (it) => it.elections - it.plannedElections)

function countFromNow({ nodes }: SimulatedCluster, of: (counts: ReplicaCounts) => number) {
  const counts = nodes.flatMap(({ server }) => server?.nodeReplicas.counts ?? [])
  const total = () => counts.reduce((sum, it) => sum + of(it), 0)
  const before = total()
  return () => total() - before
}

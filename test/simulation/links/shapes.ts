import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import type { LinkShape } from '../../../src/testing/simulation/network-bottleneck.ts'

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
export function countLeaderChanges({ nodes }: SimulatedCluster): () => number {
  const counts = nodes.flatMap(({ server }) => server?.host.counts ?? [])
  const total = () => counts.reduce((sum, it) => sum + it.elections + it.leadershipsLost, 0)
  const before = total()
  return () => total() - before
}

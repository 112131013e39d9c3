import type { Random } from '../../../src/base/platform/random.ts'
import type { WatchContext } from '../../../src/client/operations/watches/watch-context.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

/** The remote or local client that runs a watch or a feed. */
export interface Host {
  readonly context: WatchContext
  readonly preferredNode?: string
  isAlive(): boolean
}

export function drawHost(cluster: SimulatedCluster, random: Random): Host | undefined {
  const nodes = cluster.nodes.filter(
    ({ server, process, diskLoss, absence }) =>
      server?.membership.isMember &&
      !process?.paused &&
      diskLoss === undefined &&
      absence === undefined
  )
  const node = random.below(3) === 0 ? nodes[random.below(nodes.length || 1)] : undefined
  if (node?.server !== undefined) {
    const { server } = node
    // A node that is absent for good may be paused, and its client with it.
    const isAlive = (): boolean =>
      node.server === server && !server.stopping && node.absence === undefined
    return { context: server.localClient, preferredNode: node.name, isAlive }
  }
  const client = cluster.clients[random.below(cluster.clients.length)]
  if (client === undefined) return undefined
  const { router } = client
  return { context: router, isAlive: () => client.router === router }
}

import { expect } from 'vitest'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import type { ClusterView } from '../../../src/base/protocol/cluster/view.ts'
import type { ClusterStatus } from '../../../src/base/protocol/inspection/api.ts'
import {
  type PollOutcome,
  pollCluster
} from '../../../src/client/operations/cluster/cluster-poll.ts'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import { Majorities } from '../../../src/core/placement/status/majorities.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

export const nodeOf = ({ nodes }: SimulatedCluster, number: number): SimulatedNode =>
  nodes[number - 1] as SimulatedNode

export const serverOf = (cluster: SimulatedCluster, number: number): NodeServer =>
  nodeOf(cluster, number).server as NodeServer

/** The status that the HTTP API, the console and the metrics of a node show. */
export const statusAt = (cluster: SimulatedCluster, number: number): ClusterStatus =>
  clusterStatus(serverOf(cluster, number).view() as ClusterView)

/** The view from which the command line answers. */
export function poll(cluster: SimulatedCluster): ClusterView {
  const { router } = cluster.clients[0] as SimulatedClient
  const nodes = router.view?.map.nodes.map(({ id }) => id) ?? []
  const outcome = awaitResult<PollOutcome>(cluster, (done) =>
    spawn(pollCluster(router, nodes), done)
  )
  if (!outcome.ok) throw new Error(outcome.failure.message)
  return outcome.view
}

/** The nodes for which `cluster can-stop` says yes. */
export function stoppable(cluster: SimulatedCluster): readonly string[] {
  const majorities = new Majorities(poll(cluster))
  const names = cluster.nodes.map(({ name }) => name)
  return names.filter((name) => majorities.groupsThatNeed(new Set([name])).length === 0)
}

export function awaitHealthy(cluster: SimulatedCluster, msMax: number): void {
  expect(cluster.runTo(msMax, () => statusAt(cluster, 1).health === 'healthy')).toBe(true)
}

export function startHealthy(nodes: number, more: Partial<ClusterOptions> = {}): SimulatedCluster {
  const cluster = startCluster('health', nodes, 0, {
    partitions: 4,
    checksInvariants: false,
    ...more
  })
  cluster.run(1_000)
  awaitHealthy(cluster, 1_000)
  return cluster
}

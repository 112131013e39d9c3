import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { releaseGrant } from '../../../src/client/operations/locks/lock-acquire.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'

// Goal: dead waiters delay a lock's queue by little more than one TTL, however often the leader
// changes, and live waiters keep their places.

const LOCK = { key: utf8('job'), isInternal: false, shared: false }
const OPTIONS = { timeoutMs: 10_000 }

const leaderOf = ({ nodes }: SimulatedCluster) =>
  nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)

const CHANGES = {
  transfer(cluster: SimulatedCluster): void {
    const replica = leaderOf(cluster)?.server?.nodeReplicas.logOf(1)
    const next = replica?.raft.configuration.members.find((one) => one.replica !== replica.id)
    if (next !== undefined) replica?.transfer(next.replica)
  },
  'restart of the leader'(cluster: SimulatedCluster): void {
    const leader = leaderOf(cluster)
    leader?.kill()
    leader?.boot()
  },
  'restart of all nodes'({ nodes }: SimulatedCluster): void {
    for (const node of nodes) node.kill()
    for (const node of nodes) node.boot()
  }
}

/**
 * Queues `count` dead and `count` live waiters in turn behind a dead holder. Returns the list to
 * which each live waiter adds its position when it is served.
 */
function enqueue(cluster: SimulatedCluster, count: number, ttlMs: number): number[] {
  const [live, dead] = cluster.clients as [SimulatedClient, SimulatedClient]
  const context = routerContext(live.router)
  const spec = { ...LOCK, ttlMs, waitMs: Number.POSITIVE_INFINITY, owner: '' }
  const served: number[] = []
  for (let i = 0; i < count; i++) {
    routerContext(dead.router).locks.acquire(spec, OPTIONS, () => {})
    cluster.run(i === 0 ? 100 : 3)
    context.locks.acquire(spec, OPTIONS, (outcome) => {
      if (!outcome.ok) throw new Error(outcome.failure.message)
      served.push(i)
      releaseGrant(context, outcome.grant, OPTIONS)
    })
    cluster.run(i === 0 ? 100 : 3)
  }
  cluster.run(100)
  expect(leaderOf(cluster)?.server?.nodeReplicas.get(1)?.state.locks.counts.waiters).toBe(
    2 * count - 1
  )
  dead.restart()
  return served
}

test.each([
  { change: 'restart of the leader', everyMs: 10_000, count: 250, ttlMs: 10_000, withinMs: 18_000 },
  { change: 'transfer', everyMs: 1_000, count: 20, ttlMs: 5_000, withinMs: 12_000 },
  { change: 'restart of all nodes', everyMs: 8_000, count: 20, ttlMs: 15_000, withinMs: 40_000 }
] as const)('$count dead waiters and a $change every $everyMs ms', (shape) => {
  const { change, everyMs, count, ttlMs, withinMs } = shape
  const options = { partitions: 1, clients: 2, checksInvariants: false }
  const cluster = startCluster('dead waiters', 3, 0, options)
  const served = enqueue(cluster, count, ttlMs)
  const deadline = cluster.sim.now + withinMs
  cluster.run(everyMs / 2)
  while (served.length < count && cluster.sim.now < deadline) {
    CHANGES[change](cluster)
    cluster.runTo(Math.min(everyMs, deadline - cluster.sim.now), () => served.length === count)
  }
  expect(served).toEqual(Array.from({ length: count }, (_, i) => i))
})

test('live waiters keep their places through an outage of many TTLs', () => {
  const cluster = startCluster('outage', 3, 0, { partitions: 1, clients: 2 })
  const served = enqueue(cluster, 10, 3_000)
  const counter = leaderOf(cluster)?.server?.nodeReplicas.get(1)?.state.counter ?? 0
  // The leader goes on sending heartbeats, but receives nothing.
  const names = [...cluster.nodes, ...cluster.clients].map(({ name }) => name)
  const heal = cluster.network.partition(names, [leaderOf(cluster)?.name ?? ''], 'one')
  cluster.run(2_000)
  for (const node of cluster.nodes) node.kill()
  heal()
  cluster.run(20_000)
  for (const node of cluster.nodes) node.boot()
  const hasNewTicket = (): boolean =>
    [...(leaderOf(cluster)?.server?.nodeReplicas.get(1)?.state.locks.entries() ?? [])].some(
      ([, { ticket }]) => ticket > counter
    )
  cluster.runTo(10_000, () => served.length === 10 || hasNewTicket())
  expect(served).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9])
})

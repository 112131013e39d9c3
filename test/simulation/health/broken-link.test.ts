import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { runTransaction } from '../../../src/client/operations/transaction.ts'
import type { TransactionOutcome } from '../../../src/client/operations/transaction-steps.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { CallOutcome } from '../../../src/client/routing/types.ts'
import { clusterStatus } from '../../../src/core/placement/cluster-status.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { placementProblem } from '../../../src/testing/simulation/invariants/placement.ts'
import { routerContext } from '../harness/callers.ts'
import { awaitResult, startCluster } from '../harness/cluster.ts'
import { Connection } from '../redis/connection.ts'
import {
  awaitHealthy,
  nodeOf,
  poll,
  serverOf,
  startHealthy,
  statusAt,
  stoppable
} from './fixture.ts'

// Goal: two nodes without a link both serve all keys, and the status names the link.

const KEYS = Array.from({ length: 24 }, (_, i) => utf8(`key${i}`))
const OPTIONS = { timeoutMs: 2_000 }

/** Cuts the link between node2 and node3, and waits until both have noticed. */
function cut(cluster: SimulatedCluster): () => void {
  const heal = cluster.network.partition(['node2'], ['node3'])
  cluster.run(8_000)
  return heal
}

function expectServed(cluster: SimulatedCluster, router: RequestRouter): void {
  const steps = KEYS.map((key) => ({ type: 'increment', key, by: 1 }) as const)
  const transaction = awaitResult<TransactionOutcome>(cluster, (done) =>
    runTransaction(routerContext(router), { if: [], steps, otherwise: [] }, OPTIONS, done)
  )
  expect(transaction).toMatchObject({ ok: true, committed: true })
  for (const key of KEYS) {
    for (const consistency of ['strong', 'session'] as const) {
      const get = { kind: 'get', key, consistency } as const
      const outcome = awaitResult<CallOutcome>(cluster, (done) => router.call(get, OPTIONS, done))
      expect(outcome).toMatchObject({ ok: true, record: {} })
    }
  }
}

test('requests, commits and Redis messages are relayed', () => {
  const cluster = startHealthy(3, { replicas: 1, checksInvariants: true })
  cut(cluster)
  for (const number of [2, 3]) {
    expectServed(cluster, serverOf(cluster, number).localClient)
    expect(statusAt(cluster, number).health).toBe('degraded')
  }
  expect(serverOf(cluster, 1).forwarder.sent).toBeGreaterThan(0)
  const connections = cluster.nodes.map((node) => new Connection(cluster, node))
  const received = connections.map((connection) => connection.subscribe())
  expect(connections[1]?.run('publish news one')).toBe(3)
  expect(received).toEqual([['news one'], ['news one'], ['news one']])
  for (const key of 'abcdefgh')
    expect(connections.map((connection) => connection.run(`incr ${key}`))).toEqual([1, 2, 3])
})

test('calls that are in flight when the link breaks finish within the default timeout', () => {
  const cluster = startHealthy(3, { replicas: 1, knobs: { linkTimeoutMs: [60_000, 60_000] } })
  const router = serverOf(cluster, 2).localClient
  expectServed(cluster, router)
  cluster.network.partition(['node2'], ['node3'])
  const results: boolean[] = []
  for (const key of KEYS) {
    const operation = { type: 'increment', key, by: 1 } as const
    router.call({ kind: 'mutate', operation }, { timeoutMs: 5_000 }, ({ ok }) => results.push(ok))
  }
  cluster.run(5_000)
  expect(results).toEqual(KEYS.map(() => true))
})

test('a client that reaches only one of the two nodes is served', () => {
  const cluster = startHealthy(3, { replicas: 1 })
  cluster.network.setFirewall('client1', ['node1', 'node3'])
  cut(cluster)
  const client = cluster.clients[0] as SimulatedClient
  client.restart()
  cluster.run(1_000)
  expectServed(cluster, client.router)
})

test('the status names the link, and leaders move so that all replicas stay current', () => {
  const cluster = startHealthy(3)
  const heal = cut(cluster)
  cluster.run(5_000)
  for (const status of [clusterStatus(poll(cluster)), statusAt(cluster, 1), statusAt(cluster, 2)]) {
    expect(status.health).toBe('degraded')
    expect(status.nodes.map(({ state, unlinked }) => [state, unlinked])).toEqual([
      ['up', undefined],
      ['up', ['node3']],
      ['up', ['node2']]
    ])
    for (const group of [status.system, ...status.partitions])
      expect([group.leader, group.lagging]).toEqual(['node1', undefined])
  }
  expect(stoppable(cluster)).toEqual(['node2', 'node3'])
  heal()
  awaitHealthy(cluster, 5_000)
  expect(cluster.runTo(15_000, () => (statusAt(cluster, 1).nodes[2]?.leads ?? 0) > 0)).toBe(true)
})

test('a node joins and gets its share without a link to the leader of the system group', () => {
  const moves = { replaceAfterMs: 10_000 }
  const cluster = startCluster('join', 5, 1, { moves, partitions: 4, checksInvariants: false })
  cluster.network.partition([statusAt(cluster, 1).system.leader ?? ''], ['node5'])
  nodeOf(cluster, 5).boot()
  expect(cluster.runTo(3_000, () => serverOf(cluster, 5).membership.isMember)).toBe(true)
  expect(cluster.runTo(40_000, () => placementProblem(cluster) === undefined)).toBe(true)
  const { epoch } = statusAt(cluster, 1)
  cluster.run(12_000)
  expect(statusAt(cluster, 1).epoch).toBe(epoch)
  for (const number of [1, 2, 3, 4, 5]) expectServed(cluster, serverOf(cluster, number).localClient)
})

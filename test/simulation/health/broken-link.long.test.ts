import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { canStopResult } from '../../../src/cli/cluster/can-stop.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type { TransactionOutcome } from '../../../src/client/operations/transactions/transaction-steps.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import { Majorities } from '../../../src/core/placement/status/majorities.ts'
import { computePlan } from '../../../src/core/placement/status/preview.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { awaitResult, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'
import { clockDivergence } from '../harness/clock-tolerance.ts'
import { placementProblem } from '../invariants/placement.ts'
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

test('the status names the link, and all replicas stay current', () => {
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
      expect([group.state, group.lagging]).toEqual(['serving', undefined])
  }
  expect(stoppable(cluster)).toEqual(['node2', 'node3'])
  heal()
  awaitHealthy(cluster, 5_000)
})

test('two replicas without a link elect a leader beside a dead third one', () => {
  const cluster = startHealthy(5, { checksInvariants: true })
  const [dead, a = '', b = ''] =
    statusAt(cluster, 1).partitions[0]?.replicas.map(({ node }) => node) ?? []
  cluster.network.partition([a], [b])
  cluster.nodes.find(({ name }) => name === dead)?.kill()
  cluster.run(8_000)
  expectServed(cluster, (cluster.clients[0] as SimulatedClient).router)
})

test('the relay of two sole replicas is replaced when it dies, and the last may not stop', () => {
  const cluster = startHealthy(4, { replicas: 2, partitions: 1 })
  const { system, partitions } = statusAt(cluster, 1)
  const [a = '', b = ''] = partitions[0]?.replicas.map(({ node }) => node) ?? []
  cluster.network.partition([a], [b])
  cluster.run(6_000)
  const relay = cluster.nodes.find(({ name }) => name === a)?.server?.detector.relayFor(b)
  const others = cluster.nodes.filter(({ name }) => name !== a && name !== b)
  expect(system.replicas).toHaveLength(3)
  expect(stoppable(cluster)).toEqual(others.map(({ name }) => name))
  others.find(({ name }) => name === relay)?.kill()
  cluster.run(3_000)
  expectServed(cluster, (cluster.clients[0] as SimulatedClient).router)
  const last = others.filter(({ name }) => name !== relay).map(({ name }) => name)
  expect(new Majorities(poll(cluster)).groupsThatNeed(new Set(last))).toContain(1)
})

test('a single replica with large values moves across the link', () => {
  const cluster = startHealthy(3, { replicas: 1, checksInvariants: true })
  const { router } = cluster.clients[0] as SimulatedClient
  const call = (request: Parameters<RequestRouter['call']>[0]): void => {
    const outcome = awaitResult<CallOutcome>(cluster, (done) => router.call(request, OPTIONS, done))
    expect(outcome.ok).toBe(true)
  }
  const value = new Uint8Array(100_000)
  for (const key of KEYS) call({ kind: 'mutate', operation: { type: 'put', key, value } })
  expect(requestChange(cluster, { type: 'drain', node: 'node1' })).toBe('')
  cut(cluster)
  expect(statusAt(cluster, 3).nodes[1]?.replicas).toBeGreaterThan(0)
  expect(requestChange(cluster, { type: 'drain', node: 'node2' })).toBe('')
  expect(cluster.runTo(30_000, () => statusAt(cluster, 3).nodes[2]?.leads === 4)).toBe(true)
  expect(cluster.runTo(10_000, () => placementProblem(cluster) === undefined)).toBe(true)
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

test('a node that has a link to only one peer takes the median time of all', () => {
  const cluster = startHealthy(3)
  const node = nodeOf(cluster, 2)
  node.kill()
  // Of two times the earlier is the median, so a slow clock needs a third to correct it.
  node.clockRate = 0.98
  node.boot()
  cut(cluster)
  cluster.run(10_000)
  expect(clockDivergence(cluster)).toBeUndefined()
})

test('a node writes through a relay while its only linked replica is an empty learner', () => {
  const cluster = startHealthy(3, { replicas: 1, moves: { moveBytesPerSecond: 64 * 1024 } })
  const { router } = cluster.clients[0] as SimulatedClient
  const value = new Uint8Array(300_000)
  for (const key of KEYS) {
    const put = { kind: 'mutate', operation: { type: 'put', key, value } } as const
    awaitResult<CallOutcome>(cluster, (done) => router.call(put, OPTIONS, done))
  }
  cut(cluster)
  requestChange(cluster, { type: 'drain', node: 'node3' })
  cluster.run(2_000)
  const { localClient } = serverOf(cluster, 2)
  for (const key of KEYS) {
    const remove = { kind: 'mutate', operation: { type: 'delete', key } } as const
    expect(
      awaitResult<CallOutcome>(cluster, (done) => localClient.call(remove, OPTIONS, done))
    ).toMatchObject({ ok: true })
  }
  expect(placementProblem(cluster)).toBeDefined()
})

test('a node with one link gets no replicas, so the loss of its peer stops no partition', () => {
  const moves = { replaceAfterMs: 10_000 }
  const cluster = startCluster('one link', 5, 1, { moves, partitions: 4, checksInvariants: false })
  const replicas = (): number | undefined => statusAt(cluster, 2).nodes[4]?.replicas
  const cutAllButOne = () => cluster.network.partition(['node5'], ['node2', 'node3', 'node4'])
  const heal = cutAllButOne()
  nodeOf(cluster, 5).boot()
  expect(cluster.runTo(3_000, () => replicas() === 0)).toBe(true)
  expect(cluster.runTo(15_000, () => replicas() !== 0)).toBe(false)
  heal()
  expect(cluster.runTo(20_000, () => replicas() !== 0 && !placementProblem(cluster))).toBe(true)
  cutAllButOne()
  expect(cluster.runTo(30_000, () => replicas() === 0 && !placementProblem(cluster))).toBe(true)
  const { epoch } = statusAt(cluster, 2)
  cluster.run(3_000)
  expect(statusAt(cluster, 2).epoch).toBe(epoch)
  expect(stoppable(cluster)).toContain('node1')
  nodeOf(cluster, 1).kill()
  cluster.run(4_000)
  expectServed(cluster, serverOf(cluster, 2).localClient)
})

test('a node with one link stays current, and its peer may not stop', () => {
  const cluster = startHealthy(5, { partitions: 8 })
  cluster.network.partition(['node5'], ['node2', 'node3', 'node4'])
  cluster.run(8_000)
  for (const status of [clusterStatus(poll(cluster)), statusAt(cluster, 2), statusAt(cluster, 5)]) {
    expect(status.health).toBe('degraded')
    expect(status.nodes[4]).toMatchObject({ state: 'up', unlinked: ['node2', 'node3', 'node4'] })
    expect(status.partitions.flatMap(({ lagging }) => lagging ?? [])).toEqual([])
  }
  expect(stoppable(cluster)).toEqual(['node2', 'node3', 'node4', 'node5'])
  nodeOf(cluster, 2).kill()
  cluster.run(4_000)
  for (const number of [3, 5]) expectServed(cluster, serverOf(cluster, number).localClient)
})

test('the last relay of a broken link can neither stop, nor be drained or removed', () => {
  const cluster = startHealthy(5)
  // Only node1 reaches both node2 and node3, and every group keeps a majority without it.
  cluster.network.partition(['node2'], ['node4'])
  const heal = cluster.network.partition(['node3'], ['node2', 'node5'])
  cluster.run(8_000)
  const stop = canStopResult(poll(cluster), 'node1')
  expect(stop.json()).toMatchObject({ canStop: false, links: [['node2', 'node3']] })
  expect(stop.plain()).toContain('node2 and node3 have no link, and would have no relay')
  const refusal = 'node node1 is the last relay between node2 and node3'
  for (const type of ['drain', 'remove'] as const) {
    const change = { type, node: 'node1' }
    expect(requestChange(cluster, change)).toContain(refusal)
    const placement = { view: poll(cluster), waiting: [], isSettled: true }
    expect(computePlan(placement, [change])).toMatchObject({ code: 'too_few_nodes' })
  }
  heal()
  cluster.run(10_000)
  expect(requestChange(cluster, { type: 'drain', node: 'node1' })).toBe('')
})

test('a removal waits for a link that breaks after it has begun', () => {
  const cluster = startHealthy(3, { replicas: 1 })
  const stateOf = () => statusAt(cluster, 2).nodes.find(({ id }) => id === 'node1')?.state
  // Holds back the moves, until the broken link has been noticed.
  nodeOf(cluster, 1).store.delayMs = 5_000
  expect(requestChange(cluster, { type: 'remove', node: 'node1' })).toBe('')
  const heal = cluster.network.partition(['node2'], ['node3'])
  cluster.run(4_000)
  nodeOf(cluster, 1).store.delayMs = 0
  cluster.run(20_000)
  expect([stateOf(), [...serverOf(cluster, 1).nodeReplicas.logs()].length]).toEqual(['removing', 0])
  heal()
  expect(cluster.runTo(20_000, () => stateOf() === 'removed')).toBe(true)
})

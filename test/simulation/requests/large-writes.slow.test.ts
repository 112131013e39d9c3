import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { LARGE_WRITE_BYTES } from '../../../src/base/protocol/limits.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { REQUEST_BOUNDS } from '../../../src/core/server/requests/admission-control.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Sender, startSinglePartition } from '../harness/request-sender.ts'
import { serverOf } from '../logs/fixture.ts'

// Goal: large writes wait for a busy leader without being sent again, and keep no small write out.

const MB = 1_000_000

/** Starts puts without the `queues` option, as HTTP does. The returned list gets their results. */
function startPuts(
  router: RequestRouter | undefined,
  count: number,
  bytes: number,
  timeoutMs = 5_000
): string[] {
  const results: string[] = []
  for (let i = 0; i < count; i++) {
    const operation = { type: 'put', key: utf8(`k${i}`), value: new Uint8Array(bytes) } as const
    router?.call({ kind: 'mutate', operation }, { timeoutMs }, (outcome) => {
      results.push(outcome.ok ? 'ok' : outcome.failure.code)
    })
  }
  return results
}

/** The results of the puts that clients have sent, with their counts on each node. */
function receivedPuts({ nodes }: SimulatedCluster) {
  return nodes
    .flatMap((node) => [
      ...(serverOf(node).requestLog.stats.client.kinds.get('put')?.outcomes ?? [])
    ])
    .filter(([, count]) => count > 0)
}

test('writes beyond the byte limit wait at the leader, unless their timeout is short', () => {
  const { cluster, leader } = startSinglePartition('queued')
  const sender = new Sender(leader)
  for (let i = 0; i < 12; i++) sender.send('mutate', 4_000, MB)
  sender.send('mutate', 1_000, MB)
  expect([sender.waiting, sender.codes]).toEqual([4, { overloaded: 1 }])
  cluster.run(2_000)
  expect(sender.codes).toEqual({ '': 12, overloaded: 1 })
})

test('any number of waiting writes leaves room for small writes and a large PREPARE', () => {
  const { cluster, leader } = startSinglePartition('many')
  const sender = new Sender(leader)
  while (sender.answers.length === 0) sender.send('mutate', 4_000, LARGE_WRITE_BYTES)
  expect(sender.inFlight).toBeGreaterThan(REQUEST_BOUNDS.initial)
  sender.send('mutate', 4_000)
  sender.sendBatch(128, 1_000)
  sender.prepare(cluster.nodes.find((node) => node !== leader) as SimulatedNode, MB)
  expect(sender.codes).toEqual({ overloaded: 1 })
})

test('a write that the leader has no room for is repeated', () => {
  const limits = { admittedBytesMax: 50_000, queuedWriteBytesMax: 0 }
  const cluster = startCluster('repeated', 1, 0, { replicas: 1, partitions: 1, limits })
  cluster.run(200)
  const { localClient, requestLog } = serverOf(cluster.nodes[0] as SimulatedNode)
  const results = startPuts(localClient, 6, 20_000)
  cluster.run(5_000)
  expect(requestLog.shed).toBeGreaterThan(0)
  expect(results).toEqual(Array(6).fill('ok'))
})

test('a slow write is not copied to a follower', () => {
  const { cluster, leader } = startSinglePartition('slow')
  const router = cluster.clients[0]?.router
  startPuts(router, 1, 1)
  cluster.run(500)
  cluster.network.clog(leader.name, cluster.clients[0]?.name ?? '', 3_500)
  const results = startPuts(router, 1, 20_000)
  cluster.run(5_000)
  expect([results, receivedPuts(cluster)]).toEqual([['ok'], [['ok', 2]]])
})

test('a write to a silent leader reaches the next one', () => {
  const { cluster, leader, isolateLeader } = startSinglePartition('silent')
  const [client] = cluster.clients
  const follower = serverOf(cluster.nodes.find((node) => node !== leader) as SimulatedNode)
  const routers = [client?.router, follower.localClient]
  for (const router of routers) startPuts(router, 1, 1)
  cluster.run(500)
  isolateLeader()
  cluster.network.partition([leader.name], [client?.name ?? ''], 'both')
  const results = routers.map((router) => startPuts(router, 1, 20_000))
  cluster.run(5_000)
  expect(results).toEqual([['ok'], ['ok']])
})

test('a queued write fails over, although its leader has answered others since', () => {
  const limits = { unflushedBytesMax: 300_000, flushBytes: 50_000 }
  const { cluster, leader, isolateLeader } = startSinglePartition('late silence', limits)
  const [client] = cluster.clients
  leader.store.delayMs = 20_000
  startPuts(client?.router, 1, 200_000)
  cluster.run(500)
  const large = startPuts(client?.router, 1, 200_000, 8_000)
  cluster.run(1_100)
  const small = startPuts(client?.router, 1, 1)
  cluster.run(100)
  expect([small, large]).toEqual([['ok'], []])
  isolateLeader()
  cluster.network.partition([leader.name], [client?.name ?? ''], 'both')
  cluster.run(7_000)
  expect(large).toEqual(['ok'])
})

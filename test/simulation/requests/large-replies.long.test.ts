import { expect, test } from 'vitest'
import { STALL_MS_MAX } from '../../../src/base/platform/output-budget.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Consistency } from '../../../src/base/protocol/links/request.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: however many large replies are due, none is lost and the node holds a bounded amount.

const MIB = 1024 * 1024
const BUDGET_BYTES = 2 * MIB
const VALUE_BYTES = 100_000
/** More than the send queue of a link holds. */
const COUNT = 200

interface Fixture {
  readonly cluster: SimulatedCluster
  readonly client: SimulatedClient
  readonly leader: SimulatedNode
  readonly follower: SimulatedNode
}

function setUp(seed: string, replicas = 3): Fixture {
  const limits = { outputBytesMax: BUDGET_BYTES }
  const cluster = startCluster(seed, 3, 0, { partitions: 1, replicas, clients: 4, limits })
  const client = cluster.clients[0] as SimulatedClient
  cluster.run(5_000)
  for (const operation of [put('large', VALUE_BYTES), put('small', 1)])
    expect(
      awaitResult<CallOutcome>(cluster, (done) => client.call(operation, 5_000, done)).ok
    ).toBe(true)
  const leads = ({ server }: SimulatedNode): boolean =>
    server?.nodeReplicas.get(1)?.isLeader === true
  const leader = cluster.nodes.find(leads) as SimulatedNode
  return {
    cluster,
    client,
    leader,
    follower: cluster.nodes.find((it) => !leads(it)) as SimulatedNode
  }
}

function put(key: string, bytes: number): CallOperation {
  return {
    kind: 'mutate',
    operation: { type: 'put', key: utf8(key), value: new Uint8Array(bytes) }
  }
}

const get = (key: string, consistency: Consistency = 'strong'): CallOperation => {
  return { kind: 'get', key: utf8(key), consistency }
}

/** The returned list fills with the size of each value, or with the error code. */
function readMany(router: RequestRouter, operation = get('large'), timeoutMs = 60_000) {
  const results: (number | string | undefined)[] = []
  for (let i = 0; i < COUNT; i++) {
    router.call(operation, { timeoutMs }, (outcome) => {
      if (!outcome.ok) results.push(outcome.failure.code)
      else if (outcome.kind === 'get') results.push(outcome.record?.value.length)
      else if (outcome.kind === 'log-read') results.push(outcome.reads[0]?.record?.value.length)
    })
  }
  return results
}

function expectAllValues({ cluster }: Fixture, results: readonly unknown[]): void {
  let peakBytes = 0
  cluster.runTo(20_000, () => {
    for (const { server } of cluster.nodes)
      peakBytes = Math.max(peakBytes, server?.output.usedBytes ?? 0)
    return results.length === COUNT
  })
  expect(results).toEqual(Array(COUNT).fill(VALUE_BYTES))
  expect(peakBytes).toBeLessThanOrEqual(BUDGET_BYTES)
  expectNothingHeld(cluster)
}

function expectNothingHeld(cluster: SimulatedCluster): void {
  cluster.run(1_000)
  for (const { server } of cluster.nodes)
    expect([server?.output.usedBytes, server?.output.waitingConnections]).toEqual([0, 0])
}

test.each(['strong', 'session', 'eventual'] as const)(
  'a client gets all its %s reads',
  (consistency) => {
    const fixture = setUp(consistency)
    expectAllValues(fixture, readMany(fixture.client.router, get('large', consistency)))
  }
)

test.each([
  ['another node', 1],
  ['its own follower', 3]
])('a node gets all the replies of %s', (_, replicas) => {
  const fixture = setUp('between nodes', replicas)
  expectAllValues(fixture, readMany(fixture.follower.server?.localClient as RequestRouter))
})

test('a client gets all its snapshots', () => {
  const fixture = setUp('snapshots')
  const keys = ['large', 'small'].map(utf8)
  const read = { kind: 'log-read', group: 1, keys, scans: [], checks: [] } as const
  expectAllValues(fixture, readMany(fixture.client.router, read))
})

test('a client gets all the replies that a node relays', () => {
  const fixture = setUp('relayed')
  const { cluster, client, leader } = fixture
  cluster.network.setFirewall(client.name, [leader.name])
  cluster.network.reset(client.name, leader.name)
  expectAllValues(fixture, readMany(client.router))
  expect(cluster.nodes.some(({ server }) => (server?.forwarder.sent ?? 0) >= COUNT)).toBe(true)
})

test('on a slow link, writes and small reads overtake the large replies', () => {
  const fixture = setUp('overtaking')
  const { cluster, client, leader } = fixture
  cluster.network.slow(leader.name, client.name, 100)
  const results = readMany(client.router)
  cluster.run(200)
  for (const operation of [put('other', 1), get('small')])
    expect(awaitResult<CallOutcome>(cluster, (done) => client.call(operation, 300, done)).ok).toBe(
      true
    )
  expect(results.length).toBeLessThan(COUNT / 4)
  expectAllValues(fixture, results)
})

test('a read whose deadline passes while it waits is not repeated', () => {
  const { cluster, client, leader } = setUp('deadline')
  cluster.network.clog(leader.name, client.name, 900)
  const results = readMany(client.router, get('large'), 500)
  cluster.run(700)
  expect(results).toEqual(Array(COUNT).fill('timeout'))
  expect(leader.server?.output.waitingConnections).toBe(0)
  const { bytes } = cluster.network.sent
  expectNothingHeld(cluster)
  expect(cluster.network.sent.bytes - bytes).toBeLessThan(VALUE_BYTES)
})

test('clients that read nothing are disconnected when others need the budget', () => {
  const { cluster, leader } = setUp('stalled')
  for (const { router, process } of cluster.clients) {
    expect(
      awaitResult<CallOutcome>(cluster, (done) =>
        router.call(get('small'), { timeoutMs: 5_000 }, done)
      ).ok
    ).toBe(true)
    readMany(router)
    process.pause(10 * STALL_MS_MAX)
  }
  cluster.run(STALL_MS_MAX - 1_000)
  expect(leader.server?.output.closed.libp2p).toBe(0)
  expect(leader.server?.output.usedBytes).toBeLessThanOrEqual(BUDGET_BYTES)
  cluster.run(2_000)
  expect(leader.server?.output.closed.libp2p).toBeGreaterThan(0)
})

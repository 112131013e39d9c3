import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { LockResult } from '../../../src/base/protocol/commands/lock.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import { changeCluster } from '../../../src/client/operations/cluster/cluster-admin.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type { TransactionOutcome } from '../../../src/client/operations/transactions/transaction-steps.ts'
import { openWatch, type WatchItem } from '../../../src/client/operations/watches/open-watch.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'

// Goal: every operation works for a client that can reach only one node.

const PARTITIONS = 8
const KEYS = Array.from({ length: 24 }, (_, i) => utf8(`key${i}`))
const nameOf = (key: Uint8Array): string => utf8Text(key) ?? ''
const TIMEOUT_MS = 4_000

interface Fixture {
  readonly cluster: SimulatedCluster
  readonly client: SimulatedClient
  readonly others: readonly string[]
}

/** Five nodes with three replicas per partition. The client reaches only the first node. */
function setUp(seed: string): Fixture {
  const options = { nodes: 5, replicas: 3, partitions: PARTITIONS, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator(seed), options)
  const client = cluster.clients[0] as SimulatedClient
  const others = cluster.nodes.slice(1).map(({ name }) => name)
  cluster.network.setFirewall(client.name, others)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(3_000)
  return { cluster, client, others }
}

function call({ cluster, client }: Fixture, operation: CallOperation): CallOutcome & { ok: true } {
  let outcome: CallOutcome | undefined
  client.call(operation, TIMEOUT_MS, (result) => {
    outcome = result
  })
  cluster.runTo(2 * TIMEOUT_MS, () => outcome !== undefined)
  if (outcome?.ok !== true) throw new Error(`the call failed: ${JSON.stringify(outcome)}`)
  return outcome
}

const put = (key: Uint8Array, value: string): CallOperation => {
  return { kind: 'mutate', operation: { type: 'put', key, value: utf8(value) } }
}

test('forwards reads, writes, scans and position queries', () => {
  const fixture = setUp('keys')
  for (const [i, key] of KEYS.entries()) call(fixture, put(key, `${i}`))
  for (const consistency of ['strong', 'session', 'eventual'] as const) {
    for (const [i, key] of KEYS.entries()) {
      const read = call(fixture, { kind: 'get', key, consistency })
      expect(read.kind === 'get' && read.record && utf8Text(read.record.value)).toBe(`${i}`)
    }
  }
  let found = 0
  for (let partition = 0; partition < PARTITIONS; partition++) {
    const group = groupOfPartition(partition)
    const size = { entriesMax: 100, bytesMax: 10_000 }
    const scan = { ...spanOfPrefix(utf8('key')), reverse: false, keysOnly: true, ...size }
    for (const consistency of ['strong', 'session', 'eventual'] as const) {
      const page = call(fixture, { kind: 'scan', group, scan, consistency })
      if (page.kind === 'scan') found += page.page.entries.length
    }
    expect(call(fixture, { kind: 'position', group }).kind).toBe('position')
  }
  expect(found).toBe(3 * KEYS.length)
})

test('forwards transactions and outcome queries', () => {
  const fixture = setUp('transactions')
  const { cluster, client } = fixture
  const steps = KEYS.slice(0, 6).map((key) => ({ type: 'increment', key, by: 1 }) as const)
  const request = { if: [], steps, otherwise: [] }
  for (let i = 1; i <= 3; i++) {
    let outcome: TransactionOutcome | undefined
    runTransaction(routerContext(client.router), request, { timeoutMs: TIMEOUT_MS }, (result) => {
      outcome = result
    })
    expect(cluster.runTo(TIMEOUT_MS, () => outcome !== undefined)).toBe(true)
    if (outcome?.ok !== true || outcome.id === undefined) throw new Error(JSON.stringify(outcome))
    expect(outcome.results).toHaveLength(steps.length)
    expect(call(fixture, { kind: 'outcome', of: outcome.id })).toMatchObject({ kind: 'outcome' })
  }
  const read = call(fixture, { kind: 'get', key: KEYS[0] as Uint8Array, consistency: 'strong' })
  expect(read.kind === 'get' && read.record && utf8Text(read.record.value)).toBe('3')
})

test('a waiter gets a lock as soon as it is free', () => {
  const { cluster, client } = setUp('locks')
  const { router } = client
  const { locks } = routerContext(router)
  const grants = new Map<string, number>()
  const lockOptions = { isInternal: false, shared: false, ttlMs: 1_000, waitMs: 10_000 }
  for (const key of KEYS.slice(0, 8)) {
    for (const owner of ['first', 'second']) {
      const options = { timeoutMs: TIMEOUT_MS }
      locks.acquire({ ...lockOptions, key, owner }, options, (outcome) => {
        if (!outcome.ok) throw new Error(outcome.failure.message)
        grants.set(`${nameOf(key)} ${owner}`, cluster.sim.now)
      })
    }
  }
  // The first holders do not renew, so the waiters get the locks after the TTL.
  expect(cluster.runTo(6_000, () => grants.size === 16)).toBe(true)
})

test('a watch shows the changes of all partitions at once', () => {
  const fixture = setUp('watch')
  const { cluster, client } = fixture
  const shown: string[] = []
  const groupsOf = (partitions: number): number[] =>
    Array.from({ length: partitions }, (_, i) => groupOfPartition(i))
  const request = { span: spanOfPrefix(utf8('key')), groupsOf, timeoutMs: TIMEOUT_MS }
  const watcher = openWatch(client.router, request, () => {
    for (let item: WatchItem | undefined; ;) {
      item = watcher.take()
      if (item === undefined) break
      if (item.type === 'change') shown.push(nameOf(item.change.key))
    }
  })
  watcher.start()
  cluster.run(TIMEOUT_MS)
  expect(watcher.failure).toBeUndefined()
  for (const key of KEYS) {
    call(fixture, put(key, 'changed'))
    const { length } = shown
    expect(cluster.runTo(500, () => shown.length > length - 1 && shown.includes(nameOf(key)))).toBe(
      true
    )
  }
  expect(new Set(shown).size).toBe(KEYS.length)
  expect(shown).toHaveLength(KEYS.length)
  watcher.close()
})

test('forwards cluster status requests and cluster changes', () => {
  const { cluster, client } = setUp('steer')
  const outcomes: unknown[] = []
  const options = { timeoutMs: TIMEOUT_MS }
  const done = (outcome: unknown): void => void outcomes.push(outcome)
  client.router.call({ kind: 'prospect' }, options, done)
  changeCluster(client.router, { type: 'set', settings: { movesMax: 3 } }, options, done)
  expect(cluster.runTo(TIMEOUT_MS, () => outcomes.length === 2)).toBe(true)
  expect(outcomes).toMatchObject([{ ok: true }, { ok: true }])
})

test('a cancelled call is dropped by both nodes', () => {
  const fixture = setUp('given up')
  const { cluster, client } = fixture
  const shape = { shared: false, isInternal: false, wait: true, ttlMs: 60_000 }
  const cancels = KEYS.map((key) => {
    const lock = (owner: string): LockResult => {
      const outcome = call(fixture, {
        kind: 'mutate-lock',
        operation: { type: 'acquire', key, ...shape, owner }
      })
      if (outcome.kind !== 'mutate-lock') throw new Error(outcome.kind)
      return outcome.result
    }
    lock('first')
    const queued = lock('second')
    if (queued.type !== 'waiting') throw new Error(queued.type)
    const awaitGrant = {
      kind: 'await-grant',
      isInternal: false,
      key,
      number: queued.ticket
    } as const
    return client.router.call(awaitGrant, { timeoutMs: 60_000 }, () => {})
  })
  cluster.run(500)
  const [first, ...others] = cluster.nodes
  const waiting = (): number =>
    others.reduce((sum, { server }) => sum + (server?.requestHandler.inFlight ?? 0), 0)
  expect(first?.server?.forwarder.size).toBeGreaterThan(5)
  expect(waiting()).toBe(first?.server?.forwarder.size)
  for (const cancel of cancels) cancel()
  cluster.run(50)
  expect(first?.server?.forwarder.size).toBe(0)
  expect(waiting()).toBe(0)
})

test('forwarding stops when a direct link becomes possible', () => {
  const fixture = setUp('opened')
  const { cluster, client } = fixture
  for (const key of KEYS) call(fixture, put(key, '1'))
  cluster.network.setFirewall(client.name, [])
  for (let second = 0; second < 14; second++) {
    for (const key of KEYS) call(fixture, put(key, '2'))
    cluster.run(1_000)
  }
  const relayed = cluster.nodes[0]?.server?.forwarder.sent
  expect(relayed).toBeGreaterThan(0)
  for (const key of KEYS) call(fixture, put(key, '3'))
  expect(cluster.nodes[0]?.server?.forwarder.sent).toBe(relayed)
})

test('node-only operations are also rejected when forwarded', () => {
  const { cluster, client } = setUp('refused')
  const outcomes: CallOutcome[] = []
  for (const key of KEYS) {
    const operation = {
      type: 'expire',
      entries: [{ isInternal: false, key, number: 1, renewals: 0 }]
    } as const
    client.call({ kind: 'mutate', operation }, 5_000, (result) => outcomes.push(result))
  }
  cluster.runTo(6_000, () => outcomes.length === KEYS.length)
  const answers = outcomes.map((outcome) => (outcome.ok ? 'ok' : outcome.failure.message))
  expect(new Set(answers)).toEqual(new Set(['only nodes may send this command']))
})

test('a client looks for another relay when its only one is cut off', () => {
  const options = { nodes: 5, replicas: 3, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('cut-off relay'), options)
  const client = cluster.clients[0] as SimulatedClient
  const names = cluster.nodes.map(({ name }) => name)
  cluster.network.setFirewall(client.name, names)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  // The client has no reason to dial a node without a replica.
  const [first = '', second = ''] = cluster.nodes
    .filter(({ server }) => server?.nodeReplicas.get(groupOfPartition(0)) === undefined)
    .map(({ name }) => name)
  const except = (...open: string[]): string[] => names.filter((name) => !open.includes(name))
  cluster.network.setFirewall(client.name, except(first))
  cluster.run(12_000)
  const fixture = { cluster, client, others: [] }
  call(fixture, put(utf8('key'), 'before'))
  cluster.network.partition([first], except(first))
  for (const other of except(first)) cluster.network.reset(first, other)
  cluster.network.setFirewall(client.name, except(first, second))
  cluster.run(12_000)
  call(fixture, put(utf8('key'), 'after'))
})

test('a client soon dials again while the only replica that it reaches is cut off', () => {
  const options = { nodes: 3, replicas: 3, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('cut-off replica'), options)
  const client = cluster.clients[0] as SimulatedClient
  const others = ['node2', 'node3']
  cluster.network.setFirewall(client.name, others)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const fixture = { cluster, client, others }
  call(fixture, put(utf8('key'), 'before'))
  cluster.network.partition(['node1'], others)
  for (const other of others) cluster.network.reset('node1', other)
  // The client's pause between dials would reach its maximum.
  client.call({ kind: 'get', key: utf8('key'), consistency: 'strong' }, 21_000, () => {})
  cluster.run(21_000)
  cluster.network.setFirewall(client.name, ['node3'])
  // The dials that the firewall has dropped time out.
  cluster.run(cluster.network.knobs.dialTimeoutMs)
  const calledAt = cluster.sim.now
  call(fixture, { kind: 'get', key: utf8('key'), consistency: 'strong' })
  expect(cluster.sim.now - calledAt).toBeLessThan(1_000)
})

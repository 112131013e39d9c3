import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { DiskLevel } from '../../../src/base/protocol/limits.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { setFreeBytes, usedBy } from '../faults/disk-space.ts'

// Goal: a full disk affects only writes. Nodes keep running, reading and voting, and shrink their
// logs. Writes are rejected at once if a majority lacks space, and resume without a restart.

const KIB = 1_024
const LIMITS = {
  segmentBytes: 4 * KIB,
  logBytesMax: 64 * KIB,
  flushMs: 100,
  logEntriesKept: 1_000,
  diskReserveBytes: 64 * KIB,
  diskLowBytes: 128 * KIB,
  diskFullBytes: 32 * KIB
}
const AMPLE_BYTES = 1_024 * KIB

function startCluster(seed: string, nodes = 3, logs = 4): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes,
    partitions: 4,
    logs,
    replicas: 3,
    clients: 1,
    limits: LIMITS
  })
  for (const node of cluster.nodes) setFreeBytes(node, AMPLE_BYTES)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const whole = (): boolean =>
    cluster.nodes.every(
      ({ server }) => server?.diskMonitor.reserve.reservedBytes === LIMITS.diskReserveBytes
    )
  expect(cluster.runTo(10_000, whole)).toBe(true)
  return cluster
}

const levelOf = ({ server }: SimulatedNode): DiskLevel | undefined => server?.diskMonitor.level
const leaderCount = ({ server }: SimulatedNode): number =>
  [...(server?.nodeReplicas.replicas() ?? [])].filter(({ isLeader }) => isLeader).length

type RequestKind = 'put' | 'delete' | 'get'

/** Sends a request and returns its outcome and latency. */
function request(cluster: SimulatedCluster, kind: RequestKind, key: string): [string, number] {
  const client = cluster.clients[0] as SimulatedClient
  let result: string | undefined
  const done = (outcome: CallOutcome): void => {
    result = outcome.ok ? 'ok' : `${outcome.failure.code} ${outcome.failure.outcome}`
  }
  const at = utf8(key)
  if (kind === 'get') client.call({ kind: 'get', key: at, consistency: 'strong' }, 4_000, done)
  else {
    const value = utf8('x'.repeat(500))
    const operation =
      kind === 'put' ? ({ type: 'put', key: at, value } as const) : { type: kind, key: at }
    client.call({ kind: 'mutate', operation }, 4_000, done)
  }
  const began = cluster.sim.now
  expect(cluster.runTo(6_000, () => result !== undefined)).toBe(true)
  return [result ?? '', cluster.sim.now - began]
}

const KEYS = Array.from({ length: 12 }, (_, i) => `key${i}`)
const answers = (cluster: SimulatedCluster, kind: RequestKind): Set<string> =>
  new Set(KEYS.map((key) => request(cluster, kind, key)[0]))

test('a node gives up leadership while its disk is low', () => {
  const cluster = startCluster('one low')
  const [node, ...others] = cluster.nodes as [SimulatedNode, ...SimulatedNode[]]
  expect(cluster.runTo(10_000, () => leaderCount(node) > 0)).toBe(true)
  const { process } = node
  setFreeBytes(node, 100 * KIB)
  expect(cluster.runTo(2_000, () => leaderCount(node) === 0)).toBe(true)
  expect(levelOf(node)).toBe('low')
  // The node serves reads and deletes, and forwards writes.
  expect(node.server?.notReadyReasons).toEqual([])
  expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  expect(answers(cluster, 'get')).toEqual(new Set(['ok']))
  const seenBy = (other: SimulatedNode) => other.server?.view()?.low
  for (const other of others) expect(seenBy(other)).toEqual([node.name])
  cluster.run(3_000)
  expect(leaderCount(node)).toBe(0)
  setFreeBytes(node, AMPLE_BYTES)
  expect(cluster.runTo(10_000, () => leaderCount(node) > 0)).toBe(true)
  expect(node.process).toBe(process)
  expect(others.map(seenBy)).toEqual([[], []])
})

test('with all disks low, puts are rejected at once; deletes and reads work', () => {
  const cluster = startCluster('all low')
  expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  const processes = cluster.nodes.map(({ process }) => process)
  for (const node of cluster.nodes) setFreeBytes(node, 100 * KIB)
  expect(cluster.runTo(3_000, () => cluster.nodes.every((node) => levelOf(node) === 'low'))).toBe(
    true
  )
  // Wait until the nodes have exchanged their disk levels.
  cluster.run(1_500)
  for (const key of KEYS) {
    const [result, tookMs] = request(cluster, 'put', key)
    expect(result).toBe('unavailable not_applied')
    expect(tookMs).toBeLessThan(200)
  }
  expect(answers(cluster, 'get')).toEqual(new Set(['ok']))
  expect(answers(cluster, 'delete')).toEqual(new Set(['ok']))
  for (const node of cluster.nodes) setFreeBytes(node, AMPLE_BYTES)
  expect(cluster.runTo(5_000, () => cluster.isHealthy)).toBe(true)
  // Wait until the nodes have exchanged their disk levels.
  cluster.run(1_500)
  expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  expect(cluster.nodes.map(({ process }) => process)).toEqual(processes)
})

test('nodes keep running, electing and reading when all disks fill at once', () => {
  const cluster = startCluster('filled')
  expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  const client = cluster.clients[0] as SimulatedClient
  // These writes are in flight when the disks fill.
  for (const key of KEYS) {
    const operation = { type: 'put', key: utf8(key), value: utf8('y'.repeat(900)) } as const
    client.call({ kind: 'mutate', operation }, 4_000, () => {})
  }
  cluster.run(1)
  for (const node of cluster.nodes) setFreeBytes(node, 0)
  cluster.run(2_000)
  expect(cluster.nodes.map(levelOf)).toEqual(['full', 'full', 'full'])
  for (const { server } of cluster.nodes) {
    expect(server?.diskMonitor.reserve.reservedBytes).toBeLessThan(LIMITS.diskReserveBytes)
  }
  expect(answers(cluster, 'put')).toEqual(new Set(['unavailable not_applied']))
  expect(answers(cluster, 'delete')).toEqual(new Set(['unavailable not_applied']))
  const [first, ...others] = cluster.nodes as [SimulatedNode, ...SimulatedNode[]]
  const processes = others.map(({ process }) => process)
  first.kill(false)
  const isLed = (group: number): boolean =>
    others.some(({ server }) => server?.nodeReplicas.get(group)?.raft.committedInTerm)
  expect(cluster.runTo(10_000, () => [0, 1, 2, 3, 4].every(isLed))).toBe(true)
  expect(answers(cluster, 'get')).toEqual(new Set(['ok']))
  // A node also starts on a full disk.
  first.boot()
  cluster.run(30_000)
  expect(answers(cluster, 'get')).toEqual(new Set(['ok']))
  for (const node of cluster.nodes) setFreeBytes(node, AMPLE_BYTES)
  expect(cluster.runTo(5_000, () => cluster.isHealthy)).toBe(true)
  expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  expect(others.map(({ process }) => process)).toEqual(processes)
  const { diskReserveBytes } = LIMITS
  const isWhole = (): boolean =>
    cluster.nodes.every(
      ({ server }) => server?.diskMonitor.reserve.reservedBytes === diskReserveBytes
    )
  expect(cluster.runTo(10_000, isWhole)).toBe(true)
})

test('a follower on a full disk stops appending and catches up later', () => {
  const cluster = startCluster('full follower')
  const [node] = cluster.nodes as [SimulatedNode]
  const { process } = node
  setFreeBytes(node, 10 * KIB)
  expect(cluster.runTo(3_000, () => levelOf(node) === 'full' && leaderCount(node) === 0)).toBe(true)
  const before = usedBy(node.disk)
  for (let i = 0; i < 30; i++) expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  expect(usedBy(node.disk)).toBeLessThan(before + 4 * KIB)
  expect(cluster.divergence).toBeDefined()
  setFreeBytes(node, AMPLE_BYTES)
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  expect(cluster.runTo(20_000, () => cluster.divergence === undefined)).toBe(true)
  expect(node.process).toBe(process)
})

test('a node with a low disk drops the entries kept for lagging followers', () => {
  const cluster = startCluster('trimmed')
  for (let i = 0; i < 12; i++) expect(answers(cluster, 'put')).toEqual(new Set(['ok']))
  const logs = (): number[] =>
    cluster.nodes.map(({ server }) => server?.services.log.bytes ?? Number.NaN)
  expect(Math.min(...logs())).toBeGreaterThan(30 * KIB)
  for (const node of cluster.nodes) setFreeBytes(node, 80 * KIB)
  expect(cluster.runTo(3_000, () => Math.max(...logs()) < 3 * LIMITS.segmentBytes)).toBe(true)
})

/** Each gives the leader an entry that the time updates of later reads would have to wait for. */
const PENDING: Readonly<Record<string, (cluster: SimulatedCluster) => void>> = {
  nothing: () => {},
  'a write': (cluster) => {
    // The followers find their disks full before the leader hears of it.
    for (const { server } of cluster.nodes) server?.diskMonitor.tick()
    request(cluster, 'put', 'k100')
  },
  'a split': (cluster) => {
    cluster.run(1_500)
    const change = { type: 'set', settings: { logs: 4 } } as const
    const operation = { type: 'change-cluster', change } as const
    cluster.clients[0]?.call({ kind: 'mutate', group: SYSTEM_GROUP, operation }, 2_000, () => {})
  }
}

test.each(Object.keys(PENDING))('expired keys are read with full followers, after %s', (name) => {
  const cluster = startCluster('expired', 3, 1)
  const client = cluster.clients[0] as SimulatedClient
  const keys = Array.from({ length: 12 }, (_, i) => utf8(`k${i}`))
  for (const key of keys)
    client.call(
      { kind: 'mutate', operation: { type: 'put', key, value: key, ttlMs: 4_000 } },
      1_000,
      () => {}
    )
  cluster.run(500)
  for (const node of cluster.nodes)
    if (!node.server?.nodeReplicas.get(1)?.isLeader) setFreeBytes(node, 20 * KIB)
  PENDING[name]?.(cluster)
  cluster.run(4_000)
  const outcomes: boolean[] = []
  for (const key of keys)
    client.call({ kind: 'get', key, consistency: 'strong' }, 2_000, ({ ok }) => outcomes.push(ok))
  cluster.run(3_000)
  expect(outcomes).toEqual(keys.map(() => true))
})

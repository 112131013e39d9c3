import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { equalBytes, utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { CLUSTER_MAP_KEY, dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { groupOfStateKey, subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import {
  awaitResult,
  fill,
  missingKeys,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { Connection } from '../redis/connection.ts'

// Goal: a node rebuilds a damaged replica from the others, and no caller notices.
// Method: damage one row, and meet it in each way in which a node reads rows.

const GROUP = 1
const KEY = utf8('k0')
const KEYS = 4
/** The system group and the partition begin with three replicas each. */
const LAST_INITIAL_ID = 6

function start(seed: string, nodes = 3, more: Partial<ClusterOptions> = {}): SimulatedCluster {
  const cluster = startCluster(seed, nodes, 0, { partitions: 1, ...more })
  fill(cluster, KEYS)
  return cluster
}

function bootStopped({ nodes }: SimulatedCluster): void {
  for (const node of nodes) if (node.server === undefined) node.boot()
}

/** Moves all rows from the caches and write-ahead logs into tables. */
function restartAll(cluster: SimulatedCluster): void {
  cluster.run(1_500)
  for (const node of cluster.nodes) node.kill(false)
  bootStopped(cluster)
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

const replicaOn = (node: SimulatedNode, group = GROUP) => node.server?.nodeReplicas.get(group)
const leaderOf = ({ nodes }: SimulatedCluster): SimulatedNode =>
  nodes.find((node) => replicaOn(node)?.isLeader) as SimulatedNode
const followersOf = (cluster: SimulatedCluster): SimulatedNode[] =>
  cluster.nodes.filter((node) => node !== leaderOf(cluster))
const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 15_000, done))
const put = (key: Uint8Array, value: string): CallOperation => ({
  kind: 'mutate',
  operation: { type: 'put', key, value: utf8(value) }
})

function flipBit(node: SimulatedNode, row = dataKey(KEY)): void {
  const isRow = (key: Uint8Array): boolean => key[0] === 1 && equalBytes(subKeyOf(key), row)
  node.markDiskLost('rot')
  expect(node.store.damageTable(seededRandom('rot'), ['value'], isRow)).toBe(true)
}

function markBeyondRowRepair(node: SimulatedNode): void {
  node.markDiskLost('rot')
  node.server?.services.damaged.mark(GROUP, 'planted')
}

/** Expects that each node gets rows or a snapshot without a restart, and that all data is right. */
function expectRebuilt(cluster: SimulatedCluster, nodes: SimulatedNode[], group = GROUP): void {
  const servers = nodes.map(({ server }) => server)
  const isRebuilt = (node: SimulatedNode): boolean => {
    const replica = replicaOn(node, group)
    const members = replica?.raft.configuration.members ?? []
    const isVoter = members.some((one) => one.voter && one.replica === replica?.id)
    const { incoming, repairs } = node.server?.services ?? {}
    const hasCopied = (incoming?.counts.received ?? 0) + (repairs?.counts.rows ?? 0) > 0
    return isVoter && replica?.tryRead() !== undefined && hasCopied
  }
  expect(cluster.runTo(40_000, () => nodes.every(isRebuilt))).toBe(true)
  expect(nodes.every(({ server }, i) => server === servers[i])).toBe(true)
  expect(missingKeys(cluster, KEYS)).toEqual([])
  const digests = (): Set<unknown> =>
    new Set(cluster.nodes.map((node) => replicaOn(node, group)?.state.digest()))
  expect(cluster.runTo(5_000, () => digests().size === 1)).toBe(true)
  for (const { server } of nodes) {
    expect(server?.membership.identity.damaged).toEqual([])
    expect(server?.requestHandler.inFlight).toBe(0)
  }
}

/** For a node that has restarted, and may have received its snapshot before that. */
function expectIntact(cluster: SimulatedCluster, node: SimulatedNode): void {
  const isEqual = (): boolean =>
    replicaOn(node)?.tryRead() !== undefined &&
    cluster.nodes.every(
      (other) => replicaOn(other)?.state.digest() === replicaOn(node)?.state.digest()
    )
  expect(cluster.runTo(20_000, isEqual)).toBe(true)
  expect(node.server?.membership.identity.damaged).toEqual([])
  expect(missingKeys(cluster, KEYS)).toEqual([])
}

const SCAN = {
  start: utf8('k'),
  end: utf8('l'),
  reverse: false,
  keysOnly: false,
  entriesMax: 100,
  bytesMax: 100_000
}

test.each<[string, CallOperation]>([
  ['a strong read', { kind: 'get', key: KEY, consistency: 'strong' }],
  ['a write', put(KEY, 'v0')],
  ['a scan', { kind: 'scan', group: GROUP, scan: SCAN, consistency: 'strong' }],
  [
    'a scan in a batch',
    { kind: 'scan', group: GROUP, scan: SCAN, consistency: 'strong', batch: {} }
  ]
])('%s succeeds although it meets a damaged row at the leader', (name, operation) => {
  const cluster = start(name)
  restartAll(cluster)
  const leader = leaderOf(cluster)
  flipBit(leader)
  const startedAt = cluster.sim.now
  expect(call(cluster, operation)).toMatchObject({ ok: true })
  expect(cluster.sim.now - startedAt).toBeLessThan(5_000)
  expectRebuilt(cluster, [leader])
})

test.each<[string, CallOperation]>([
  ['a strong read', { kind: 'get', key: utf8('k0 large'), consistency: 'strong' }],
  ['a scan', { kind: 'scan', group: GROUP, scan: SCAN, consistency: 'strong' }]
])('%s succeeds although it meets a damaged value file at the leader', (name, operation) => {
  const cluster = start(`value file, ${name}`)
  expect(call(cluster, put(utf8('k0 large'), 'x'.repeat(20_000)))).toMatchObject({ ok: true })
  cluster.run(1_500)
  const leader = leaderOf(cluster)
  const [file = ''] = leader.disk.list().filter(isValueFile)
  leader.markDiskLost('rot')
  for (const bit of [80_000, 80_001]) leader.disk.flipBit(file, bit)
  const keys = call(cluster, {
    kind: 'scan',
    group: GROUP,
    scan: { ...SCAN, keysOnly: true },
    consistency: 'strong'
  })
  expect(keys).toMatchObject({ page: { entries: { length: KEYS + 1 } } })
  expect(replicaOn(leader)?.damage).toBeUndefined()
  expect(call(cluster, operation)).toMatchObject({ ok: true })
  expectRebuilt(cluster, [leader])
  expect(leader.server?.nodeReplicas.get(SYSTEM_GROUP)?.damage).toBeUndefined()
})

test('a follower that meets a damaged row in a write is rebuilt', () => {
  const cluster = start('follower')
  restartAll(cluster)
  const [follower] = followersOf(cluster) as [SimulatedNode]
  flipBit(follower)
  expect(call(cluster, put(KEY, 'v0'))).toMatchObject({ ok: true })
  expectRebuilt(cluster, [follower])
})

test('an eventual read that meets a damaged row is answered by another replica', () => {
  const cluster = start('eventual')
  restartAll(cluster)
  const [follower] = followersOf(cluster) as [SimulatedNode]
  flipBit(follower)
  const read = { kind: 'get', key: KEY, consistency: 'eventual' } as const
  const outcome = awaitResult(cluster, (done) =>
    follower.server?.call(read, { timeoutMs: 5_000 }, done)
  )
  expect(outcome).toMatchObject({ ok: true, record: { value: utf8('v0') } })
  expectRebuilt(cluster, [follower])
})

test.each([
  ['get n', '1'],
  ['incr n', 2]
])('the Redis command %s succeeds although it meets a damaged row', (command, reply) => {
  const cluster = start(command)
  expect(new Connection(cluster).run('set n 1')).toBe('OK')
  restartAll(cluster)
  const leader = leaderOf(cluster)
  flipBit(leader, dataKey(utf8('{redis:0}n')))
  expect(new Connection(cluster, leader).run(command)).toBe(reply)
  expectRebuilt(cluster, [leader])
})

/** Deletes a key, stops `node`, and puts the key's old row back into its store. */
function bringBackDeletedKey(cluster: SimulatedCluster, node: SimulatedNode): void {
  const key = utf8('deleted')
  call(cluster, put(key, 'old'))
  cluster.run(1_500)
  const old = [...node.store.image()].filter(([text]) => text.endsWith('kdeleted'))
  expect(old).toHaveLength(1)
  call(cluster, { kind: 'mutate', operation: { type: 'delete', key } })
  cluster.run(1_500)
  node.kill(false)
  node.store.restore(new Map([...node.store.image(), ...old]))
  node.markDiskLost('a deleted key is back')
}

test('a node that starts with a damaged replica serves the rest and rebuilds it', () => {
  const cluster = start('at the start')
  const node = leaderOf(cluster)
  bringBackDeletedKey(cluster, node)
  node.boot()
  expect(cluster.runTo(5_000, () => replicaOn(node)?.damage !== undefined)).toBe(true)
  expect(replicaOn(node)?.damage).toMatch(/partition 0 is damaged \(found 5 keys/)
  expect(cluster.runTo(5_000, () => node.server?.notReadyReasons.length === 0)).toBe(true)
  expectRebuilt(cluster, [node])
})

test.each([300, 1_200, 2_100, 3_000])('a power cut after %i ms does not end a rebuild', (ms) => {
  const cluster = start(`power cut ${ms}`)
  const node = leaderOf(cluster)
  bringBackDeletedKey(cluster, node)
  node.boot()
  cluster.run(ms)
  node.kill()
  node.boot()
  expectIntact(cluster, node)
})

test('a damaged replica of the system group is rebuilt', () => {
  const cluster = start('system')
  restartAll(cluster)
  const [node] = cluster.nodes as [SimulatedNode]
  node.kill(false)
  const image = [...node.store.image()].filter(([text]) => {
    const key = Uint8Array.from(text, (character) => character.charCodeAt(0))
    return groupOfStateKey(key) !== SYSTEM_GROUP || !equalBytes(subKeyOf(key), CLUSTER_MAP_KEY)
  })
  node.store.restore(new Map(image))
  node.markDiskLost('a row is missing')
  node.boot()
  expectRebuilt(cluster, [node], SYSTEM_GROUP)
})

test('a leader finds a missing row in its snapshot before it completes the transfer', () => {
  const cluster = start('source', 3, { limits: { logEntriesKept: 1 } })
  const leader = leaderOf(cluster)
  const [behind] = followersOf(cluster) as [SimulatedNode]
  behind.kill(false)
  for (let i = 0; i < 5; i++) call(cluster, put(utf8('other'), `${i}`))
  cluster.run(3_000)
  const [text = ''] = [...leader.store.image().keys()].filter((one) => one.endsWith('kk0'))
  const key = Uint8Array.from(text, (character) => character.charCodeAt(0))
  leader.markDiskLost('a row is missing')
  awaitResult(cluster, (done) => leader.store.write([{ key, value: undefined }], () => done(true)))
  behind.boot()
  expectRebuilt(cluster, [leader])
  expect(behind.server?.services.incoming.counts.received).toBe(1)
})

test.each([1, 3])(
  'a move to a damaged learner ends with an intact voter (%i replicas)',
  (replicas) => {
    const cluster = startCluster('learner', replicas + 1, 1, { partitions: 1, replicas })
    fill(cluster, KEYS)
    const [drained, spare] = [leaderOf(cluster), cluster.nodes[replicas] as SimulatedNode]
    spare.boot()
    const nodeCount = () => drained.server?.membership.map?.nodes.length
    expect(cluster.runTo(20_000, () => nodeCount() === replicas + 1)).toBe(true)
    expect(requestChange(cluster, { type: 'drain', node: drained.name })).toBe('')
    expect(cluster.runTo(20_000, () => replicaOn(spare) !== undefined)).toBe(true)
    const damaged = replicaOn(spare)
    expect(damaged && damaged.tryRead() !== undefined).toBe(false)
    spare.server?.services.damaged.mark(GROUP, 'planted')
    expect(cluster.runTo(40_000, () => replicaOn(drained) === undefined)).toBe(true)
    expect(replicaOn(spare)?.tryRead()).toBeDefined()
    expect(missingKeys(cluster, KEYS)).toEqual([])
  }
)

test.each([0, 5_000])('two damaged replicas hand their entries to one that is %i ms late', (ms) => {
  const cluster = start('two of three')
  restartAll(cluster)
  const leader = leaderOf(cluster)
  const [follower, behind] = followersOf(cluster) as [SimulatedNode, SimulatedNode]
  behind.kill(false)
  expect(call(cluster, put(utf8('latest'), 'value'))).toMatchObject({ ok: true })
  cluster.run(1_500)
  for (const node of [leader, follower]) markBeyondRowRepair(node)
  cluster.run(ms)
  bootStopped(cluster)
  expectRebuilt(cluster, [leader, follower])
  const outcome = call(cluster, { kind: 'get', key: utf8('latest'), consistency: 'strong' })
  expect(outcome).toMatchObject({ record: { value: utf8('value') } })
})

test('if a row is damaged on all replicas, none serves it and none is deleted', () => {
  const cluster = start('all')
  restartAll(cluster)
  for (const node of cluster.nodes) {
    node.kill(false)
    flipBit(node)
  }
  bootStopped(cluster)
  expect(call(cluster, { kind: 'get', key: KEY, consistency: 'strong' }).ok).toBe(false)
  expect(cluster.nodes.map((node) => replicaOn(node)?.id).sort()).toEqual([4, 5, LAST_INITIAL_ID])
})

/** Starts a slow repair of 300 KB, and returns the nodes that lead and that are damaged. */
function startSlowRepair(seed: string, more: Partial<ClusterOptions> = {}) {
  const cluster = start(seed, 3, more)
  for (let i = 0; i < 30; i++) call(cluster, put(utf8(`large${i}`), 'x'.repeat(10_000)))
  const settings = { moveBytesPerSecond: 64 * 1024 }
  expect(requestChange(cluster, { type: 'set', settings })).toBe('')
  cluster.run(1_500)
  const [leader, [damaged]] = [leaderOf(cluster), followersOf(cluster) as [SimulatedNode]]
  damaged.server?.services.damaged.mark(GROUP, 'planted')
  const isReceiving = () => damaged.server?.services.incoming.receiving === 1
  expect(cluster.runTo(10_000, isReceiving)).toBe(true)
  return { cluster, leader, damaged }
}

test('a partition survives the loss of its leader while another replica is rebuilt', () => {
  const { cluster, leader, damaged } = startSlowRepair('leader lost')
  leader.kill()
  expect(call(cluster, put(KEY, 'v0'))).toMatchObject({ ok: true })
  expect(replicaOn(damaged)?.damage).toBeDefined()
  expect(cluster.runTo(20_000, () => replicaOn(damaged)?.tryRead() !== undefined)).toBe(true)
  leader.boot()
  expectRebuilt(cluster, [damaged])
})

test('a rebuilt replica applies the writes that it stored during the copy', () => {
  const limits = { logBytesMax: 20_000, segmentBytes: 4_096, logEntriesKept: 0 }
  const { cluster, leader, damaged } = startSlowRepair('writes', { limits })
  for (let i = 0; i < 30; i++) {
    call(cluster, put(utf8(`later${i}`), 'x'.repeat(2_000)))
    cluster.run(20)
  }
  expect(replicaOn(damaged)?.damage).toBeDefined()
  expect(replicaOn(damaged)?.raft.status.lastIndex).toBe(replicaOn(leader)?.raft.status.lastIndex)
  expectRebuilt(cluster, [damaged])
  expect(leaderOf(cluster).server?.services.snapshots.counts).toMatchObject({ sent: 1, failed: 0 })
})

test.each(scaled([3], [0, 1, 2, 3, 5, 8, 50, 100, 105]))(
  'a power cut %i ms after the copy is complete does not end a rebuild',
  (ms) => {
    const { cluster, damaged } = startSlowRepair(`installs ${ms}`)
    const isInstalling = (): boolean => replicaOn(damaged)?.log.installing === true
    expect(cluster.sim.runWhile(cluster.sim.now + 20_000, isInstalling)).toBe(true)
    cluster.run(ms)
    damaged.kill()
    damaged.boot()
    expectIntact(cluster, damaged)
  }
)

test.each(['at its start', 'later'])(
  'a node quarantines a key that it finds damaged in the only replica %s',
  (when) => {
    const cluster = start(when, 1, { replicas: 1 })
    restartAll(cluster)
    const [node] = cluster.nodes as [SimulatedNode]
    flipBit(node)
    if (when === 'later') call(cluster, { kind: 'get', key: KEY, consistency: 'strong' })
    else {
      node.kill(false)
      node.boot()
    }
    const isQuarantined = () => node.server?.membership.identity.quarantined !== undefined
    expect(cluster.runTo(5_000, isQuarantined)).toBe(true)
    expect(node.fault).toBeUndefined()
  }
)

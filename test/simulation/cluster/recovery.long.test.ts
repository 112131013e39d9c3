import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { COUNTER } from '../../../src/base/protocol/keys/attributes.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { NUMBERS_PER_CLUSTER } from '../../../src/base/protocol/limits.ts'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import { encodeWatchQuery } from '../../../src/base/protocol/reads/watch.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { saveMap } from '../../../src/core/mesh/identity/identity.ts'
import type { Recovery } from '../../../src/core/recovery/recovery.ts'
import { blockKey, DATA_PREFIX, dataKey, META_KEY } from '../../../src/core/state/rows/row-keys.ts'
import {
  GROUP_POINTER,
  groupOfStateKey,
  pointerKey,
  subKeyOf
} from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { IS_LONG } from '../../scale.ts'
import { PARTITIONS, RecoveryFixture } from '../harness/recovery-fixture.ts'
import { runTrial } from '../harness/recovery-trial.ts'
import { logsOn } from '../logs/fixture.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'

// Goal: a new cluster can be recovered from one disk. Tokens, revisions and positions that the old
// cluster issued after the last entry on that disk are invalid in the new one.

function recover(fixture: RecoveryFixture, number: number, ...siblings: number[]): Recovery {
  const result = fixture.recover(number, ...siblings)
  if (result instanceof Error) throw result
  return result
}

test('the recovered cluster has the data of the survivor and can grow', () => {
  const fixture = new RecoveryFixture('grows again')
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  for (let i = 0; i < 40; i++) expect(fixture.put(old, `k${i}`, `v${i}`)).toBeGreaterThan(0)
  fixture.run(100)
  for (const node of fixture.nodes) node.kill()
  const { before, map, partitions, transactions } = recover(fixture, 2)
  expect(map.clusterId).not.toBe(before)
  expect(map.nodes.map(({ id }) => id)).toEqual(['node2'])
  expect(partitions.map(({ lost }) => lost)).toEqual(Array(PARTITIONS).fill(undefined))
  expect(partitions.reduce((sum, { keys }) => sum + keys, 0)).toBe(40)
  expect(transactions).toEqual({ committed: 0, aborted: 0, incomplete: 0 })
  fixture.boot(2)
  const client = fixture.client(2)
  for (let i = 0; i < 40; i++) expect(fixture.get(client, `k${i}`)).toBe(`v${i}`)
  expect(fixture.put(client, 'k1', 'new')).toBeGreaterThan(NUMBERS_PER_CLUSTER)
  for (const number of [4, 5]) fixture.node(number).wipe()
  fixture.boot(4, 5)
  fixture.run(60_000)
  for (const number of [2, 4, 5]) {
    expect(
      fixture.node(number).server?.nodeReplicas.get(1)?.raft.configuration.members.length
    ).toBe(3)
  }
  fixture.node(2).kill()
  expect(fixture.get(fixture.client(4, 5), 'k1')).toBe('new')
  expect(fixture.ends).toEqual([])
})

test.each([
  ['one replica, before any flush', 1, 0],
  ['one replica', 1, 3_000],
  ['an outdated replica in the first process', 3, 3_000]
])('a machine is recovered from all its processes: %s', (seed, replicas, idleMs) => {
  const fixture = new RecoveryFixture(seed, replicas)
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  // Large enough for a value file.
  const large = 'old'.repeat(6_000)
  for (const key of keys) fixture.put(old, key, large)
  fixture.run(idleMs)
  if (replicas > 1) fixture.node(1).kill()
  for (const key of keys.slice(10)) expect(fixture.put(old, key, 'new')).toBeGreaterThan(0)
  for (const node of fixture.nodes) node.kill()
  expect(recover(fixture, 1, 2, 3).partitions.filter(({ lost }) => lost)).toEqual([])
  fixture.boot(1)
  const client = fixture.client(1)
  expect(keys.map((key) => fixture.get(client, key))).toEqual(
    keys.map((_, i) => (i < 10 ? large : 'new'))
  )
})

test('the report names the disks that are needed, and the absent nodes that would help', () => {
  const fixture = new RecoveryFixture('absent nodes', 1)
  fixture.boot(1, 2, 3)
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  const { disks, absent, partitions } = recover(fixture, 1, 2)
  const lost = partitions.filter((one) => one.lost).map(({ partition }) => partition)
  expect(absent).toMatchObject([{ node: 'node3', missing: lost, mayBeNewer: [] }])
  expect(disks.map(({ isNeeded }) => isNeeded)).toEqual([true, true])
  expect([...disks.flatMap((disk) => disk.partitions), ...lost].sort()).toEqual([0, 1, 2, 3])
})

test.each([
  ['repairs the latest disk with a row of an earlier one', 'k0', 'new', false],
  ['reports a partition that only an earlier disk has intact', 'k1', 'old', true]
])('a recovery %s', (seed, damagedKey, value, isOutdated) => {
  const fixture = new RecoveryFixture(seed, 3, 1)
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  for (const key of ['k0', 'k1']) fixture.put(old, key, 'old')
  fixture.run(2_000)
  fixture.node(1).kill()
  fixture.put(old, 'k1', 'new')
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  const [node, key] = [fixture.node(2), utf8(damagedKey)]
  const partition = partitionOf(key, PARTITIONS)
  damageRow(node, storeKeyOf(node, groupOfPartition(partition), dataKey(key)), 'value')
  const { partitions } = recover(fixture, 1, 2)
  expect(partitions[partition]).toMatchObject({ lost: undefined, isOutdated })
  fixture.boot(1)
  const client = fixture.client(1)
  expect([fixture.get(client, 'k0'), fixture.get(client, 'k1')]).toEqual(['old', value])
})

test('a damaged block of the history costs a recovery no keys', () => {
  const fixture = new RecoveryFixture('damaged block', 3, 1, 3_600_000)
  const value = 'x'.repeat(9_000)
  fixture.boot(1, 2, 3)
  fixture.run(500)
  fixture.put(fixture.client(1, 2, 3), 'key', value)
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  const [node, group] = [fixture.node(1), groupOfPartition(partitionOf(utf8('key'), PARTITIONS))]
  damageRow(node, storeKeyOf(node, group, blockKey(0)), 'value')
  expect(recover(fixture, 1).partitions.filter(({ lost }) => lost)).toEqual([])
  fixture.boot(1)
  expect(fixture.get(fixture.client(1), 'key')).toBe(value)
})

test('counters keep their type even if the stored map predates the upgrade', () => {
  const fixture = new RecoveryFixture('counters')
  fixture.boot(1, 2, 3)
  const increment = { type: 'increment', key: utf8('n'), by: 3 } as const
  const old = fixture.client(1, 2, 3)
  expect(fixture.call(old, { kind: 'mutate', operation: increment })).toMatchObject({ ok: true })
  fixture.run(100)
  const { disk, server } = fixture.node(2)
  const map = server?.membership.map as ClusterMap
  expect(map.clusterVersion).toBe(PROTOCOL_VERSION)
  saveMap(disk, { ...map, clusterVersion: 1 })
  for (const node of fixture.nodes) node.kill()
  expect(recover(fixture, 2).map.clusterVersion).toBeGreaterThanOrEqual(2)
  fixture.boot(2)
  const read = { kind: 'get', key: increment.key, consistency: 'strong' } as const
  expect(fixture.call(fixture.client(2), read)).toMatchObject({
    record: { value: utf8('3'), attributes: COUNTER }
  })
})

const JOB = { isInternal: false, key: utf8('job') } as const

/** Returns the fencing token, or 0 if the lock is not granted. */
function lock(fixture: RecoveryFixture, client: SimulatedClient): number {
  const acquire = { shared: false, wait: false, ttlMs: 60_000, owner: '' } as const
  const operation = { type: 'acquire', ...JOB, ...acquire } as const
  const outcome = fixture.call(client, { kind: 'mutate-lock', operation })
  if (!outcome.ok || outcome.kind !== 'mutate-lock') throw new Error('no lock')
  return outcome.result.type === 'granted' ? outcome.result.token : 0
}

function unlock(fixture: RecoveryFixture, client: SimulatedClient, token: number): void {
  const operation = { type: 'release', ...JOB, token } as const
  expect(fixture.call(client, { kind: 'mutate-lock', operation })).toMatchObject({ ok: true })
}

/** Returns the outcome of a write fenced by `token`. */
function fenced(fixture: RecoveryFixture, client: SimulatedClient, token: number): string {
  const checks = [{ type: 'lock', ...JOB, token }] as const
  const writes = [{ type: 'put', key: JOB.key, value: utf8(`by ${token}`) }] as const
  const outcome = fixture.call(client, { kind: 'transact', checks, writes })
  if (!outcome.ok) return outcome.failure.code
  if (outcome.kind !== 'transact') return outcome.kind
  return outcome.decision.type === 'aborted' ? String(outcome.decision.why) : outcome.decision.type
}

test('rejects tokens, revisions and positions that the survivor never saw', () => {
  const fixture = new RecoveryFixture('given out later')
  fixture.boot(1, 2, 3)
  expect(fixture.put(fixture.client(2, 3), 'job', 'before')).toBeGreaterThan(0)
  fixture.run(2_000)
  fixture.network.partition(['node1'], ['node2', 'node3'])
  const old = fixture.client(2, 3)
  const token = lock(fixture, old)
  expect(fenced(fixture, old, token)).toBe('committed')
  const revision = Number(fixture.put(old, 'job', 'after'))
  expect(token).toBeGreaterThan(0)
  expect(revision).toBeGreaterThan(token)
  for (const node of fixture.nodes) node.kill()
  recover(fixture, 1)
  fixture.boot(1)
  const client = fixture.client(1)
  expect(fixture.get(client, 'job')).toBe('before')
  const group = groupOfPartition(partitionOf(JOB.key, PARTITIONS))
  const query = { span: { start: utf8('') }, bytesMax: 1_000, holdMs: 0 }
  const positions = [{ group, after: revision }]
  const watch = { kind: 'watch', node: 'node1', group } as const
  const encoded = encodeWatchQuery({
    ...query,
    span: { start: utf8(''), end: undefined },
    positions
  })
  const result = fixture.call(client, { ...watch, query: encoded })
  expect(result).toMatchObject({ pages: [{ verdict: 'compacted' }] })
  // Issue more tokens and revisions than the old cluster did.
  for (let i = 0; i < 10; i++) {
    const mine = lock(fixture, client)
    expect(mine).toBeGreaterThan(token)
    expect(fenced(fixture, client, token)).toBe('fenced')
    expect(fenced(fixture, client, mine)).toBe('committed')
    unlock(fixture, client, mine)
    expect(fixture.put(client, 'job', 'stale', revision)).toBe('conflict')
  }
})

test('rejects the clients and nodes of the old cluster', () => {
  const fixture = new RecoveryFixture('come back')
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  expect(fixture.put(old, 'key', 'old')).toBeGreaterThan(0)
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  const { before, map } = recover(fixture, 1)
  fixture.boot(1)
  expect(fixture.put(old, 'key', 'by an old client')).not.toBeTypeOf('number')
  fixture.node(2).boot()
  fixture.run(10_000)
  expect(fixture.node(2).server?.notReadyReasons).not.toEqual([])
  // The two other nodes are a majority and continue as the old cluster.
  fixture.boot(3)
  fixture.run(10_000)
  const clusters = [1, 2, 3].map((n) => fixture.node(n).server?.membership.map?.clusterId)
  expect(clusters).toEqual([map.clusterId, before, before])
  expect(fixture.node(1).server?.membership.map?.nodes.length).toBe(1)
  expect(fixture.ends).toEqual([])
  const client = fixture.client(1)
  expect(fixture.get(client, 'key')).toBe('old')
  expect(fixture.put(client, 'key', 'new')).toBeGreaterThan(NUMBERS_PER_CLUSTER)
})

test('partitions missing from the disk start empty, and recovery can repeat', () => {
  const fixture = new RecoveryFixture('lost partitions', 1)
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  for (const key of keys) expect(fixture.put(old, key, 'old')).toBeGreaterThan(0)
  fixture.run(100)
  for (const node of fixture.nodes) node.kill()
  let before = 0
  for (let round = 1; round <= 3; round++) {
    const { partitions } = recover(fixture, 3)
    const lost = new Set(partitions.flatMap((one) => (one.lost === undefined ? [] : one.partition)))
    // After the first recovery the disk has all partitions, some of them empty.
    expect([round, lost.size > 0 && lost.size < PARTITIONS]).toEqual([round, round === 1])
    fixture.boot(3)
    const client = fixture.client(3)
    for (const key of keys) {
      const isLost = lost.has(partitionOf(utf8(key), PARTITIONS))
      const expected = round > 1 ? `in ${round - 1}` : isLost ? undefined : 'old'
      expect(fixture.get(client, key)).toBe(expected)
      const revision = Number(fixture.put(client, key, `in ${round}`))
      expect(revision).toBeGreaterThan(before + NUMBERS_PER_CLUSTER)
    }
    before = Number(fixture.put(client, 'last', ''))
    fixture.node(3).kill()
    // Nodes that were lost later could have used up that many numbers in this time.
    fixture.recoveryDelayMs = NUMBERS_PER_CLUSTER / 1_024
  }
})

test.each([1, PARTITIONS])(
  'reports a corrupt partition and a diverged one, with %i logs',
  (logs) => {
    const fixture = new RecoveryFixture('damaged', 3, logs)
    fixture.boot(1, 2, 3)
    const old = fixture.client(1, 2, 3)
    for (let i = 0; i < 20; i++) expect(fixture.put(old, `k${i}`, 'value')).toBeGreaterThan(0)
    fixture.run(3_000)
    const survivor = fixture.node(1)

    survivor.server?.services.damaged.mark(2, 'planted')
    for (const node of fixture.nodes) node.kill()
    // A restart marks the log again, without knowing its partitions.
    survivor.boot()
    fixture.run(500)
    survivor.kill()
    const random = fixture.sim.random.fork('rot')
    // Reopening the store moves its log into tables.
    survivor.store.attach(fixture.sim.spawn('rot'))
    survivor.store.crash(random)
    const isInFirst = (key: Uint8Array): boolean =>
      groupOfStateKey(key) === 1 && subKeyOf(key)[0] === META_KEY[0]
    expect(survivor.store.damageTable(random, ['value'], isInFirst)).toBe(true)
    const { partitions } = recover(fixture, 1)
    expect(partitions.map(({ dropped, differed }) => [dropped, differed])).toEqual([
      [{ keys: [], isComplete: false }, false],
      [undefined, true],
      [undefined, false],
      [undefined, false]
    ])
    fixture.boot(1)
    const client = fixture.client(1)
    for (let i = 0; i < 20; i++) expect(fixture.get(client, `k${i}`)).toBe('value')
    expect(fixture.put(client, 'k1', 'new')).toBeGreaterThan(NUMBERS_PER_CLUSTER)
  }
)

/** Flips a bit in a row of a node that is down. */
function corruptRow(
  { store }: SimulatedNode,
  { sim }: RecoveryFixture,
  group: GroupId,
  row: 'key' | 'meta'
): void {
  const random = sim.random.fork('rot')
  store.attach(sim.spawn('rot'))
  store.crash(random)
  const prefix = row === 'meta' ? META_KEY : DATA_PREFIX
  const isRow = (key: Uint8Array) =>
    groupOfStateKey(key) === group && subKeyOf(key)[0] === prefix[0]
  expect(store.damageTable(random, ['value'], isRow)).toBe(true)
}

/** Stops a cluster whose keys were flushed, then written singly, then in one command. */
function stopBeforeFlush(anchorOfBatch?: GroupId) {
  const fixture = new RecoveryFixture('damaged and shared')
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  for (const key of keys) expect(fixture.put(old, key, 'flushed')).toBeGreaterThan(0)
  fixture.run(3_000)
  // The log alone can then no longer rebuild a partition.
  fixture.node(1).server?.services.flusher.truncator.dropSegments()
  fixture.run(3_000)
  for (const key of keys) expect(fixture.put(old, key, 'logged')).toBeGreaterThan(0)
  const writes = keys.map((key) => ({ type: 'put', key: utf8(key), value: utf8('all') }) as const)
  const batch = {
    type: 'write-batch',
    writes: writes.map((operation) => ({ group: groupOfKey(operation.key), operation }))
  } as const
  const last: CallOperation = anchorOfBatch
    ? { kind: 'write-batch', group: anchorOfBatch, operation: batch }
    : { kind: 'transact', checks: [], writes }
  expect(fixture.call(old, last).ok).toBe(true)
  fixture.run(30)
  for (const node of fixture.nodes) node.kill()
  return { fixture, keys }
}

const groupOfKey = (key: Uint8Array): GroupId => groupOfPartition(partitionOf(key, PARTITIONS))

test.each([
  ['another partition', 3],
  ['its anchor', 2]
])('a recovery applies the other writes of a batch that has lost %s', (_, anchor) => {
  const { fixture, keys } = stopBeforeFlush(anchor)
  const lost = 2
  const pointer = GROUP_POINTER.encode({ generation: 1, live: false })
  fixture.node(1).store.alter([{ key: pointerKey(lost), value: pointer }])
  const kept = recover(fixture, 1).partitions.filter((one) => !one.lost)
  expect(kept.map(({ isOutdated }) => isOutdated)).toEqual([false, false, false])
  fixture.boot(1)
  const client = fixture.client(1)
  expect(keys.map((key) => fixture.get(client, key))).toEqual(
    keys.map((key) => (groupOfKey(utf8(key)) === lost ? undefined : 'all'))
  )
})

test('a recovery applies a batch whose anchor hosts the log and has a corrupt meta row', () => {
  const { fixture, keys } = stopBeforeFlush(1)
  corruptRow(fixture.node(1), fixture, 1, 'meta')
  recover(fixture, 1)
  fixture.boot(1)
  const client = fixture.client(1)
  expect(keys.map((key) => fixture.get(client, key))).toEqual(
    keys.map((key) => (groupOfKey(utf8(key)) === 1 ? 'flushed' : 'all'))
  )
})

test('a transaction that concerns a lost partition is skipped and reported', () => {
  const { fixture, keys } = stopBeforeFlush()
  const node = fixture.node(1)
  const lost = 2
  node.store.alter([
    { key: pointerKey(lost), value: GROUP_POINTER.encode({ generation: 1, live: false }) }
  ])
  const { partitions, transactions } = recover(fixture, 1)
  expect(partitions.flatMap((one, i) => (one.lost ? [i + 1] : []))).toEqual([lost])
  expect(transactions.incomplete).toBe(1)
  fixture.boot(1)
  const client = fixture.client(1)
  const isLost = (key: string) => groupOfPartition(partitionOf(utf8(key), PARTITIONS)) === lost
  expect(keys.map((key) => fixture.get(client, key))).toEqual(
    keys.map((key) => (isLost(key) ? undefined : 'logged'))
  )
})

test.each([1, 2])('a shared log is replayed despite a corrupt meta row in group %i', (corrupt) => {
  const { fixture, keys } = stopBeforeFlush()
  const isLost = (key: string) => groupOfPartition(partitionOf(utf8(key), PARTITIONS)) === corrupt
  corruptRow(fixture.node(1), fixture, corrupt, 'meta')
  const { partitions } = recover(fixture, 1)
  expect(partitions.flatMap(({ dropped }, i) => (dropped ? [i + 1] : []))).toEqual([corrupt])
  fixture.boot(1)
  const client = fixture.client(1)
  expect(keys.map((key) => fixture.get(client, key))).toEqual(
    keys.map((key) => (isLost(key) ? 'flushed' : 'logged'))
  )
  // The last transaction is skipped as a whole.
  expect(partitions.filter(({ isOutdated }) => !isOutdated)).toEqual([])
})

test('partitions are reported as outdated if both copies of their layout are corrupt', () => {
  const fixture = new RecoveryFixture('no layout')
  fixture.boot(1, 2, 3)
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  for (const group of [1, PARTITIONS]) corruptRow(fixture.node(1), fixture, group, 'meta')
  const { partitions } = recover(fixture, 1)
  expect(partitions.map(({ isOutdated }) => isOutdated)).toEqual([true, true, true, true])
})

test('a merge is replayed although the host of its source is corrupt', () => {
  const fixture = new RecoveryFixture('lost source', 3, 2)
  fixture.boot(1, 2, 3)
  const [old, survivor] = [fixture.client(1, 2, 3), fixture.node(1)]
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  for (const key of keys) fixture.put(old, key, 'flushed')
  const change = { type: 'set', settings: { logs: 1 } } as const
  fixture.call(old, { kind: 'mutate', group: 0, operation: { type: 'change-cluster', change } })
  const released = () => logsOn(survivor).find(({ states }) => states.release !== undefined)
  expect(fixture.runTo(30_000, () => released() !== undefined)).toBe(true)
  const source = released()?.group as GroupId
  expect(fixture.runTo(30_000, () => logsOn(survivor).length === 1)).toBe(true)
  survivor.store.delayMs = 60_000
  for (const key of keys) expect(fixture.put(old, key, 'logged')).toBeGreaterThan(0)
  fixture.run(30)
  const flushed = survivor.store.image()
  for (const node of fixture.nodes) node.kill()
  survivor.store.restore(flushed)
  survivor.store.delayMs = 0
  corruptRow(survivor, fixture, source, 'meta')
  recover(fixture, 1)
  fixture.boot(1)
  const client = fixture.client(1)
  const isLost = (key: string) => groupOfPartition(partitionOf(utf8(key), PARTITIONS)) === source
  expect(keys.map((key) => fixture.get(client, key))).toEqual(
    keys.map((key) => (isLost(key) ? 'flushed' : 'logged'))
  )
})

test('rejects the disk of a non-member and a foreign segment, with the reason', () => {
  const fixture = new RecoveryFixture('refused')
  const refused = (number: number): string => {
    const result = fixture.recover(number)
    return result instanceof Error ? result.message : 'recovered'
  }
  expect(refused(1)).toMatch(/not the data directory of a node/)
  fixture.node(4).boot()
  fixture.run(1_000)
  fixture.node(4).kill(false)
  expect(refused(4)).toMatch(/belongs to no cluster/)
  fixture.boot(1, 2, 3)
  fixture.run(5_000)
  for (const node of fixture.nodes) node.kill()
  const { disk } = fixture.node(1)
  const segment = disk.list().find((name) => name.endsWith('.segment')) ?? ''
  disk.restore(new Map([...disk.image(), ['log-000000001000.segment', disk.read(segment, 0, 99)]]))
  const before = disk.image()
  expect(refused(1)).toMatch(/is damaged at byte/)
  expect(disk.image()).toEqual(before)
  expect(refused(2)).toBe('recovered')
})

test.each([1, 2])('recovery keeps transactions atomic with %i shared logs', (logs) => {
  for (let i = 0; i < (IS_LONG ? 5 : 1); i++)
    expect([i, ...runTrial(`shared ${i}`, logs).faults]).toEqual([i])
})

test('recovery keeps complete transactions atomic and leaves no intents', () => {
  const resolved = { committed: 0, aborted: 0 }
  const hasBoth = (): boolean => resolved.committed > 0 && resolved.aborted > 0
  for (let i = 0; i < 20 && (!hasBoth() || (IS_LONG && i < 5)); i++) {
    const { recovery, faults } = runTrial(`pairs ${i}`)
    expect([i, ...faults]).toEqual([i])
    resolved.committed += recovery.transactions.committed
    resolved.aborted += recovery.transactions.aborted
  }
  expect(resolved.committed).toBeGreaterThan(0)
  expect(resolved.aborted).toBeGreaterThan(0)
})

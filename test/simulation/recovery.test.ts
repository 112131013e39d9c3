import { expect, test } from 'vitest'
import { COUNTER } from '../../src/protocol/attributes.ts'
import { utf8 } from '../../src/protocol/bytes.ts'
import type { ClusterMap } from '../../src/protocol/cluster-map.ts'
import { groupOfPartition } from '../../src/protocol/ids.ts'
import { partitionOf } from '../../src/protocol/partitioning.ts'
import { encodeWatchQuery } from '../../src/protocol/watch.ts'
import { saveMap } from '../../src/server/data/identity.ts'
import { NUMBERS_PER_CLUSTER, type Recovery } from '../../src/server/data/recovery.ts'
import type { SimulatedClient } from '../../src/simulation/client.ts'
import { groupOfStateKey } from '../../src/storage/store-keys.ts'
import { PARTITIONS, Remains } from './survivor.ts'
import { trialOf } from './survivor-pairs.ts'

// Goal: what one disk has of a cluster goes on in a new one, and nothing that the old cluster gave
// out after the last entry of that disk is valid there.

function recovered(remains: Remains, number: number): Recovery {
  const result = remains.recover(number)
  if (result instanceof Error) throw result
  return result
}

test('what was acknowledged with the survivor is there, and the new cluster grows', () => {
  const remains = new Remains('grows again')
  remains.boot(1, 2, 3)
  const old = remains.client(1, 2, 3)
  for (let i = 0; i < 40; i++) expect(remains.put(old, `k${i}`, `v${i}`)).toBeGreaterThan(0)
  remains.run(100)
  for (const node of remains.nodes) node.kill()
  const { before, map, partitions, transactions } = recovered(remains, 2)
  expect(map.clusterId).not.toBe(before)
  expect(map.nodes.map(({ id }) => id)).toEqual(['node2'])
  expect(partitions.map(({ lost }) => lost)).toEqual(Array(PARTITIONS).fill(undefined))
  expect(partitions.reduce((sum, { keys }) => sum + keys, 0)).toBe(40)
  expect(transactions).toEqual({ committed: 0, aborted: 0, incomplete: 0 })
  remains.boot(2)
  const client = remains.client(2)
  for (let i = 0; i < 40; i++) expect(remains.get(client, `k${i}`)).toBe(`v${i}`)
  expect(remains.put(client, 'k1', 'new')).toBeGreaterThan(NUMBERS_PER_CLUSTER)
  for (const number of [4, 5]) remains.node(number).wipe()
  remains.boot(4, 5)
  remains.run(60_000)
  for (const number of [2, 4, 5]) {
    expect(remains.node(number).machine?.host.get(1)?.raft.configuration.members.length).toBe(3)
  }
  remains.node(2).kill()
  expect(remains.get(remains.client(4, 5), 'k1')).toBe('new')
  expect(remains.ends).toEqual([])
})

test('counters stay counters, also where the disk has the map from before the upgrade', () => {
  const remains = new Remains('counters')
  remains.boot(1, 2, 3)
  const increment = { type: 'increment', key: utf8('n'), by: 3 } as const
  const old = remains.client(1, 2, 3)
  expect(remains.call(old, { kind: 'mutate', operation: increment })).toMatchObject({ ok: true })
  remains.run(100)
  const { disk, machine } = remains.node(2)
  const map = machine?.membership.map as ClusterMap
  expect(map.clusterVersion).toBe(2)
  saveMap(disk, { ...map, clusterVersion: 1 })
  for (const node of remains.nodes) node.kill()
  expect(recovered(remains, 2).map.clusterVersion).toBe(2)
  remains.boot(2)
  const read = { kind: 'get', key: increment.key, consistency: 'strong' } as const
  expect(remains.call(remains.client(2), read)).toMatchObject({
    record: { value: utf8('3'), attributes: COUNTER }
  })
})

const JOB = { guard: false, key: utf8('job') } as const

/** Its token. */
function lock(remains: Remains, client: SimulatedClient): number {
  const acquire = { shared: false, wait: false, ttlMs: 60_000, owner: '' } as const
  const operation = { type: 'acquire', ...JOB, ...acquire } as const
  const outcome = remains.call(client, { kind: 'lock', operation })
  if (!outcome.ok || outcome.kind !== 'lock') throw new Error('no lock')
  return outcome.result.type === 'granted' ? outcome.result.token : 0
}

function unlock(remains: Remains, client: SimulatedClient, token: number): void {
  const operation = { type: 'release', ...JOB, token } as const
  expect(remains.call(client, { kind: 'lock', operation })).toMatchObject({ ok: true })
}

/** What becomes of a write that is to happen only while the lock is held with `token`. */
function fenced(remains: Remains, client: SimulatedClient, token: number): string {
  const checks = [{ type: 'lock', ...JOB, token }] as const
  const writes = [{ type: 'put', key: JOB.key, value: utf8(`by ${token}`) }] as const
  const outcome = remains.call(client, { kind: 'transact', checks, writes, inOrder: false })
  if (!outcome.ok) return outcome.failure.code
  if (outcome.kind !== 'transact') return outcome.kind
  return outcome.decision.type === 'aborted' ? outcome.decision.why : outcome.decision.type
}

test('tokens, revisions and positions given out after its last entry are refused', () => {
  const remains = new Remains('given out later')
  remains.boot(1, 2, 3)
  expect(remains.put(remains.client(2, 3), 'job', 'before')).toBeGreaterThan(0)
  remains.run(2_000)
  remains.network.cut(['node1'], ['node2', 'node3'])
  const old = remains.client(2, 3)
  const token = lock(remains, old)
  expect(fenced(remains, old, token)).toBe('committed')
  const revision = Number(remains.put(old, 'job', 'after'))
  expect(token).toBeGreaterThan(0)
  expect(revision).toBeGreaterThan(token)
  for (const node of remains.nodes) node.kill()
  recovered(remains, 1)
  remains.boot(1)
  const client = remains.client(1)
  expect(remains.get(client, 'job')).toBe('before')
  const group = groupOfPartition(partitionOf(JOB.key, PARTITIONS))
  const question = { span: { start: utf8('') }, bytesMax: 1_000, holdMs: 0 }
  const places = [{ group, after: revision }]
  const watch = { kind: 'watch', node: 'node1', group } as const
  const encoded = encodeWatchQuery({
    ...question,
    span: { start: utf8(''), end: undefined },
    positions: places
  })
  const told = remains.call(client, { ...watch, query: encoded })
  expect(told).toMatchObject({ pages: [{ verdict: 'compacted' }] })
  // As many numbers as the old cluster gave out, and more.
  for (let i = 0; i < 10; i++) {
    const mine = lock(remains, client)
    expect(mine).toBeGreaterThan(token)
    expect(fenced(remains, client, token)).toBe('fenced')
    expect(fenced(remains, client, mine)).toBe('committed')
    unlock(remains, client, mine)
    expect(remains.put(client, 'job', 'stale', revision)).toBe('conflict')
  }
})

test('clients and nodes of the old cluster are refused, and nothing of theirs gets in', () => {
  const remains = new Remains('come back')
  remains.boot(1, 2, 3)
  const old = remains.client(1, 2, 3)
  expect(remains.put(old, 'key', 'old')).toBeGreaterThan(0)
  remains.run(2_000)
  for (const node of remains.nodes) node.kill()
  const { before, map } = recovered(remains, 1)
  remains.boot(1)
  expect(remains.put(old, 'key', 'by an old client')).not.toBeTypeOf('number')
  remains.node(2).boot()
  remains.run(10_000)
  expect(remains.node(2).machine?.notReadyReasons).not.toEqual([])
  // Two were not lost at all: they are the majority of the old cluster, and go on as that.
  remains.boot(3)
  remains.run(10_000)
  const clusters = [1, 2, 3].map((n) => remains.node(n).machine?.membership.map?.clusterId)
  expect(clusters).toEqual([map.clusterId, before, before])
  expect(remains.node(1).machine?.membership.map?.nodes.length).toBe(1)
  expect(remains.ends).toEqual([])
  const client = remains.client(1)
  expect(remains.get(client, 'key')).toBe('old')
  expect(remains.put(client, 'key', 'new')).toBeGreaterThan(NUMBERS_PER_CLUSTER)
})

test('partitions without a replica on the disk begin empty, one recovery after the other', () => {
  const remains = new Remains('lost partitions', 1)
  remains.boot(1, 2, 3)
  const old = remains.client(1, 2, 3)
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  for (const key of keys) expect(remains.put(old, key, 'old')).toBeGreaterThan(0)
  remains.run(100)
  for (const node of remains.nodes) node.kill()
  let before = 0
  for (let round = 1; round <= 3; round++) {
    const { partitions } = recovered(remains, 3)
    const lost = new Set(partitions.flatMap((one) => (one.lost === undefined ? [] : one.partition)))
    // The first new cluster has all of them, though some have no keys.
    expect([round, lost.size > 0 && lost.size < PARTITIONS]).toEqual([round, round === 1])
    remains.boot(3)
    const client = remains.client(3)
    for (const key of keys) {
      const isLost = lost.has(partitionOf(utf8(key), PARTITIONS))
      const wanted = round > 1 ? `in ${round - 1}` : isLost ? undefined : 'old'
      expect(remains.get(client, key)).toBe(wanted)
      const revision = Number(remains.put(client, key, `in ${round}`))
      expect(Math.floor(revision / NUMBERS_PER_CLUSTER)).toBe(round)
      expect(revision).toBeGreaterThan(before)
    }
    before = round * NUMBERS_PER_CLUSTER
    remains.node(3).kill()
  }
})

test('a partition whose state is damaged is lost alone, one that differed is kept', () => {
  const remains = new Remains('damaged')
  remains.boot(1, 2, 3)
  const old = remains.client(1, 2, 3)
  for (let i = 0; i < 20; i++) expect(remains.put(old, `k${i}`, 'value')).toBeGreaterThan(0)
  remains.run(3_000)
  const survivor = remains.node(1)
  survivor.machine?.host.get(2)?.markDamaged('planted')
  survivor.machine?.maps.markDamaged(2)
  for (const node of remains.nodes) node.kill()
  const random = remains.world.random.fork('rot')
  // Opened once more, it has everything in tables.
  survivor.store.attach(remains.world.life('rot'))
  survivor.store.crash(random)
  const isInFirst = (key: Uint8Array): boolean => groupOfStateKey(key) === 1
  expect(survivor.store.damageTable(random, ['value'], isInFirst)).toBe(true)
  const { partitions } = recovered(remains, 1)
  expect(partitions.map(({ lost = '', differed }) => [lost, differed])).toEqual([
    [expect.stringMatching(/its state on this disk is damaged/), false],
    ['', true],
    ['', false],
    ['', false]
  ])
  remains.boot(1)
  const client = remains.client(1)
  expect(remains.put(client, 'k1', 'new')).toBeGreaterThan(NUMBERS_PER_CLUSTER)
})

test('what is no disk of a member, or has a damaged log, is refused with the cause', () => {
  const remains = new Remains('refused')
  const refused = (number: number): string => {
    const result = remains.recover(number)
    return result instanceof Error ? result.message : 'recovered'
  }
  expect(refused(1)).toMatch(/not the data directory of a node/)
  remains.node(4).boot()
  remains.run(1_000)
  remains.node(4).kill(false)
  expect(refused(4)).toMatch(/belongs to no cluster/)
  remains.boot(1, 2, 3)
  remains.run(5_000)
  for (const node of remains.nodes) node.kill()
  const { disk } = remains.node(1)
  const segment = disk.list().find((name) => name.endsWith('.segment')) ?? ''
  disk.flipBit(segment, 400)
  const before = disk.image()
  expect(refused(1)).toMatch(/is damaged at byte/)
  expect(disk.image()).toEqual(before)
  expect(refused(2)).toBe('recovered')
})

test('no transaction is half there where the disk has all of it, and no key stays held', () => {
  const resolved = { committed: 0, aborted: 0 }
  for (let i = 0; i < 5; i++) {
    const { recovery, faults } = trialOf(`pairs ${i}`)
    expect([i, ...faults]).toEqual([i])
    resolved.committed += recovery.transactions.committed
    resolved.aborted += recovery.transactions.aborted
  }
  expect(resolved.committed).toBeGreaterThan(0)
  expect(resolved.aborted).toBeGreaterThan(0)
})

import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { DATA_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { groupOfStateKey, subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import { RecordReader } from '../../../src/core/storage/log/log-records.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { IS_LONG } from '../../scale.ts'
import { verifiableRanges } from '../../support/simulation/disk-state.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { awaitRepairedLogs } from './log-damage.ts'

// Goal: a node that lost durable data reports the loss and stops, and the cluster continues.
// Method: damage one disk of three in each possible way.

interface Fixture {
  readonly cluster: SimulatedCluster
  readonly victim: SimulatedNode
}

function startCluster(seed: string): Fixture {
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes: 3,
    replicas: 3,
    partitions: 2,
    clients: 1,
    limits: {}
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return { cluster, victim: cluster.nodes[2] as SimulatedNode }
}

function put(cluster: SimulatedCluster, key: string, value: string): boolean {
  let written = false
  const operation = { type: 'put', key: utf8(key), value: utf8(value) } as const
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 4_000, (outcome) => {
    written = outcome.ok
  })
  return cluster.runTo(10_000, () => written)
}

/** A strong read. Returns `-` for an absent key and undefined on failure. */
function get(cluster: SimulatedCluster, key: string): string | undefined {
  let value: string | undefined
  let done = false
  const operation = { kind: 'get', key: utf8(key), consistency: 'strong' } as const
  cluster.clients[0]?.call(operation, 4_000, (outcome) => {
    done = true
    if (outcome.ok && outcome.kind === 'get') value = utf8Text(outcome.record?.value ?? utf8('-'))
  })
  cluster.runTo(10_000, () => done)
  return value
}

/** Expects that the victim exited with a matching error and that the cluster still serves. */
function expectRefused({ cluster, victim }: Fixture, why: RegExp): void {
  expect(victim.server).toBeUndefined()
  expect(victim.fault?.message).toMatch(why)
  expect(victim.fault?.message).toMatch(/empty (data )?directory/)
  expect(put(cluster, 'after', 'the damage')).toBe(true)
  expect(get(cluster, 'after')).toBe('the damage')
}

/** Returns the end offsets of the records in the newest segment. */
function recordEnds(node: SimulatedNode): { name: string; ends: number[] } {
  const name = node.disk.list().findLast((file) => file.endsWith('.segment')) ?? ''
  const reader = new RecordReader(node.disk.read(name, 0, node.disk.size(name)))
  const ends: number[] = []
  for (let at = 0, header = reader.at(0); header !== undefined; header = reader.at(at)) {
    at += header.length
    ends.push(at)
  }
  return { name, ends }
}

test('detects a log truncated at a record boundary', () => {
  const fixture = startCluster('cut log')
  const { cluster, victim } = fixture
  for (let i = 0; i < 20; i++) expect(put(cluster, `key${i}`, 'value')).toBe(true)
  cluster.run(15_000)
  victim.kill(false)
  const { name, ends } = recordEnds(victim)
  victim.disk.truncateAtRest(name, ends.at(-4) ?? 0)
  victim.markDiskLost('cut')
  victim.boot()
  expectRefused(fixture, /the log ends at record \d+, but record \d+ had already been synced/)
})

test('repairs damage in the newest batch once it is recorded as durable', () => {
  const fixture = startCluster('rotten end')
  const { cluster, victim } = fixture
  expect(put(cluster, 'key', 'value')).toBe(true)
  victim.stop()
  cluster.runTo(10_000, () => victim.server === undefined)
  // A checkpoint follows the last flush, and would prove the damage by itself.
  const { name = '', to = 0 } = verifiableRanges(victim).recorded.at(-1) ?? {}
  victim.disk.truncateAtRest(name, to)
  victim.disk.spoil(name, recordEnds(victim).ends.at(-2) ?? 0, new Uint8Array(36))
  victim.boot()
  expect(victim.server?.services.log.damage.findings).toHaveLength(1)
  awaitRepairedLogs(cluster)
  expect(get(cluster, 'key')).toBe('value')
})

/** Copies the victim's disk and lets the peers see newer writes. The result restores the copy. */
function prepareRollback(fixture: Fixture): () => void {
  const { cluster, victim } = fixture
  const disk = victim.disk.image()
  const store = victim.store.image()
  for (let i = 0; i < 10; i++) expect(put(cluster, `key${i}`, 'value')).toBe(true)
  cluster.run(15_000)
  return () => {
    victim.kill(false)
    victim.disk.restore(disk)
    victim.store.restore(store)
    victim.markDiskLost('old image')
  }
}

test('a node on an old copy of its disk is rejected and exits', () => {
  const fixture = startCluster('old image')
  prepareRollback(fixture)()
  fixture.victim.boot()
  fixture.cluster.run(5_000)
  expectRefused(fixture, /its data directory is an older copy/)
})

test('detects an old copy of a disk even after all nodes restarted', () => {
  const fixture = startCluster('old image, all new')
  const rollBack = prepareRollback(fixture)
  for (const node of fixture.cluster.nodes) node.kill()
  rollBack()
  fixture.cluster.boot()
  fixture.cluster.run(5_000)
  expectRefused(fixture, /its data directory is an older copy/)
})

test('at most one of two copies of a disk is admitted', () => {
  const { cluster, victim } = startCluster('two copies')
  cluster.run(3_000)
  victim.kill(false)
  const disk = victim.disk.image()
  const store = victim.store.image()
  victim.boot()
  cluster.run(5_000)
  expect(victim.server?.notReadyReasons).toEqual([])
  // The second copy starts with the same boot count as the first.
  victim.kill(false)
  victim.disk.restore(disk)
  victim.store.restore(store)
  victim.markDiskLost('copied')
  victim.boot()
  cluster.run(5_000)
  expect(victim.server).toBeUndefined()
  expect(victim.fault?.message).toMatch(/a copy of it runs elsewhere/)
})

test('a wiped node is rejected under its old id and backs off', () => {
  const { cluster, victim } = startCluster('wiped')
  expect(put(cluster, 'key', 'value')).toBe(true)
  victim.kill(false)
  victim.wipe()
  victim.markDiskLost('wiped')
  victim.boot()
  cluster.run(60_000)
  expect(victim.server?.membership.isMember).toBe(false)
  expect([...(victim.server?.nodeReplicas.replicas() ?? [])]).toEqual([])
  expect(victim.server?.notReadyReasons.join()).toMatch(/store_mismatch/)
  for (const { server } of cluster.intactNodes) {
    expect(server?.linkLog.refusedCount).toBeGreaterThan(0)
    expect(server?.linkLog.refusedCount).toBeLessThan(120)
  }
  expect(put(cluster, 'key', 'again')).toBe(true)
})

test('a new node at the address of a lost one joins and serves requests', () => {
  const { cluster, victim } = startCluster('new node')
  expect(put(cluster, 'key', 'value')).toBe(true)
  victim.kill(false)
  victim.replace()
  victim.boot()
  cluster.run(10_000)
  expect(victim.server?.notReadyReasons).toEqual([])
  let value: string | undefined
  const operation = { kind: 'get', key: utf8('key'), consistency: 'strong' } as const
  victim.server?.call(operation, { timeoutMs: 4_000 }, (outcome) => {
    if (outcome.ok && outcome.kind === 'get') value = utf8Text(outcome.record?.value ?? utf8('-'))
  })
  cluster.run(1_000)
  expect(value).toBe('value')
})

const isRecordOfKey = (key: Uint8Array): boolean =>
  key[0] === 1 && subKeyOf(key)[0] === DATA_PREFIX[0]

test('a running node exits if it cannot read a block of its store', () => {
  const isRead = (key: Uint8Array): boolean => isRecordOfKey(key) && groupOfStateKey(key) === 1
  for (let seed = 0; seed < (IS_LONG ? 8 : 3); seed++) {
    const { cluster } = startCluster(`rot ${seed}`)
    for (let i = 0; i < 6; i++) expect(put(cluster, `key${i}`, `value${i}`)).toBe(true)
    cluster.run(3_000)
    // Restart to empty the caches.
    for (const node of cluster.nodes) node.kill(false)
    cluster.boot()
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
    cluster.run(5_000)
    const random = seededRandom(`rot ${seed}`)
    const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
    leader?.markDiskLost('rot')
    expect(leader?.store.damageTable(random, ['unreadable'], isRead)).toBe(true)
    for (let i = 0; i < 6; i++) expect(get(cluster, `key${i}`)).toBe(`value${i}`)
    expect(leader?.server === undefined, `seed ${seed}`).toBe(true)
  }
})

test('a failed sync at any point of the startup stops the node', () => {
  let ended = 0
  for (let syncs = 0; syncs < 12; syncs++) {
    const cluster = new SimulatedCluster(new Simulator(`failing sync ${syncs}`), {
      nodes: 3,
      replicas: 3,
      partitions: 1,
      clients: 1,
      limits: {}
    })
    const [, node] = cluster.nodes
    cluster.boot()
    cluster.run(syncs)
    node?.disk.failNextSync()
    cluster.run(2_000)
    if (node?.server === undefined) {
      ended++
      expect(node?.fault?.message).toMatch(/simulated fault/)
      node?.boot()
    }
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
    expect(put(cluster, 'key', 'value')).toBe(true)
  }
  expect(ended).toBe(12)
})

test('a leader exits instead of sending a corrupt log entry', () => {
  const cluster = new SimulatedCluster(new Simulator('rotten entry'), {
    nodes: 3,
    replicas: 3,
    partitions: 1,
    clients: 1,
    limits: { tailBytesMax: 1 }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  const behind = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  if (leader === undefined) throw new Error('there is no leader')
  behind.kill(false)
  const { ends } = recordEnds(leader)
  for (let i = 0; i < 10; i++) expect(put(cluster, `key${i}`, 'value')).toBe(true)
  const { name } = recordEnds(leader)
  leader.markDiskLost('rot')
  for (let at = ends.at(-1) ?? 0; at < leader.disk.size(name); at += 100) {
    leader.disk.flipBit(name, at * 8)
  }
  behind.boot()
  expect(cluster.runTo(20_000, () => leader.server === undefined)).toBe(true)
  expect(leader.fault?.message).toMatch(/a record changed since it was written/)
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  for (let i = 0; i < 10; i++) expect(get(cluster, `key${i}`)).toBe('value')
})

test('unreadable sectors keep a node from starting', () => {
  const fixture = startCluster('bad sectors')
  const { cluster, victim } = fixture
  expect(put(cluster, 'key', 'value')).toBe(true)
  cluster.run(15_000)
  victim.kill(false)
  const { name, ends } = recordEnds(victim)
  victim.disk.corrupt(name, 0, ends[0] ?? 0)
  victim.markDiskLost('bad sector')
  victim.boot()
  expect(victim.server).toBeUndefined()
  expect(victim.fault?.message).toMatch(/cannot read/)
  expect(get(cluster, 'key')).toBe('value')
})

import { expect, test } from 'vitest'
import { RecordKind } from '../../../src/core/storage/log/log-records.ts'
import { segmentName } from '../../../src/core/storage/log/log-segments.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { longTest } from '../../long-test.ts'
import { awaitResult, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { type StoredRecord, syncedRecords } from '../../support/simulation/disk-state.ts'
import { placementProblem } from '../invariants/placement.ts'
import { awaitStableLeaders } from '../links/progress.ts'
import { serverOf } from '../logs/fixture.ts'
import { awaitRepairedLogs, recordWith, spoilValue } from './log-damage.ts'
import { Fixture, HOST, KEYS } from './repair-fixture.ts'
import { CheckedCalls } from './row-damage.ts'

// Damaged log records cost nothing while a state covers them or a replica has a copy. No node is
// exempt from the invariants here.

const NO_FLUSHES = { limits: { flushMs: 3_600_000 } }
const VALUES = ['<value 0>', '<value 1>', '<value 2>', '<value 3>', '<value 4>'] as const

/** Each value gets a record of its own. */
function writeValues({ calls }: Pick<Fixture, 'calls'>): void {
  for (const [i, value] of VALUES.entries()) {
    calls.put(KEYS[i] as string, value)
    calls.finish()
  }
}

function zeroFrom(node: SimulatedNode, value: string, bytes: number): void {
  const { name, offset } = recordWith(node, value) as StoredRecord
  node.disk.spoil(name, offset, new Uint8Array(bytes))
}

/** Like the releases up to 0.3, the nodes then write checkpoints only to begin a segment. */
function omitCheckpoints(nodes: readonly SimulatedNode[]): void {
  for (const node of nodes) serverOf(node).services.log.checkpoint = () => false
}

function expectRepaired(fixture: Fixture): number {
  awaitRepairedLogs(fixture.cluster)
  return fixture.expectIntact()
}

test('nodes that have all lost different unflushed entries fetch them from each other', () => {
  const fixture = new Fixture(NO_FLUSHES)
  writeValues(fixture)
  fixture.cluster.run(1_500)
  fixture.restartAll((node, i) => spoilValue(node, VALUES[i] as string))
  expect(expectRepaired(fixture)).toBe(0)
})

/** Damages the entries from the one with `value` to the last. */
function spoilLastEntries(node: SimulatedNode, value: string): void {
  const { sequence } = (recordWith(node, value) as StoredRecord).header
  for (const { name, offset, header } of syncedRecords(node)) {
    if (header.kind === RecordKind.entries && header.group === HOST && header.sequence >= sequence)
      node.disk.spoil(name, offset + header.length - 4, new Uint8Array(4).fill(0x55))
  }
}

test.each([
  ['before them', '<unflushed>'],
  ['among them', VALUES[4]]
])('a replica fetches its last entries if others need its state, which ends %s', (_, lost) => {
  const fixture = new Fixture(NO_FLUSHES)
  awaitStableLeaders(fixture.cluster)
  const { leader, nodes, calls, cluster } = fixture
  writeValues(fixture)
  awaitResult(cluster, (done) => serverOf(leader).services.flusher.flush(() => done(true)))
  calls.put(KEYS[0] as string, '<unflushed>')
  calls.finish()
  cluster.run(1_500)
  // A later record shows that the last entry was synced.
  for (const node of nodes) serverOf(node).services.log.rotate()
  cluster.run(500)
  fixture.restartAll((node) => {
    spoilValue(node, VALUES[2])
    if (node === leader) spoilLastEntries(node, lost)
  })
  const layout = serverOf(leader).services.log.layoutOf(HOST)
  expect(layout?.holes()).toHaveLength(2)
  expect(layout?.termAt(layout.last)).toBeUndefined()
  expectRepaired(fixture)
})

test('a zeroed sector of flushed records on all nodes costs nothing', () => {
  const fixture = new Fixture()
  writeValues(fixture)
  fixture.write(KEYS.slice(VALUES.length), 'second')
  fixture.restartAll((node, i) => zeroFrom(node, VALUES[i] as string, 512))
  expect(expectRepaired(fixture)).toBe(0)
  fixture.cluster.run(3_000)
  fixture.restartAll(() => {})
  for (const node of fixture.nodes) expect(serverOf(node).services.log.damage.findings).toEqual([])
})

test('running nodes drop their damaged log records before `replicas` is lowered', () => {
  const fixture = new Fixture()
  const { cluster, calls, nodes } = fixture
  writeValues(fixture)
  cluster.run(2_500)
  for (const [i, node] of nodes.entries()) spoilValue(node, VALUES[i] as string)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 1 } })).toBe('')
  cluster.run(1_000)
  expect(cluster.runTo(60_000, () => placementProblem(cluster) === undefined)).toBe(true)
  const keepers = nodes.filter((node) => serverOf(node).nodeReplicas.getLog(HOST) !== undefined)
  fixture.restartAll(() => {})
  expect(keepers.map((node) => serverOf(node).services.log.damage.findings)).toEqual([[]])
  for (const key of KEYS) calls.get(key)
  calls.finish()
})

longTest('a follower gets lost entries again from a leader that has its acknowledgements', () => {
  const fixture = new Fixture(NO_FLUSHES)
  writeValues(fixture)
  fixture.cluster.run(1_500)
  const follower = fixture.nodes.find((node) => node !== fixture.leader) as SimulatedNode
  follower.kill()
  spoilValue(follower, VALUES[1])
  follower.boot()
  expect(expectRepaired(fixture)).toBe(0)
})

/** Zeroes the log from the record with `value` to its end. */
function zeroEnd(node: SimulatedNode, value: string): void {
  const { name, offset } = recordWith(node, value) as StoredRecord
  zeroFrom(node, value, node.disk.size(name) - offset)
}

test.each(['leader', 'follower'])('a %s whose log has a damaged end rejoins', (role) => {
  const fixture = new Fixture()
  writeValues(fixture)
  fixture.cluster.run(2_500)
  const isVictim = (node: SimulatedNode) => (node === fixture.leader) === (role === 'leader')
  const victim = fixture.nodes.find(isVictim) as SimulatedNode
  victim.kill()
  zeroEnd(victim, VALUES[3])
  victim.boot()
  expectRepaired(fixture)
})

/** The leader and one follower commit the values, and all nodes are then killed. */
function withValuesOnTwoNodes(fixture: Fixture) {
  const { leader, nodes, cluster } = fixture
  const [follower, absent] = nodes.filter((node) => node !== leader) as [
    SimulatedNode,
    SimulatedNode
  ]
  omitCheckpoints(nodes)
  absent.kill()
  writeValues(fixture)
  cluster.run(2_500)
  for (const node of nodes) node.kill()
  return { leader, follower, absent }
}

/** Without flushes, only the file of the next segment shows that the end had been synced. */
function zeroEndBeforeRotation(node: SimulatedNode): void {
  node.disk.restore(new Map([...node.disk.image(), [segmentName(2), new Uint8Array(0)]]))
  zeroEnd(node, VALUES[0])
}

test.each([
  ['entries', (node: SimulatedNode) => spoilValue(node, VALUES[0])],
  ['a sector', (node: SimulatedNode) => zeroFrom(node, VALUES[0], 512)],
  ['its last records', zeroEndBeforeRotation]
])('a replica that has lost %s elects no leader without them, even after a restart', (_, spoil) => {
  const fixture = new Fixture(NO_FLUSHES)
  const { leader, follower, absent } = withValuesOnTwoNodes(fixture)
  spoil(follower)
  absent.boot()
  for (let start = 0; start < 2; start++) {
    follower.kill()
    follower.boot()
    expect(serverOf(follower).membership.identity.lostRecords?.map(([log]) => log)).toContain(HOST)
    const leads = (node: SimulatedNode) =>
      node.server?.nodeReplicas.getLog(HOST)?.raft.isLeader === true
    expect(fixture.cluster.runTo(5_000, () => fixture.nodes.some(leads))).toBe(false)
    // Only the identity then tells of the loss.
    serverOf(follower).services.log.rotate()
  }
  leader.boot()
  expectRepaired(fixture)
})

longTest('without checkpoints, damage in the data of flushed entries costs nothing', () => {
  const fixture = new Fixture()
  omitCheckpoints(fixture.nodes)
  writeValues(fixture)
  fixture.cluster.run(2_500)
  fixture.restartAll((node) => {
    for (const value of VALUES.slice(1)) spoilValue(node, value)
  })
  expect(expectRepaired(fixture)).toBe(0)
})

longTest('a leader that reads a damaged record sends a snapshot instead', () => {
  const fixture = new Fixture()
  const { leader, nodes, cluster } = fixture
  const follower = nodes.find((node) => node !== leader) as SimulatedNode
  follower.kill()
  writeValues(fixture)
  cluster.run(2_500)
  // Only a new leader has none of the entries in memory.
  const others = nodes.filter((node) => node !== follower)
  for (const node of others) node.kill()
  for (const node of others) node.boot()
  cluster.run(5_000)
  for (const node of others) spoilValue(node, VALUES[1])
  follower.boot()
  expect(expectRepaired(fixture)).toBeGreaterThan(0)
  expect(others.map(({ boots }) => boots)).toEqual([2, 2])
})

function singleNode(limits = {}) {
  const seed = expect.getState().currentTestName ?? ''
  const cluster = startCluster(seed, 1, 0, { replicas: 1, partitions: 2, logs: 1, limits })
  const calls = new CheckedCalls(cluster)
  writeValues({ calls })
  cluster.run(2_500)
  const node = cluster.nodes[0] as SimulatedNode
  node.kill()
  return { cluster, calls, node }
}

test('a single node needs no record that its state and a checkpoint cover', () => {
  const { cluster, calls, node } = singleNode()
  const records = syncedRecords(node)
  const { name, offset, header } = records.findLast(
    (one) => one.header.kind === RecordKind.entries
  ) as StoredRecord
  node.disk.spoil(name, 0, new Uint8Array(offset + header.length))
  node.boot()
  awaitRepairedLogs(cluster)
  for (const key of KEYS.slice(0, VALUES.length)) calls.get(key)
  calls.finish()
})

test('damage that costs no replica anything is logged as repaired', () => {
  const messages: string[] = []
  const fixture = new Fixture({ logger: { log: (_, message) => void messages.push(message) } })
  const [node] = fixture.nodes
  node.kill()
  const [{ name, offset }] = syncedRecords(node) as [StoredRecord]
  node.disk.flipBit(name, 8 * offset + 100)
  node.boot()
  expect(messages.filter((message) => message.startsWith('log '))).toEqual([
    'log segment damaged',
    'log repaired'
  ])
})

test('a single node refuses to serve without an unflushed entry, and advises keeping it', () => {
  const { cluster, node } = singleNode(NO_FLUSHES.limits)
  spoilValue(node, VALUES[1])
  node.markDiskLost('rot')
  for (let start = 0; start < 2; start++) {
    node.boot()
    cluster.run(2_000)
    expect(node.server).toBeUndefined()
    expect(node.fault?.message).toMatch(/is damaged at byte .* Keep this data directory/)
  }
})

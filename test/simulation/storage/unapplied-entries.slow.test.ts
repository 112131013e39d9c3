import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { limitStoreAndLog } from '../faults/disk-space.ts'
import { SMALL_LOG_LIMITS } from '../faults/small-disks.ts'
import { serverOf } from '../logs/fixture.ts'
import { Fixture, HOST, isDamaged, KEYS, LARGE } from './repair-fixture.ts'

// A damaged replica flushes nothing, so its log is its only copy of the writes that it has
// acknowledged. No node is exempt from the invariants here.

const SHORT_LOG = { logBytesMax: 20_000, segmentBytes: 4_096 }
const VALUE = 'x'.repeat(2_000)
const { diskLowBytes: LOW_BYTES } = SMALL_LOG_LIMITS

const logOn = ({ server }: SimulatedNode) => server?.nodeReplicas.getLog(HOST)

function flipBitsAndRead({ cluster }: Fixture, node: SimulatedNode): void {
  const [file = ''] = node.disk.list().filter(isValueFile)
  // The checksum would let a sole replica correct a single bit.
  for (const bit of [80_000, 90_000]) node.disk.flipBit(file, bit)
  const read = { kind: 'get', key: utf8('large'), consistency: 'eventual' } as const
  awaitResult(cluster, (done) => serverOf(node).call(read, { timeoutMs: 5_000 }, done))
}

/** Damages a value of a follower, which gets no repair until `allowRepair` or a restart. */
function damageFollower(fixture: Fixture) {
  const { leader, nodes } = fixture
  const followers = nodes.filter((node) => node !== leader && logOn(node) !== undefined)
  const [damaged, other, ...rest] = followers as [SimulatedNode, SimulatedNode, ...SimulatedNode[]]
  fixture.write(['large'], LARGE)
  const { repairs, incoming } = serverOf(damaged).services
  Object.assign(repairs, { start: () => {}, tick: () => {} })
  Object.assign(incoming, { chunk: () => {} })
  flipBitsAndRead(fixture, damaged)
  expect(isDamaged(damaged)).toBe(true)
  const allowRepair = (): void => {
    for (const name of ['start', 'tick']) Reflect.deleteProperty(repairs, name)
    Reflect.deleteProperty(incoming, 'chunk')
  }
  return { leader, damaged, other, rest, allowRepair }
}

/** Leaves the nodes time to truncate their logs between the writes. */
function writeSlowly(fixture: Fixture, keys: readonly string[]): void {
  for (let i = 0; i < keys.length; i += 4) fixture.write(keys.slice(i, i + 4), VALUE)
}

const succeeds = ({ cluster }: Fixture, operation: CallOperation): boolean =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 3_000, ({ ok }) => done(ok)))

test.each([
  ['its log is at its limit', SHORT_LOG, Number.POSITIVE_INFINITY],
  ['its disk is low', { ...SMALL_LOG_LIMITS, segmentBytes: 4_096 }, 0.95 * LOW_BYTES]
])('writes that a damaged replica has acknowledged survive the leader if %s', (_, limits, free) => {
  const fixture = new Fixture({ limits })
  const { leader, damaged, other } = damageFollower(fixture)
  const restore = limitStoreAndLog(damaged, free)
  other.kill()
  writeSlowly(fixture, KEYS.slice(0, 20))
  leader.kill()
  restore()
  damaged.kill()
  for (const node of [damaged, other]) node.boot()
  for (const key of KEYS) fixture.calls.get(key)
  fixture.calls.finish()
})

test('a damaged replica that no majority needs keeps its log short by storing no more', () => {
  const fixture = new Fixture({ limits: SHORT_LOG })
  const { damaged, allowRepair } = damageFollower(fixture)
  writeSlowly(fixture, KEYS)
  expect(serverOf(damaged).services.log.bytes).toBeLessThan(2 * SHORT_LOG.logBytesMax)
  allowRepair()
  fixture.expectIntact()
})

test('a damaged replica that the majority needs leaves room for its rebuild', () => {
  const fixture = new Fixture({ limits: SMALL_LOG_LIMITS })
  const { damaged, other, allowRepair } = damageFollower(fixture)
  limitStoreAndLog(damaged, 0.6 * LOW_BYTES)
  other.kill()
  // Unlike puts, deletes are accepted until a disk is full.
  const operation = { type: 'delete', key: utf8('x'.repeat(500)) } as const
  let deletes = 0
  while (deletes < 1_000 && succeeds(fixture, { kind: 'mutate', operation })) {
    fixture.cluster.run(100)
    deletes++
  }
  expect(deletes).toBeGreaterThan(20)
  expect(deletes).toBeLessThan(1_000)
  expect(serverOf(damaged).diskMonitor.level).toBe('low')
  allowRepair()
  other.boot()
  expect(fixture.cluster.runTo(90_000, () => !isDamaged(damaged))).toBe(true)
  fixture.expectIntact()
})

test('one of five replicas stores entries beyond its limit only while two others are down', () => {
  const fixture = new Fixture({ nodes: 5, replicas: 5, limits: SHORT_LOG })
  const { leader, damaged, other, rest, allowRepair } = damageFollower(fixture)
  const down = [other, rest[0] as SimulatedNode]
  const lastIndexOn = (node: SimulatedNode) => logOn(node)?.raft.status.lastIndex ?? 0
  for (const node of down) node.kill()
  writeSlowly(fixture, KEYS.slice(0, 20))
  expect(serverOf(damaged).services.log.bytes).toBeGreaterThan(2 * SHORT_LOG.logBytesMax)
  other.boot()
  fixture.cluster.run(10_000)
  const stored = lastIndexOn(damaged)
  writeSlowly(fixture, KEYS.slice(20, 28))
  expect(lastIndexOn(leader)).toBeGreaterThan(stored)
  expect(lastIndexOn(damaged)).toBe(stored)
  allowRepair()
  down[1]?.boot()
  fixture.expectIntact()
})

test('a damaged replica with a log beyond its limit helps to replace a lost node', () => {
  const moves = { replaceAfterMs: 20_000 }
  const fixture = new Fixture({ nodes: 4, placement: 'spares', limits: SHORT_LOG, moves })
  const { leader, damaged, other, allowRepair } = damageFollower(fixture)
  const members = () => logOn(leader)?.raft.configuration.members ?? []
  other.kill()
  writeSlowly(fixture, KEYS.slice(0, 20))
  expect(serverOf(damaged).services.log.bytes).toBeGreaterThan(2 * SHORT_LOG.logBytesMax)
  const isReplaced = () => members().every(({ node, voter }) => voter && node !== other.name)
  expect(fixture.cluster.runTo(60_000, isReplaced)).toBe(true)
  expect(members()).toHaveLength(3)
  allowRepair()
  expect(fixture.cluster.runTo(60_000, () => !isDamaged(damaged))).toBe(true)
  for (const key of KEYS) fixture.calls.get(key)
  fixture.calls.finish()
})

test('a sole replica with a damaged value keeps all other writes, and its log stays short', () => {
  const fixture = new Fixture({ nodes: 1, replicas: 1, limits: SHORT_LOG })
  const [node] = fixture.nodes
  fixture.write(['large'], LARGE)
  flipBitsAndRead(fixture, node)
  expect(succeeds(fixture, { kind: 'get', key: utf8('large'), consistency: 'strong' })).toBe(false)
  writeSlowly(fixture, KEYS.slice(0, 20))
  expect(serverOf(node).services.log.bytes).toBeLessThan(2 * SHORT_LOG.logBytesMax)
  fixture.restartAll(() => {})
  for (const key of KEYS) fixture.calls.get(key)
  fixture.calls.finish()
})

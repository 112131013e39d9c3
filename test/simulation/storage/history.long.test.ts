import { expect, test } from 'vitest'
import { ClusterCut } from '../../../src/client/operations/moments/cut.ts'
import { blockKey, HISTORY_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, requestChange } from '../../support/simulation/cluster.ts'
import { ONE_NODE } from '../../support/simulation/program.ts'
import { logsOn, serverOf } from '../logs/fixture.ts'
import {
  HOUR_MS,
  historiesOn,
  historyBytesOn,
  MIB,
  setSettings,
  WITH_HISTORY
} from './history-fixture.ts'
import { damage, Fixture, HOST, KEYS, keyIn, LARGE, SCRUBS } from './repair-fixture.ts'
import { awaitScrubs, damageRow, storeKeyOf } from './row-damage.ts'

// Goal: the history is as durable as the keys, but never costs them their space or availability.

const fileBytesOn = (node: SimulatedNode): number => serverOf(node).services.cache.values.fileBytes

test('a log keeps about as much history as its limit', () => {
  const fixture = new Fixture({ ...ONE_NODE, history: { historyMs: HOUR_MS, historyBytes: MIB } })
  for (let round = 0; round < 3; round++) {
    fixture.write(KEYS, 'x'.repeat(30_000))
    expect(historyBytesOn(fixture.leader)).toBeLessThanOrEqual(MIB)
    expect(historyBytesOn(fixture.leader)).toBeGreaterThan(0.9 * MIB)
  }
  fixture.expectIntact()
})

test('the history survives a split, a merge, a crash of all nodes and a move', () => {
  const fixture = new Fixture({
    ...WITH_HISTORY,
    nodes: 4,
    spares: 1,
    changesLogs: true,
    moves: {}
  })
  const { cluster, nodes } = fixture
  const added = cluster.nodes[3] as SimulatedNode
  for (const logs of [4, 1]) {
    setSettings(fixture, { logs })
    fixture.write(KEYS, 'x'.repeat(1_000))
    expect(cluster.runTo(60_000, () => logsOn(nodes[0]).length === logs)).toBe(true)
  }
  fixture.write(KEYS.slice(0, 1), 'x'.repeat(MIB))
  fixture.write(KEYS.slice(0, 1), 'y'.repeat(MIB))
  const bytes = historyBytesOn(nodes[0])
  for (const node of nodes.slice(0, 3)) node.kill()
  for (const node of nodes) node.boot()
  expect(cluster.runTo(30_000, () => cluster.isHealthy)).toBe(true)
  expect(requestChange(cluster, { type: 'drain', node: nodes[0].name })).toBe('')
  expect(cluster.runTo(120_000, () => historyBytesOn(added) === bytes)).toBe(true)
  const counts = historiesOn(added).flatMap((history) =>
    Array.from({ length: history.endBlock }, (_, block) => history.read(block).changes.length)
  )
  expect(counts.reduce((a, b) => a + b)).toBe(3 * KEYS.length + 2)
})

test.each(['value', 'key', 'lost'] as const)(
  'replicas repair rows of the history for each other: %s',
  (kind) => {
    const fixture = new Fixture({ ...WITH_HISTORY, ...SCRUBS })
    fixture.write(KEYS, 'x'.repeat(9_000))
    const bytes = historyBytesOn(fixture.leader)
    fixture.restartAll((node, i) =>
      damageRow(node, storeKeyOf(node, 2, i === 0 ? HISTORY_PREFIX : blockKey(i)), kind)
    )
    awaitScrubs(fixture.cluster)
    expect(fixture.expectIntact()).toBe(0)
    expect(fixture.nodes.map(historyBytesOn)).toEqual([bytes, bytes, bytes])
  }
)

test.each([
  { ...ONE_NODE, isAtRest: false },
  { ...ONE_NODE, isAtRest: true },
  { nodes: 3, isAtRest: false }
])(
  'a block without an intact copy costs only the history up to it: %j',
  ({ isAtRest, ...shape }) => {
    const fixture = new Fixture({ ...shape, ...WITH_HISTORY, ...SCRUBS })
    fixture.write(KEYS, 'x'.repeat(9_000))
    const flip = (node: SimulatedNode) => damageRow(node, storeKeyOf(node, 2, blockKey(1)), 'value')
    if (isAtRest) fixture.restartAll(flip)
    else fixture.nodes.forEach(flip)
    const hasDropped = ({ server }: SimulatedNode) =>
      server?.nodeReplicas.get(2)?.state.history.firstBlock === 2
    expect(fixture.cluster.runTo(30_000, () => fixture.nodes.every(hasDropped))).toBe(true)
    fixture.expectIntact()
  }
)

test('a key in quarantine can be overwritten, and the history goes on', () => {
  const fixture = new Fixture({ ...WITH_HISTORY, ...SCRUBS })
  const { cluster, nodes } = fixture
  fixture.write([keyIn(2)], LARGE)
  for (const node of nodes) damage(node, keyIn(2))
  const serves = ({ server }: SimulatedNode) =>
    server?.nodeReplicas.get(2)?.hasState && server.nodeReplicas.get(2)?.state.quarantine
  expect(cluster.runTo(30_000, () => nodes.every(serves))).toBe(true)
  fixture.write([keyIn(2)], 'new')
  fixture.expectIntact()
  const { history } = serverOf(fixture.leader).nodeReplicas.get(2)?.state ?? {}
  expect(history?.bytes).toBeGreaterThan(2 * LARGE.length)
})

test('a node that was down while history was off erases its files, once', () => {
  const fixture = new Fixture(WITH_HISTORY)
  const { cluster } = fixture
  const [node] = fixture.nodes
  const isPending = () => serverOf(node).services.erasure.isPending
  // The values stay in the tables, so the value files have only the history and the large one.
  fixture.write(KEYS, 'x'.repeat(450))
  fixture.write([keyIn(2)], LARGE)
  node.kill()
  for (const historyMs of [0, HOUR_MS]) setSettings(fixture, { historyMs })
  node.boot()
  expect(cluster.runTo(10_000, isPending)).toBe(true)
  expect(cluster.runTo(30_000, () => !isPending())).toBe(true)
  expect(fileBytesOn(node)).toBeLessThan(LARGE.length + 100)
  cluster.run(1_000)
  node.kill()
  node.boot()
  expect(cluster.runTo(3_000, isPending)).toBe(false)
})

test('the history does not count towards the size of a log', () => {
  const fixture = new Fixture({ ...ONE_NODE, ...WITH_HISTORY })
  for (let round = 0; round < 12; round++) fixture.write([keyIn(2)], 'x'.repeat(MIB))
  fixture.cluster.run(15_000)
  const { placements = [] } = serverOf(fixture.leader).membership.map ?? {}
  expect(placements[HOST]).not.toHaveProperty('size')
})

test.each([ONE_NODE, { nodes: 3 }])('a rewind that meets a lost block fails alone: %j', (shape) => {
  const fixture = new Fixture({ ...shape, ...WITH_HISTORY })
  const { cluster, nodes, leader } = fixture
  const { router } = cluster.clients[0] as SimulatedClient
  const stamp = serverOf(leader).nodeReplicas.stamps.highest
  fixture.write(KEYS, 'x'.repeat(9_000))
  for (const node of nodes) damageRow(node, storeKeyOf(node, 2, blockKey(1)), 'value')
  const options = { partitions: 4, prefix: new Uint8Array(0), timeoutMs: 20_000, stamp }
  const outcome = awaitResult(cluster, (done) => new ClusterCut(router, options).take(done))
  expect(outcome).toMatchObject({ failure: { code: 'compacted' } })
  fixture.expectIntact()
})

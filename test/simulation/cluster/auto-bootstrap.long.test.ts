import { expect, test } from 'vitest'
import {
  readBootstrapMap,
  readIdentity,
  readMap
} from '../../../src/core/mesh/identity/identity.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { clusterOf, FormationFixture, type Options, reasons } from '../harness/formation-fixture.ts'

// Goal: nodes started with identical flags form exactly one cluster, in any start order. Method:
// kill, wipe and restart them at random and after every bootstrap write.

const NAMES = ['node1', 'node2', 'node3']
const SAME: Options = { bootstrap: 'auto', seeds: NAMES, keepsFlags: true }

function createNodes(seed: string): FormationFixture {
  const fixture = new FormationFixture(seed)
  for (const name of NAMES) fixture.node(name, SAME)
  return fixture
}

/** Expects that all nodes are ready and in the same cluster. */
function expectOne(fixture: FormationFixture): void {
  expect(fixture.nodes.map(reasons)).toEqual(fixture.nodes.map(() => []))
  expect(new Set(fixture.nodes.map(clusterOf)).size).toBe(1)
}

const ORDERS = [
  [0, 1, 2],
  [2, 1, 0],
  [1, 2, 0],
  [0, 2, 1]
]
test.each(ORDERS)('nodes %i, %i and %i, started in this order, form one cluster', (...order) => {
  const fixture = createNodes(`order ${order.join('')}`)
  const [first, second, late] = order.map((i) => fixture.nodes[i] as SimulatedNode)
  first?.boot()
  fixture.run(3_000)
  second?.boot()
  fixture.run(30_000)
  for (const node of [first, second]) {
    expect(clusterOf(node as SimulatedNode)).toBe('')
    expect(reasons(node as SimulatedNode).join()).toContain(`the seed /sim/${late?.name}`)
  }
  late?.boot()
  fixture.run(8_000)
  expectOne(fixture)
  expect(fixture.serves('node2', 'value')).toBe(true)
})

test('a node that is not a seed joins, even if it starts first', () => {
  const fixture = createNodes('fourth')
  fixture.node('node0', SAME).boot()
  fixture.run(5_000)
  for (const node of fixture.nodes.slice(0, 3)) node.boot()
  fixture.run(15_000)
  expectOne(fixture)
  expect(fixture.nodes[0]?.server?.membership.map?.nodes.length).toBe(4)
})

test('seeds may repeat and may include a node id', () => {
  const fixture = new FormationFixture('twice')
  const seeds = [...NAMES, 'node1', 'node2/p2p/node2', 'node3/p2p/node3b', 'node1/p2p/node1']
  for (const name of NAMES) fixture.node(name, { ...SAME, seeds }).boot()
  fixture.run(10_000)
  expectOne(fixture)
})

test.each([0, 1, 2])('node %i rejoins under a new id after losing its disk', (i) => {
  const fixture = createNodes(`lost ${i}`)
  for (const node of fixture.nodes) node.boot()
  fixture.run(10_000)
  expectOne(fixture)
  expect(fixture.serves('node1', 'kept')).toBe(true)
  const cluster = clusterOf(fixture.nodes[0] as SimulatedNode)
  // All nodes stop, and the wiped node starts first.
  for (const node of fixture.nodes) node.kill()
  const lost = fixture.nodes[i] as SimulatedNode
  lost.replace()
  lost.boot()
  fixture.run(20_000)
  expect(clusterOf(lost)).toBe('')
  for (const node of fixture.nodes) if (node !== lost) node.boot()
  fixture.run(20_000)
  expectOne(fixture)
  expect(clusterOf(lost)).toBe(cluster)
  expect(fixture.read('node1')).toBe('kept')
})

/**
 * With three replicas, `node` may lose its disk only if no other member has lost one. A cluster
 * that only `node` knows of disappears with its disk and is ignored.
 */
function canLose(fixture: FormationFixture, node: SimulatedNode): boolean {
  const stores = new Set(fixture.nodes.map(storeOf))
  for (const { disk } of fixture.nodes.filter((other) => other !== node)) {
    for (const map of [readBootstrapMap(disk), readMap(disk)]) {
      const lost = map?.nodes.filter(({ storeId }) => !stores.has(storeId)) ?? []
      if (lost.length > 0) return false
    }
  }
  return true
}

const storeOf = ({ disk }: SimulatedNode): string | undefined => readIdentity(disk)?.storeId

class Killed extends Error {}

/** Runs until `node` writes `file` while bootstrapping a cluster. */
function runTo(fixture: FormationFixture, node: SimulatedNode, file: string): void {
  const replace = node.disk.replace.bind(node.disk)
  node.disk.replace = (name, bytes) => {
    replace(name, bytes)
    if (name === file && readBootstrapMap(node.disk) !== undefined) throw new Killed(file)
  }
  expect(() => fixture.run(20_000)).toThrow(Killed)
  node.disk.replace = replace
}

const LOSSES = [false, true] as const
const WRITTEN = ['founding-map', 'cluster-map', 'identity.json']
const ENDS = WRITTEN.flatMap((file) => LOSSES.map((loses) => ({ file, loses })))
test.each(ENDS)('the first node dies after writing $file; disk lost: $loses', (end) => {
  const fixture = createNodes(`ends behind ${end.file} ${end.loses}`)
  for (const node of fixture.nodes) node.boot()
  const [first] = fixture.nodes as [SimulatedNode]
  runTo(fixture, first, end.file)
  first.kill(false)
  // The replacement has the highest id, so another node has to bootstrap.
  if (end.loses) first.replace('node9')
  first.boot()
  fixture.run(20_000)
  expectOne(fixture)
  expect(fixture.ended).toEqual([])
})

const PARTIAL_DELIVERIES = [1, 2].flatMap((receiver) =>
  LOSSES.map((loses) => ({ receiver, loses }))
)
test.each(PARTIAL_DELIVERIES)('only node $receiver gets the map; disk lost: $loses', (end) => {
  const fixture = createNodes(`told ${end.receiver} ${end.loses}`)
  for (const node of fixture.nodes) node.boot()
  const [first] = fixture.nodes as [SimulatedNode]
  const receiver = fixture.nodes[end.receiver] as SimulatedNode
  const other = fixture.nodes[3 - end.receiver] as SimulatedNode
  // Partition `first` from `other` as soon as `first` bootstraps.
  let heal = (): void => {}
  const replace = first.disk.replace.bind(first.disk)
  first.disk.replace = (name, bytes) => {
    replace(name, bytes)
    if (name === 'founding-map') heal = fixture.network.partition([first.name], [other.name])
  }
  for (let ms = 0; clusterOf(receiver) === '' && ms < 20_000; ms++) fixture.run(1)
  expect([clusterOf(receiver), clusterOf(other)]).toEqual([clusterOf(first), ''])
  // Pause the receiver, so that it cannot pass the map on.
  receiver.process?.pause(4_000)
  first.kill(false)
  first.disk.replace = replace
  heal()
  // The replacement has the highest id, so another node has to bootstrap.
  if (end.loses) first.replace('node9')
  first.boot()
  fixture.run(20_000)
  expectOne(fixture)
  expect(fixture.ended).toEqual([])
})

const SEEDS = Array.from({ length: scaled(3, 40) }, (_, i) => i)
test.each(SEEDS)('nodes form one cluster despite random kills and wipes: seed %i', (seed) => {
  const fixture = createNodes(`chance ${seed}`)
  const random = fixture.sim.random.fork('chance')
  for (let step = 0; step < 60; step++) {
    const node = fixture.nodes[random.below(3)] as SimulatedNode
    const what = random.below(8)
    if (node.server === undefined) {
      if (what < 2 && canLose(fixture, node)) node.replace(`node${random.below(10)}${step}`)
      node.boot()
    } else if (what < 2) node.kill()
    else if (what < 3) node.process?.pause(random.below(4_000))
    fixture.run(random.below([20, 200, 1_500][random.below(3)] as number))
    const serving = fixture.nodes.filter(
      (one) => one.server !== undefined && one.server.notReadyReasons.length === 0
    )
    expect(new Set(serving.map(clusterOf)).size).toBeLessThanOrEqual(1)
  }
  for (const node of fixture.nodes) if (node.server === undefined) node.boot()
  fixture.run(30_000)
  expectOne(fixture)
  expect(fixture.ended).toEqual([])
})

test('clients of a deleted cluster do not block the bootstrap of a new one', () => {
  const fixture = createNodes('rebuilt')
  for (const node of fixture.nodes) node.boot()
  fixture.run(10_000)
  const before = clusterOf(fixture.nodes[0] as SimulatedNode)
  const clients = NAMES.map((seed) => fixture.client(seed))
  const write = (): void => {
    const operation = { type: 'put', key: Uint8Array.of(1), value: Uint8Array.of(1) } as const
    for (const client of clients) client.call({ kind: 'mutate', operation }, 2_000, () => {})
  }
  write()
  fixture.run(1_000)
  for (const node of fixture.nodes) {
    node.kill()
    node.replace()
  }
  for (const node of fixture.nodes) node.boot()
  for (let seconds = 0; seconds < 15; seconds++) {
    write()
    fixture.run(1_000)
  }
  expectOne(fixture)
  expect(clusterOf(fixture.nodes[0] as SimulatedNode)).not.toBe(before)
})

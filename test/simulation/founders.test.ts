import { expect, test } from 'vitest'
import { readBootstrapMap, readIdentity, readMap } from '../../src/server/data/identity.ts'
import type { SimulatedNode } from '../../src/simulation/node.ts'
import { clusterOf, type Options, reasons, Stage } from './formation-stage.ts'

// Goal: nodes that are all started by the same line form exactly one cluster, whichever is there
// first, and whatever becomes of them meanwhile. Method: they start, are killed, lose their disks
// and start again, by chance and at every write that matters.

const NAMES = ['node1', 'node2', 'node3']
const SAME: Options = { bootstrap: 'auto', seeds: NAMES, keepsFlags: true }

function founders(seed: string): Stage {
  const stage = new Stage(seed)
  for (const name of NAMES) stage.node(name, SAME)
  return stage
}

/** All of them serve in one cluster. */
function expectOne(stage: Stage): void {
  expect(stage.nodes.map(reasons)).toEqual(stage.nodes.map(() => []))
  expect(new Set(stage.nodes.map(clusterOf)).size).toBe(1)
}

const ORDERS = [
  [0, 1, 2],
  [2, 1, 0],
  [1, 2, 0],
  [0, 2, 1]
]
test.each(ORDERS)('nodes %i, %i and %i, started in this order, form one cluster', (...order) => {
  const stage = founders(`order ${order.join('')}`)
  const [first, second, late] = order.map((i) => stage.nodes[i] as SimulatedNode)
  first?.boot()
  stage.run(3_000)
  second?.boot()
  stage.run(30_000)
  for (const node of [first, second]) {
    expect(clusterOf(node as SimulatedNode)).toBe('')
    expect(reasons(node as SimulatedNode).join()).toContain(`the seed /sim/${late?.name}`)
  }
  late?.boot()
  stage.run(8_000)
  expectOne(stage)
  expect(stage.serves('node2', 'value')).toBe(true)
})

test('a node that is no seed joins, also when it is there first', () => {
  const stage = founders('fourth')
  stage.node('node0', SAME).boot()
  stage.run(5_000)
  for (const node of stage.nodes.slice(0, 3)) node.boot()
  stage.run(15_000)
  expectOne(stage)
  expect(stage.nodes[0]?.machine?.membership.map?.nodes.length).toBe(4)
})

test('seeds may be given twice, and with the id of a node', () => {
  const stage = new Stage('twice')
  const seeds = [...NAMES, 'node1', 'node2/p2p/node2', 'node3/p2p/node3b', 'node1/p2p/node1']
  for (const name of NAMES) stage.node(name, { ...SAME, seeds }).boot()
  stage.run(10_000)
  expectOne(stage)
})

test.each([0, 1, 2])('node %i lost its disk: it joins the cluster as another node', (i) => {
  const stage = founders(`lost ${i}`)
  for (const node of stage.nodes) node.boot()
  stage.run(10_000)
  expectOne(stage)
  expect(stage.serves('node1', 'kept')).toBe(true)
  const cluster = clusterOf(stage.nodes[0] as SimulatedNode)
  // All end, and the one without data is there first.
  for (const node of stage.nodes) node.kill()
  const lost = stage.nodes[i] as SimulatedNode
  lost.replace()
  lost.boot()
  stage.run(20_000)
  expect(clusterOf(lost)).toBe('')
  for (const node of stage.nodes) if (node !== lost) node.boot()
  stage.run(20_000)
  expectOne(stage)
  expect(clusterOf(lost)).toBe(cluster)
  expect(stage.read('node1')).toBe('kept')
})

/**
 * Whether the cluster that any disk knows of can go on without the disk of `node`: none of its
 * others may be lost, for each partition has three copies. A cluster that only `node` knows of does
 * not exist without it.
 */
function canLose(stage: Stage, node: SimulatedNode): boolean {
  const stores = new Set(stage.nodes.map(storeOf))
  for (const { disk } of stage.nodes.filter((other) => other !== node)) {
    for (const map of [readBootstrapMap(disk), readMap(disk)]) {
      const lost = map?.nodes.filter(({ storeId }) => !stores.has(storeId)) ?? []
      if (lost.length > 0) return false
    }
  }
  return true
}

const storeOf = ({ disk }: SimulatedNode): string | undefined => readIdentity(disk)?.storeId

class Killed extends Error {}

/** Runs until `node` has written `file` as a member of a cluster that it formed. */
function runTo(stage: Stage, node: SimulatedNode, file: string): void {
  const replace = node.disk.replace.bind(node.disk)
  node.disk.replace = (name, bytes) => {
    replace(name, bytes)
    if (name === file && readBootstrapMap(node.disk) !== undefined) throw new Killed(file)
  }
  expect(() => stage.run(20_000)).toThrow(Killed)
  node.disk.replace = replace
}

const LOSSES = [false, true] as const
const WRITTEN = ['founding-map', 'cluster-map', 'identity.json']
const ENDS = WRITTEN.flatMap((file) => LOSSES.map((loses) => ({ file, loses })))
test.each(ENDS)('who forms it ends behind its $file; its disk is lost: $loses', (end) => {
  const stage = founders(`ends behind ${end.file} ${end.loses}`)
  for (const node of stage.nodes) node.boot()
  const [first] = stage.nodes as [SimulatedNode]
  runTo(stage, first, end.file)
  first.kill(false)
  // The new one has the highest id: now it is for another one to form a cluster.
  if (end.loses) first.replace('node9')
  first.boot()
  stage.run(20_000)
  expectOne(stage)
  expect(stage.ended).toEqual([])
})

const TOLD = [1, 2].flatMap((told) => LOSSES.map((loses) => ({ told, loses })))
test.each(TOLD)('only node $told has its map when it ends; its disk is lost: $loses', (end) => {
  const stage = founders(`told ${end.told} ${end.loses}`)
  for (const node of stage.nodes) node.boot()
  const [first] = stage.nodes as [SimulatedNode]
  const told = stage.nodes[end.told] as SimulatedNode
  const other = stage.nodes[3 - end.told] as SimulatedNode
  // Nothing that the first one sends reaches the other once it forms the cluster.
  let heal = (): void => {}
  const replace = first.disk.replace.bind(first.disk)
  first.disk.replace = (name, bytes) => {
    replace(name, bytes)
    if (name === 'founding-map') heal = stage.network.cut([first.name], [other.name])
  }
  for (let ms = 0; clusterOf(told) === '' && ms < 20_000; ms++) stage.run(1)
  expect([clusterOf(told), clusterOf(other)]).toEqual([clusterOf(first), ''])
  // Nor does it hear of it from the one that has the map, which is held up for a while.
  told.life?.pause(4_000)
  first.kill(false)
  first.disk.replace = replace
  heal()
  // The new one has the highest id: now it is for another one to form a cluster.
  if (end.loses) first.replace('node9')
  first.boot()
  stage.run(20_000)
  expectOne(stage)
  expect(stage.ended).toEqual([])
})

const SEEDS = Array.from({ length: 40 }, (_, i) => i)
test.each(SEEDS)(
  'killed, wiped and restarted by chance, they form one cluster: seed %i',
  (seed) => {
    const stage = founders(`chance ${seed}`)
    const random = stage.world.random.fork('chance')
    for (let step = 0; step < 60; step++) {
      const node = stage.nodes[random.below(3)] as SimulatedNode
      const what = random.below(8)
      if (node.machine === undefined) {
        if (what < 2 && canLose(stage, node)) node.replace(`node${random.below(10)}${step}`)
        node.boot()
      } else if (what < 2) node.kill()
      else if (what < 3) node.life?.pause(random.below(4_000))
      stage.run(random.below([20, 200, 1_500][random.below(3)] as number))
      const serving = stage.nodes.filter(
        (one) => one.machine !== undefined && one.machine.notReadyReasons.length === 0
      )
      expect(new Set(serving.map(clusterOf)).size).toBeLessThanOrEqual(1)
    }
    for (const node of stage.nodes) if (node.machine === undefined) node.boot()
    stage.run(30_000)
    expectOne(stage)
    expect(stage.ended).toEqual([])
  }
)

test('clients of a cluster that is gone do not keep the next one from being formed', () => {
  const stage = founders('rebuilt')
  for (const node of stage.nodes) node.boot()
  stage.run(10_000)
  const before = clusterOf(stage.nodes[0] as SimulatedNode)
  const clients = NAMES.map((seed) => stage.client(seed))
  const ask = (): void => {
    const operation = { type: 'put', key: Uint8Array.of(1), value: Uint8Array.of(1) } as const
    for (const client of clients) client.call({ kind: 'mutate', operation }, 2_000, () => {})
  }
  ask()
  stage.run(1_000)
  for (const node of stage.nodes) {
    node.kill()
    node.replace()
  }
  for (const node of stage.nodes) node.boot()
  for (let seconds = 0; seconds < 15; seconds++) {
    ask()
    stage.run(1_000)
  }
  expectOne(stage)
  expect(clusterOf(stage.nodes[0] as SimulatedNode)).not.toBe(before)
})

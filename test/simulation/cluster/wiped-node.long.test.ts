import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { clusterOf, FormationFixture, reasons } from '../harness/formation-fixture.ts'

// Goal: if wiped nodes form a second cluster, that one stops and the original never does. If a
// wiped node rejoins, the cluster restores its redundancy without waiting for the old node.

const HOUR_MS = 3_600_000

/** A cluster that `node1` formed alone and the other nodes joined. */
function grownCluster(seed: string, size: number): FormationFixture {
  const fixture = new FormationFixture(seed)
  fixture.node('node1', { bootstrap: true, expect: 1, seeds: [], keepsFlags: true })
  for (let i = 2; i <= size; i++) fixture.node(`node${i}`)
  start(fixture, fixture.nodes)
  expect(fixture.serves('node2', 'original')).toBe(true)
  return fixture
}

function start(fixture: FormationFixture, nodes: readonly SimulatedNode[]): void {
  for (const node of nodes) node.boot()
  fixture.run(15_000)
}

/** Kills all nodes, then restarts the first `count` with empty disks and returns those. */
function formDuplicate(fixture: FormationFixture, count: number, clockMs = 0): SimulatedNode[] {
  for (const node of fixture.nodes) node.kill()
  const wiped = fixture.nodes.slice(0, count)
  for (const node of wiped) {
    node.replace()
    node.setClock(clockMs)
  }
  start(fixture, wiped)
  expect(wiped.flatMap(reasons)).toEqual([])
  return wiped
}

test.each([
  { size: 3, count: 1, clockMs: -HOUR_MS },
  { size: 3, count: 2, clockMs: 0 },
  { size: 5, count: 3, clockMs: -HOUR_MS }
])('a duplicate on $count of $size nodes stops, clock offset $clockMs', (shape) => {
  const fixture = grownCluster('duplicate', shape.size)
  const [original] = fixture.nodes.map(clusterOf)
  const wiped = formDuplicate(fixture, shape.count, shape.clockMs)
  const [duplicate] = wiped.map(clusterOf)
  const names = wiped.map(({ name }) => name)
  start(fixture, fixture.nodes.slice(shape.count))
  expect(fixture.ended.map(({ name }) => name).sort()).toEqual(names)
  start(fixture, wiped)
  expect(fixture.ended).toHaveLength(2 * shape.count)
  for (const { message } of fixture.ended)
    expect(message).toMatch(RegExp(`${duplicate}.*${original}`))
})

test('one leftover node does not stop a fully rebuilt cluster', () => {
  const fixture = grownCluster('rebuilt', 4)
  formDuplicate(fixture, 3)
  start(fixture, fixture.nodes.slice(3))
  expect(fixture.ended).toEqual([])
  expect(fixture.serves('node1', 'rebuilt')).toBe(true)
})

test('a duplicate whose clock is behind does not stop the original', () => {
  const fixture = grownCluster('remounted', 2)
  const originals = [...fixture.nodes]
  for (const node of originals) node.kill()
  const emptyNode = fixture.node('empty', { bootstrap: true, expect: 1, seeds: [], at: 'node1' })
  emptyNode.setClock(-HOUR_MS)
  start(fixture, [emptyNode, fixture.node('node3'), fixture.node('node4')])
  emptyNode.kill()
  start(fixture, originals)
  expect(originals.map(reasons)).toEqual([[], []])
  expect(fixture.read('node1')).toBe('original')
})

test('a wiped node takes over the replicas of its old id within seconds', () => {
  const fixture = grownCluster('rejoin', 3)
  const [, second, third] = fixture.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  third.kill()
  third.replace()
  start(fixture, [third])
  second.kill()
  fixture.run(5_000)
  expect(fixture.read('node1')).toBe('original')
})

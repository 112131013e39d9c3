import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { clusterOf, FormationFixture, type Options, reasons } from '../harness/formation-fixture.ts'

// Goal: a wiped node never serves an empty store beside a running cluster. Method: wipe the first
// node and restart it with its original flags, in any order with the other nodes.

const FIRST: Options = { bootstrap: true, expect: 1, seeds: [], keepsFlags: true }

/** `node1` bootstraps alone and two nodes join, so every key has three replicas. */
function grown(seed: string, others: Options = {}): FormationFixture {
  const fixture = new FormationFixture(seed)
  fixture.node('node1', FIRST).boot()
  fixture.run(3_000)
  for (const name of ['node2', 'node3']) fixture.node(name, others).boot()
  fixture.run(20_000)
  expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
  expect(fixture.serves('node2', 'kept')).toBe(true)
  return fixture
}

const at = (fixture: FormationFixture, i: number): SimulatedNode =>
  fixture.nodes[i] as SimulatedNode

/** Kills and wipes `node`, and restarts it with the same flags after `ms`. */
function loseDisk(fixture: FormationFixture, node: SimulatedNode, ms: number): void {
  node.kill()
  node.replace()
  fixture.run(ms)
  node.boot()
}

test.each(scaled([0, 2_000, 60_000], [0, 50, 500, 2_000, 7_300, 60_000]))(
  'the wiped first node joins the cluster that dials it, after %s ms down',
  (ms) => {
    const fixture = grown(`lost ${ms}`)
    const cluster = clusterOf(at(fixture, 1))
    loseDisk(fixture, at(fixture, 0), ms)
    for (let i = 0; i < 300; i++) {
      fixture.run(100)
      expect(['', cluster]).toContain(clusterOf(at(fixture, 0)))
    }
    expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
    expect(fixture.ended).toEqual([])
    expect(fixture.read('node1')).toBe('kept')
  }
)

test.each([
  [0, [1, 2]],
  [1, [0, 2]],
  [2, [1, 0]]
])('wiped node %i starts first, with all nodes as seeds', (lost, others) => {
  const fixture = new FormationFixture(`all seeds ${lost}`)
  const seeds = ['node1', 'node2', 'node3']
  fixture.node('node1', { ...FIRST, seeds })
  for (const name of ['node2', 'node3']) fixture.node(name, { seeds, keepsFlags: true })
  for (const node of fixture.nodes) node.boot()
  fixture.run(20_000)
  expect(fixture.serves('node2', 'kept')).toBe(true)
  const cluster = clusterOf(at(fixture, 1))
  for (const node of fixture.nodes) node.kill()
  loseDisk(fixture, at(fixture, lost), 100)
  for (const i of others) {
    fixture.run(3_000)
    at(fixture, i).boot()
  }
  fixture.run(20_000)
  expect(fixture.nodes.map(clusterOf)).toEqual([cluster, cluster, cluster])
  expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
  expect(fixture.read('node1')).toBe('kept')
})

test('a duplicate cluster stops permanently when the older one dials it', () => {
  const fixture = grown('too late')
  const cluster = clusterOf(at(fixture, 1))
  const [first, second, third] = [at(fixture, 0), at(fixture, 1), at(fixture, 2)]
  second.kill()
  third.kill()
  loseDisk(fixture, first, 1_000)
  fixture.run(5_000)
  const duplicate = clusterOf(first)
  expect(reasons(first)).toEqual([])
  expect(duplicate).not.toBe(cluster)

  second.boot()
  third.boot()
  fixture.run(20_000)
  expect(fixture.ended.map(({ name }) => name)).toEqual([first.name])
  expect(fixture.ended[0]?.message).toContain(duplicate)
  expect(fixture.ended[0]?.message).toContain(cluster)
  expect([second, third].map(reasons)).toEqual([[], []])
  expect(fixture.read('node2')).toBe('kept')

  first.boot()
  fixture.run(5_000)
  expect(fixture.ended[1]?.message).toBe(fixture.ended[0]?.message)
  loseDisk(fixture, first, 1_000)
  fixture.run(20_000)
  expect(clusterOf(first)).toBe(cluster)
  expect(fixture.nodes.map(reasons)).toEqual([[], [], []])
})

test('an older cluster continues when a newer one claims its address', () => {
  const fixture = new FormationFixture('claims')
  const old = fixture.node('old', { ...FIRST, at: 'node2' })
  old.boot()
  fixture.run(5_000)
  expect(fixture.serves('node2', 'old')).toBe(true)
  const others = [
    fixture.node('node1', { bootstrap: true }),
    fixture.node('node2'),
    fixture.node('node3')
  ]
  for (const node of others) node.boot()
  fixture.run(10_000)
  expect(others.map(reasons)).toEqual([[], [], []])
  others[1]?.kill()
  old.kill()
  old.boot()
  fixture.run(20_000)
  expect(fixture.ended).toEqual([])
  expect(reasons(old)).toEqual([])
  expect(fixture.read('node2')).toBe('old')
})

test('two nodes that would each form a cluster of one form one together', () => {
  const fixture = new FormationFixture('two alone')
  fixture.node('node1', FIRST).boot()
  fixture.run(300)
  fixture.node('node2', { bootstrap: true, expect: 1 }).boot()
  fixture.run(15_000)
  expect(fixture.ended).toEqual([])
  expect(fixture.nodes.map(reasons)).toEqual([[], []])
  expect(new Set(fixture.nodes.map(clusterOf)).size).toBe(1)
})

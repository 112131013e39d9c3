import { expect, test } from 'vitest'
import { countCopies, keyOf } from '../../../../../src/core/placement/consistent-hashing/layout.ts'
import { logsOf } from '../../../../../src/core/placement/logs.ts'
import { spareNodes } from '../../../../../src/core/placement/target.ts'
import { EventLog } from '../../../../../src/core/server/recording/events.ts'
import { nodeRecord } from '../../../../support/state/cluster-maps.ts'
import { DrivenMap, nodesOf } from '../driven-map.ts'

const FEWEST_SETS = [
  [3, 1],
  [4, 4],
  [5, 4],
  [6, 2],
  [7, 5],
  [8, 5],
  [9, 3]
] as const

test.each(FEWEST_SETS)('%i nodes form with %i logs, each under another leader', (count, sets) => {
  const cluster = new DrivenMap(nodesOf(count))
  expect([cluster.sets, logsOf(cluster.map).length, cluster.leaders.size]).toEqual([
    sets,
    sets,
    sets
  ])
  for (const { id } of cluster.map.nodes)
    expect(Math.abs(cluster.loadOf(id) - 192 / count)).toBeLessThan(1)
  expect(cluster.step()).toBe(false)
})

test('growing node by node keeps the fewest sets, for at most twice the new share', () => {
  const cluster = new DrivenMap(nodesOf(3), { movesMax: 1 })
  for (const [count, sets] of FEWEST_SETS.slice(1)) {
    expect(cluster.join(nodeRecord(`n${count}`)).settle()).toBeLessThanOrEqual((2 * 192) / count)
    expect(cluster.sets).toBe(sets)
  }
})

test.each([0, 1, 3])('three nodes that join %i steps apart add one set', (steps) => {
  const cluster = new DrivenMap(nodesOf(3), { movesMax: 1 })
  for (const sets of [2, 3]) {
    for (const name of 'abc') {
      cluster.join(nodeRecord(name + sets))
      for (let i = 0; i < steps; i++) cluster.step()
    }
    cluster.settle()
    expect(cluster.sets).toBe(sets)
    // A partition coordinates its transactions with all higher ones.
    for (const own of Map.groupBy(cluster.layout.entries(), ([, ids]) => keyOf(ids)).values()) {
      const share = own.reduce((sum, [partition]) => sum + 63.5 - partition, 0) / (64 * 32)
      expect(share * sets).toBeLessThan(1.15)
    }
  }
})

test('a removal copies at most twice what the node held, and a regrouping does the rest', () => {
  const left = nodesOf(7).map(({ id: node }) => {
    const cluster = new DrivenMap(nodesOf(7))
    const held = cluster.loadOf(node)
    expect(cluster.apply({ type: 'remove', node }).settle()).toBeLessThanOrEqual(2 * held)
    const { sets } = cluster
    cluster.apply({ type: 'regroup' }).settle()
    expect(cluster.sets).toBe(2)
    expect(cluster.apply({ type: 'regroup' }).settle()).toBe(0)
    return sets
  })
  expect(Math.max(...left)).toBeGreaterThan(2)
  expect(Math.max(...left)).toBeLessThanOrEqual(5)
})

test('a change of the placement moves the partitions, in both directions', () => {
  const cluster = new DrivenMap(nodesOf(6), { placement: 'partitions' })
  const { sets } = cluster
  expect(sets).toBeGreaterThan(15)
  expect(() => cluster.apply({ type: 'regroup' })).toThrow('only sets can be regrouped')
  cluster.apply({ type: 'set', settings: { placement: 'sets' } }).settle()
  expect(logsOf(cluster.map)).toHaveLength(2)
  cluster.apply({ type: 'set', settings: { placement: 'partitions' } }).settle()
  expect(cluster.sets).toBe(sets)
})

function regroupingAfterLoss(): DrivenMap {
  const cluster = new DrivenMap(nodesOf(10), { placement: 'partitions' })
  return cluster.apply({ type: 'set', settings: { placement: 'sets' } }).lose('n0')
}

test('only lost replicas are copied until all are replaced', () => {
  const cluster = regroupingAfterLoss()
  const [before, lost] = [cluster.layout, cluster.loadOf('n0')]
  while (cluster.loadOf('n0') > 0) expect(cluster.step()).toBe(true)
  expect(countCopies(before, cluster.layout)).toBe(lost)
  const running = 1 + before.findIndex((nodes) => nodes.includes('n0'))
  expect(cluster.settle({ isSettled: (log) => log !== running })).toBe(0)
  cluster.settle()
  expect(cluster.sets).toBe(3)
})

test('a log that has no leader to repair it does not stop the other moves', () => {
  const cluster = regroupingAfterLoss()
  const isSettled = (log: number) => (cluster.layout[log - 1]?.includes('n0') ? undefined : true)
  expect(cluster.settle({ isSettled })).toBeGreaterThan(0)
})

test('a log that has yet to report on a new map is not moved as a whole', () => {
  const cluster = new DrivenMap(nodesOf(6)).apply({ type: 'remove', node: 'n0' })
  expect(cluster.settle({ isSettled: () => false })).toBe(0)
})

test('every process of a machine leads a log, unless fewer logs are asked for', () => {
  const nodes = nodesOf(9, (i) => (i < 3 ? {} : { machine: `n${i % 3}` }))
  const cluster = new DrivenMap(nodes)
  expect([cluster.sets, cluster.leaders.size, cluster.step()]).toEqual([3, 9, false])
  cluster.apply({ type: 'set', settings: { logs: 1 } }).settle()
  const leaders = nodes.filter(({ id }) => cluster.leaders.has(id))
  expect(leaders.map(({ id, machine = id }) => machine).sort()).toEqual(['n0', 'n1', 'n2'])
})

test('the halves of large logs have only as many leaders as the setting asks for', () => {
  const cluster = new DrivenMap(nodesOf(3))
  const { leaders } = cluster
  cluster.apply({ type: 'log-size', log: 1, size: 2_400 }).settle()
  expect([logsOf(cluster.map).length, cluster.leaders]).toEqual([4, leaders])
  for (const logs of [2, 3, 1]) {
    cluster.apply({ type: 'set', settings: { logs } }).settle()
    expect([logsOf(cluster.map).length, cluster.leaders.size]).toEqual([4, logs])
  }
})

test('spares stay empty until they replace a node or complete a set', () => {
  const cluster = new DrivenMap(nodesOf(3), { spares: true })
  expect(cluster.join(nodeRecord('a'), nodeRecord('b')).settle()).toBe(0)
  expect([...spareNodes(cluster.map)]).toEqual(['a', 'b'])
  expect(cluster.lose('n0').settle()).toBe(64)
  expect([cluster.sets, spareNodes(cluster.map).size]).toEqual([1, 1])
  expect(cluster.join(nodeRecord('c'), nodeRecord('d')).settle()).toBe(96)
  expect([cluster.sets, spareNodes(cluster.map).size]).toEqual([2, 0])
})

test('only a regrouping empties nodes to make them spares', () => {
  const cluster = new DrivenMap(nodesOf(6), { spares: true })
  cluster.lose('n0').settle()
  expect(spareNodes(cluster.map).size).toBe(0)
  cluster.apply({ type: 'regroup' }).settle()
  expect([cluster.sets, spareNodes(cluster.map).size]).toEqual([1, 2])
  cluster.apply({ type: 'set', settings: { spares: false } }).settle()
  expect(new Set(cluster.layout.flat()).size).toBe(5)
})

test('spares are refused without sets', () => {
  const cluster = new DrivenMap(nodesOf(4), { spares: true })
  const settings = { placement: 'partitions' } as const
  expect(() => cluster.apply({ type: 'set', settings })).toThrow('spares need the placement "sets"')
  cluster.apply({ type: 'set', settings: { ...settings, spares: false } })
  expect(() => cluster.apply({ type: 'set', settings: { spares: true } })).toThrow('spares need')
})

test('a spare never leaves two replicas on one machine', () => {
  const nodes = nodesOf(5, (i) => ({ zone: i === 0 ? 'a' : 'b' }))
  const second = nodeRecord('second', { zone: 'a', machine: 'n0' })
  const cluster = new DrivenMap([...nodes, second], { replicas: 5, spares: true })
  expect(cluster.loadOf('n0') + cluster.loadOf('second')).toBe(64)
})

test.each(['isWorking', 'hasDiskSpace'])('a repair avoids a destination that fails %s', (check) => {
  const cluster = new DrivenMap(nodesOf(7), { partitions: 1 })
  const [held = []] = cluster.layout
  const [lost = ''] = held
  const others = cluster.map.nodes.map(({ id }) => id).filter((id) => !held.includes(id))
  const nodes = others.slice(0, 3)
  const { epoch } = cluster.lose(lost).map
  const { map } = cluster.apply({
    type: 'set-destinations',
    epoch,
    destinations: [{ nodes, groups: [1] }]
  })
  for (const failing of nodes) {
    cluster.map = map
    cluster.settle({ [check]: (node: string) => node !== failing && node !== lost })
    expect([cluster.loadOf(lost), cluster.loadOf(failing)]).toEqual([0, 0])
  }
})

test('the events name a new placement, and the defaults that settings had before', () => {
  const cluster = new DrivenMap(nodesOf(3))
  const log = new EventLog()
  const view = { leaders: [], unreachable: [], moving: [], full: [], low: [], waiting: 0 }
  const observe = (): void => log.observe({ ...view, map: cluster.map }, () => true, 0)
  observe()
  cluster.apply({ type: 'set', settings: { spares: true, logs: 2, splitBytes: 2 ** 30 } })
  observe()
  expect(log.events.latest(4)).toMatchObject([
    { type: 'placement', name: 'sets with spares' },
    { type: 'setting', name: 'splitBytes', from: 2 ** 32, to: 2 ** 30 },
    { type: 'setting', name: 'logs', from: 1, to: 2 }
  ])
})

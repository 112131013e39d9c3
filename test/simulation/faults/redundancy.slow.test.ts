import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { plan, planSystem } from '../../../src/core/placement/consistent-hashing/planner.ts'
import { scaled } from '../../scale.ts'
import { requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { keepsMajority, type Layout, Redundancy } from './redundancy.ts'

/** Parses nodes such as `a1x`: the zone (`-` for none), the machine in that zone, the process. */
const nodesOf = (ids: readonly string[]): Layout['nodes'] =>
  ids.map((id) => ({ id, zone: id.charAt(0).replace('-', ''), machine: id.slice(0, 2) }))

test.each([
  [3, '-1 -2 -3 -4', '-1', true],
  [3, '-1 -2 -3 -4', '-1 -2', false],
  [3, '-1 -2', '-1', false],
  [1, '-1 -2 -3', '-1', false],
  [5, '-1 -2 -3 -4 -5', '-1 -2', true],
  [5, '-1 -2 -3 -4', '-1 -2', false],
  [3, 'a1 a2 a3 b1 c1', 'a1 a2 a3', true],
  [3, 'a1 a2 b1 c1', 'a1 b1', false],
  [3, 'a1 a2 b1 b2', 'a1 a2', false],
  [5, 'a1 a2 a3 b1 b2 c1', 'a1 a2 a3', true],
  [5, 'a1 a2 a3 b1 c1', 'a1 a2 a3', false],
  [3, '-1x -1y -2x -3x', '-1x -1y', true],
  [3, '-1x -1y -2x -2y', '-1x -1y', false]
])('%i replicas on %s keep a majority without %s: %s', (replicas, nodes, lost, expected) => {
  const layout = { replicas, nodes: nodesOf(nodes.split(' ')) }
  expect(keepsMajority(layout, (id) => lost.split(' ').includes(id))).toBe(expected)
})

const id = fc.tuple(...['aabbcd', '1123', 'xxy'].map((letters) => fc.constantFrom(...letters)))
const ids = fc.uniqueArray(
  id.map((letters) => letters.join('')),
  { minLength: 3, maxLength: 10 }
)

test('the planner survives each tolerable loss, also in the system group', async () => {
  await fc.assert(
    fc.property(ids, ids, fc.constantFrom(3, 3, 4, 5, 5, 7), (earlier, later, replicas) => {
      const settings = { partitions: 8, replicas }
      const nodes = nodesOf([...new Set([...earlier.slice(2), ...later])])
      const current = plan({ nodes: nodesOf(earlier), settings, current: [] })
      const system = planSystem(nodes, replicas, planSystem(nodesOf(earlier), replicas, []))
      const groups = [system, ...plan({ nodes, settings, current })]
      const names = nodes.map((node) => node.id)
      const prefixes = names.flatMap((name) => [name.slice(0, 1), name.slice(0, 2)])
      const losses = [
        ...prefixes.map((prefix) => names.filter((name) => name.startsWith(prefix))),
        ...names.map((_, i) => names.slice(i, i + (replicas - 1) / 2))
      ].filter((lost) => keepsMajority({ replicas, nodes }, (name) => lost.includes(name)))
      const fatal = losses.filter((lost) =>
        groups.some(
          (group) => 2 * group.filter((name) => lost.includes(name)).length >= group.length
        )
      )
      expect(fatal).toEqual([])
    }),
    { numRuns: scaled(40, 1_000) }
  )
})

test('a loss must suit the old and the new layout until the moves are finished', () => {
  const cluster = startCluster('redundancy', 5, 0, { partitions: 1 })
  const redundancy = new Redundancy(cluster)
  const [one, two] = [cluster.nodes.slice(0, 1), cluster.nodes.slice(0, 2)]
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 5 } })).toBe('')
  expect([redundancy.canLose(one), redundancy.canLose(two)]).toEqual([true, false])
  expect(cluster.runTo(10_000, () => redundancy.canLose(two))).toBe(true)
  cluster.nodes[4]?.kill()
  expect(redundancy.canLose(two)).toBe(true)
  cluster.nodes[4]?.markAbsent('dead')
  expect([redundancy.canLose(one), redundancy.canLose(two)]).toEqual([true, false])
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 3 } })).toBe('')
  expect(redundancy.canLose(one)).toBe(false)
})

import { expect, test } from 'vitest'
import { groupsByLog } from '../../../../../src/base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Member } from '../../../../../src/base/protocol/cluster/map.ts'
import { SPLIT_SIZE_DEFAULT } from '../../../../../src/base/protocol/settings/values.ts'
import {
  planLogs,
  withSharedLogs
} from '../../../../../src/core/placement/log-changes/log-planner.ts'
import type { Target } from '../../../../../src/core/placement/target.ts'
import { setLogSize } from '../../../../../src/core/state/cluster-map/cluster-logs.ts'
import { clusterMap, nodeRecord } from '../../../../support/state/cluster-maps.ts'

const NOTHING = { splits: [], moves: [], merges: [] }

/** One log for each partition. Each letter of `placed` is a node. */
function mapOf(placed: readonly string[], logs: number): ClusterMap {
  const nodes = [...'abcd'].map((id) => nodeRecord(id))
  const groups = ['abc', ...placed].map((ids) => [...ids])
  return withLogs(clusterMap(nodes, groups, { clusterVersion: 3 }), logs)
}

const withLogs = (map: ClusterMap, logs: number): ClusterMap => ({
  ...map,
  settings: { ...map.settings, logs }
})
const withSize = (map: ClusterMap, log: number, size: number): ClusterMap =>
  setLogSize(map, { type: 'log-size', log, size })
const targetOf = ({ placements }: ClusterMap): Target =>
  new Map(placements.map(({ group, members }) => [group, members.map(({ node }) => node)]))
const plan = (map: ClusterMap) => planLogs(map, targetOf(map))
const logsOf = (map: ClusterMap) => [...groupsByLog(map).values()].slice(1)
const FOUR = ['abc', 'bca', 'cab', 'abc']

test('only logs on the same nodes merge, whichever they prefer as leader', () => {
  expect(plan(mapOf(['abc', 'abd', 'cab', 'dab'], 1))).toEqual({
    ...NOTHING,
    merges: [
      { log: 3, into: 1 },
      { log: 4, into: 2 }
    ]
  })
})

test.each([
  [1, [4]],
  [2, [2, 2]],
  [3, [2, 1, 1]],
  [9, [1, 1, 1, 1]]
])('a first map for %i logs is even, and needs no change', (logs, lengths) => {
  const map = withSharedLogs(mapOf(FOUR, logs))
  expect(logsOf(map).map(({ length }) => length)).toEqual(lengths)
  expect(plan(map)).toEqual(NOTHING)
})

test('shared logs get different preferred leaders', () => {
  const { placements } = withSharedLogs(mapOf(new Array<string>(6).fill('abc'), 3))
  const hosts = placements.slice(1).filter(({ log }) => log === undefined)
  expect(hosts.map(({ members }) => members[0]?.node).sort()).toEqual(['a', 'b', 'c'])
})

test('leaders are spread only after the merges', () => {
  const shared = withSharedLogs(mapOf(new Array<string>(6).fill('abc'), 3))
  const placements = shared.placements.map((one) => ({
    ...one,
    members: one.members.toSorted((a, b) => (a.node < b.node ? -1 : 1))
  }))
  const uneven = { ...shared, placements }
  expect(plan(uneven).moves).toHaveLength(2)
  expect(plan(withLogs(uneven, 1))).toMatchObject({ moves: [], merges: { length: 2 } })
})

test('partitions that need other nodes are split off before anything moves', () => {
  const map = withSharedLogs(mapOf(FOUR, 1))
  const target = new Map(targetOf(map)).set(2, [...'abd']).set(4, [...'dba'])
  expect(planLogs(map, target)).toEqual({ ...NOTHING, splits: [{ log: 1, parts: [[2, 4]] }] })
})

test('a log moves as a whole if all its partitions need the same nodes', () => {
  const map = withSharedLogs(mapOf(FOUR, 1))
  const target = new Map(targetOf(map))
  for (const group of [1, 2, 3, 4]) target.set(group, [...'dba'])
  expect(planLogs(map, target)).toEqual({ ...NOTHING, moves: [{ group: 1, nodes: [...'abd'] }] })
})

test('a log is halved for the setting, and at its size limit', () => {
  const map = withSharedLogs(mapOf(FOUR, 1))
  const halved = { ...NOTHING, splits: [{ log: 1, parts: [[2, 4]] }] }
  expect(plan(withLogs(map, 2))).toEqual(halved)
  expect(plan(withSize(map, 1, SPLIT_SIZE_DEFAULT))).toEqual(halved)
  expect(plan(withSize(map, 1, SPLIT_SIZE_DEFAULT - 1))).toEqual(NOTHING)
  expect(plan(withSize(mapOf(['abc'], 1), 1, 2 * SPLIT_SIZE_DEFAULT))).toEqual(NOTHING)
})

test('sets of nodes get equally many logs, also if one of them has split first', () => {
  const sets = ['abc', 'abd'].flatMap((nodes) => new Array<string>(4).fill(nodes))
  const map = mapOf(sets, 6)
  const hosts = [undefined, undefined, undefined, undefined, 1, undefined, 5, 5, 5]
  const placements = map.placements.map((one) => ({ ...one, log: hosts[one.group] }))
  // Splits wait for the moves that spread the leaders.
  const { moves } = plan({ ...map, placements })
  const ordered = placements.map((one) => {
    const nodes = moves.find(({ group }) => group === one.group)?.nodes ?? []
    const rankOf = ({ node }: Member): number => nodes.indexOf(node)
    return { ...one, members: one.members.toSorted((a, b) => rankOf(a) - rankOf(b)) }
  })
  expect(plan({ ...map, placements: ordered }).splits).toEqual([{ log: 5, parts: [[6], [7]] }])
})

test('a merge may reach only half of the size limit', () => {
  const map = withSize(mapOf(['abc', 'abc'], 1), 1, SPLIT_SIZE_DEFAULT / 2 - 10)
  expect(plan(withSize(map, 2, 10)).merges).toEqual([{ log: 2, into: 1 }])
  expect(plan(withSize(map, 2, 11)).merges).toEqual([])
})

import { expect, test } from 'vitest'
import type { ClusterMap } from '../../../../../src/base/protocol/cluster/map.ts'
import { combineViews } from '../../../../../src/client/operations/cluster/cluster-poll.ts'
import { clusterMap, nodeRecord } from '../../../../support/state/cluster-maps.ts'

test('a poll shows a move of which the leader is yet to learn', () => {
  const nodes = ['a', 'b', 'c'].map((id) => nodeRecord(id))
  const before = clusterMap(nodes, [['a'], ['b']])
  const after = { ...clusterMap(nodes, [['a'], ['c']]), epoch: before.epoch + 1 }
  const viewOf = (map: ClusterMap) => {
    return { map, leaders: ['a', 'b'], unreachable: [], low: [], full: [], moving: [], waiting: 0 }
  }
  const views = new Map(Object.entries({ a: viewOf(after), b: viewOf(before) }))
  expect(combineViews(views)).toMatchObject({
    view: { moving: [{ group: 1, members: [{ node: 'b' }] }] }
  })
})

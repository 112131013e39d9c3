import { expect, test } from 'vitest'
import {
  countUnderReplicated,
  isPlacementSettled,
  MoveProgress
} from '../../../../src/cli/cluster/change.ts'
import type { PlacementStatus } from '../../../../src/protocol/cluster-operation.ts'
import { clusterMap, nodeRecord } from '../../state/cluster-maps.ts'

function at(moving: number, waiting: number, sentBytes = 0): PlacementStatus {
  const members = [{ replica: 1, node: 'a', voter: true }]
  const group = (_: unknown, i: number) => ({ group: i, members, sentBytes })
  return {
    view: {
      map: clusterMap([nodeRecord('a')], [['a']]),
      leaders: [],
      unreachable: [],
      low: [],
      full: [],
      moving: Array.from({ length: moving }, group),
      waiting
    },
    waiting: Array.from({ length: waiting }, (_, i) => ({ group: 100 + i, nodes: ['a'] })),
    isSettled: moving === 0
  }
}

test('the remaining time is estimated once some moves have finished', () => {
  const progress = new MoveProgress(1_000)
  expect(progress.describe(at(0, 20), 1_000)).toBe('0 moving, 20 waiting')
  expect(progress.describe(at(8, 12, 1_048_576), 9_000)).toBe(
    '8 moving (8.0 MiB copied so far), 12 waiting'
  )
  expect(progress.describe(at(8, 2), 31_000)).toBe('8 moving, 2 waiting, about 30s left')
  expect(progress.describe(at(0, 0), 40_000)).toBe('')
})

test('placement is settled only when all leaders confirm it and no move waits', () => {
  expect(
    [at(0, 0), at(0, 1), at(1, 0), { ...at(0, 0), isSettled: false }].map(isPlacementSettled)
  ).toEqual([true, false, false, false])
})

test('a partition with fewer voters than configured is under-replicated', () => {
  const placement = at(0, 0)
  const nodes = ['a', 'b', 'c'].map((id) => nodeRecord(id))
  const mapOf = (members: string[]) => clusterMap(nodes, [['a', 'b', 'c'], members])
  const lacking = (members: string[]): number =>
    countUnderReplicated({ ...placement, view: { ...placement.view, map: mapOf(members) } })
  expect([['a'], ['a', 'b'], ['a', 'b', 'c']].map(lacking)).toEqual([1, 1, 0])
})

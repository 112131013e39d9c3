import { expect, test } from 'vitest'
import { MoveTracker } from '../../../../../src/core/server/balancing/placement-loop.ts'
import { DrivenMap, nodesOf } from '../../placement/driven-map.ts'

const reportOf = (...led: (readonly [group: number, term: number])[]) => {
  return { epoch: 1, led, moving: [], moves: [], waiting: 0 }
}

test('a report replaces only the groups that its node still led', () => {
  const tracker = new MoveTracker()
  const known = () => [1, 2, 3, 4].filter((group) => tracker.isSettled(group, 1))
  tracker.onReport('a', reportOf([1, 1], [2, 1], [3, 1]))
  tracker.onReport('b', reportOf([2, 2]))
  tracker.onReport('a', reportOf([3, 1], [4, 1]))
  expect(known()).toEqual([2, 3, 4])
  tracker.forget('a')
  expect(known()).toEqual([2])
})

test('a moving partition without details in the report has the members of its log', () => {
  const { map } = new DrivenMap(nodesOf(3), { partitions: 2 })
  const members = [{ replica: 99, node: 'old', voter: true }]
  const moves = [{ group: 1, members, sentBytes: 7 }]
  const moving = [1, 2]
  const led = moving.map((group) => [group, 1] as const)
  const tracker = new MoveTracker()
  tracker.onReport('old', { epoch: map.epoch, led, moving, moves, waiting: 0 })
  expect(tracker.movesIn(map)).toEqual([...moves, { group: 2, members, sentBytes: 0 }])
})

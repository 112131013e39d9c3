import { expect, test } from 'vitest'
import type { ClusterMap } from '../../../../src/base/protocol/cluster/map.ts'
import { estimateMs, withProgress } from '../../../../src/interfaces/inspection/cluster/moves.ts'

const PARTITIONS = 8

/** All partitions share log 1, unless `isShared` is false. */
function mapOf(isShared: boolean): ClusterMap {
  const placements = Array.from({ length: PARTITIONS + 1 }, (_, group) => {
    return { group, members: [], ...(isShared && group > 1 && { log: 1 }) }
  })
  const settings = { movesMax: 1, moveBytesPerSecond: 100 }
  return { placements, settings } as unknown as ClusterMap
}

/** Half of the partitions go to each of two sets of nodes. */
const movesOf = (bytes: number) =>
  Array.from({ length: PARTITIONS }, (_, partition) => {
    return { partition, from: ['a'], to: [partition % 2 === 0 ? 'b' : 'c'], bytes }
  })

test.each([
  [true, 1_000],
  [false, 4_000]
])('the estimate counts logs, not partitions (shared: %s)', (isShared, ms) => {
  const view = { map: mapOf(isShared), moving: [], leaders: [] }
  expect(estimateMs(withProgress(movesOf(0), view), view)).toBe(ms)
})

test('the bytes that a log has sent count for its partitions in turn', () => {
  const moving = [{ group: 1, members: [], sentBytes: 250 }]
  const view = { map: mapOf(true), moving, leaders: [] }
  const moves = withProgress(movesOf(100), view)
  expect(moves.map(({ sentBytes }) => sentBytes)).toEqual([100, 100, 50, 0, 0, 0, 0, 0])
  expect(estimateMs(moves, view)).toBe(5_500 + 1_000)
})

import { expect, test } from 'vitest'
import { SlowDiskDetector } from '../../../../../src/core/server/health/slow-disk.ts'
import { clusterMap, nodeRecord } from '../../../../support/state/cluster-maps.ts'

/** The node a shares the system group with d and e, and its partition with b and c. */
const MAP = clusterMap(
  [...'abcde'].map((id) => nodeRecord(id)),
  [[...'ade'], [...'abc']]
)

type Times = Record<string, readonly [leastMs: number, mostMs?: number]>

function detectorOf(times: Times): SlowDiskDetector {
  return new SlowDiskDetector({
    self: 'a',
    roundTripMs: () => 1,
    syncTimeOf: (node) => {
      const time = times[node]
      return time && { leastMs: time[0], mostMs: time[1] ?? time[0] }
    }
  })
}

test.each<[string, Times, number | undefined]>([
  ['beside good disks', { a: [400], b: [2], c: [2] }, 400],
  ['beside one good disk', { a: [400], b: [2], c: [400] }, 400],
  ['that is fast enough', { a: [20], b: [1], c: [1] }, undefined],
  ['of a busy node', { a: [0, 400], b: [2], c: [2] }, undefined],
  ['beside busy nodes', { a: [150], b: [0, 150], c: [0, 150] }, undefined],
  ['in a loaded set beside idle nodes', { a: [90], b: [40], c: [40], d: [1], e: [1] }, undefined],
  ['without peers', { a: [400] }, undefined]
])('a disk %s', (_, times, slowSyncMs) => {
  const detector = detectorOf(times)
  detector.update(MAP, 0)
  expect(detector.slowSyncMs).toBe(slowSyncMs)
})

test('each relapse doubles the time of recovery, until the disk has long been good', () => {
  const times: Times = { b: [1], c: [1] }
  const detector = detectorOf(times)
  let second = 0
  const secondsToRecover = (goodSeconds: number): number => {
    second += goodSeconds
    const from = second
    times.a = [400]
    detector.update(MAP, 1_000 * second)
    times.a = [1]
    while (detector.slowSyncMs !== undefined) detector.update(MAP, 1_000 * ++second)
    return second - from
  }
  expect([9, 9, 9, 9, 9, 9, 9, 600].map(secondsToRecover)).toEqual([
    15, 30, 60, 120, 240, 480, 480, 15
  ])
})

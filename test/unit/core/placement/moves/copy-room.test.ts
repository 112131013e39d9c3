import { expect, test } from 'vitest'
import type { ClusterHealth } from '../../../../../src/core/placement/cluster-health.ts'
import { CopyRoom } from '../../../../../src/core/placement/moves/copy-room.ts'

/** Two logs, of which those in `sizes` have been reported, and a node with room for 1,000 bytes. */
function healthWith(sizes: Readonly<Record<number, number>>): ClusterHealth {
  const placements = [1, 2].map((group) => ({ group, members: [] }))
  return {
    map: { placements, nodes: [{ id: 'small' }] },
    now: 0,
    roomBytesOf: () => 1_000,
    votersInMove: () => undefined,
    footprintOf: (log: number) => sizes[log] && { bytes: sizes[log], copiedBytes: 0 }
  } as unknown as ClusterHealth
}

test('a log of unknown size does not pass for empty', () => {
  const room = new CopyRoom()
  room.observe(healthWith({ 1: 5_000 }))
  expect(room.fits('small', room.bytesOfLog(2))).toBe(false)
  room.observe(healthWith({ 1: 5_000, 2: 500 }))
  expect(room.fits('small', room.bytesOfLog(2))).toBe(true)
})

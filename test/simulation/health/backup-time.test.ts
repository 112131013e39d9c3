import { expect, test } from 'vitest'
import { requestChange } from '../../support/simulation/cluster.ts'
import { poll, serverOf, startHealthy } from './fixture.ts'

test('the time of the last backup only rises, and never beyond the present', () => {
  const cluster = startHealthy(1)
  const { time: clock } = serverOf(cluster, 1)
  const record = (time: number): number | undefined => {
    expect(requestChange(cluster, { type: 'record-backup', time })).toBe('')
    cluster.run(200)
    return poll(cluster).map.lastBackupAt
  }
  const earlier = Math.floor(clock.now()) - 3_600_000
  expect([earlier, earlier - 100_000, earlier + 1_000].map(record)).toEqual(Array(3).fill(earlier))
  expect(record(2 * earlier)).toBeCloseTo(clock.now(), -4)
})

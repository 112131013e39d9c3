import { expect, test } from 'vitest'
import { DiskCounts, meteredDisk } from '../../../../../src/core/storage/disk/disk-metrics.ts'
import { openLog } from '../../../../../src/core/storage/log/log.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { entries, snapshotAt } from '../../../../support/storage/log-harness.ts'

test('a metered disk counts the syncs of a log and keeps its data', () => {
  const sim = new Simulator('metered')
  const below = new SimulatedDisk(sim, 'disk', { syncMs: [4, 4] })
  const proc = sim.spawn('first')
  below.attach(proc)
  const counts = new DiskCounts()
  const disk = meteredDisk(below, proc.clock, counts)
  const log = openLog(disk, { segmentBytes: 1_000_000 })
  log.create(1, 10, snapshotAt(1, 1), { term: 1, vote: 0 })
  log.append(1, entries(2, 5, 1))
  let done = 0
  log.commit(() => done++)
  sim.runUntil(sim.now + 100)
  expect(done).toBe(1)
  expect(counts.sync.count).toBe(1)
  expect(counts.sync.sum).toBeCloseTo(4)
  expect(log.segmentCount).toBe(1)
  expect(openLog(meteredDisk(below, proc.clock, new DiskCounts())).groups()).toHaveLength(1)
})

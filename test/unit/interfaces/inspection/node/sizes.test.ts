import { expect, test } from 'vitest'
import { spawn, suspend } from '../../../../../src/base/platform/coroutine.ts'
import type { Replica } from '../../../../../src/core/replication/replica.ts'
import { PartitionSizes } from '../../../../../src/interfaces/inspection/node/sizes.ts'
import type { StoreReader } from '../../../../../src/interfaces/inspection/node/store-reader.ts'

test('32 partitions are estimated at a time, and reported in their order', () => {
  const groups = Array.from({ length: 100 }, (_, i) => i + 1)
  const state = { keyCount: 1, applied: { index: 1 } }
  const replicas = groups.map((group) => ({ group, state }) as Replica)
  const running: (() => void)[] = []
  const reader: Pick<StoreReader, 'read' | 'estimateBytes'> = {
    read: () => suspend((done) => done({ entries: [], next: undefined })),
    estimateBytes: ({ group }) => suspend((done) => void running.push(() => done(1_000 * group)))
  }
  const reports: unknown[] = []
  spawn(new PartitionSizes().report(reader as StoreReader, replicas, 0), (report) =>
    reports.push(report)
  )
  for (let left = groups.length; left > 0; left--) {
    expect(running.length).toBe(Math.min(32, left))
    expect(reports).toEqual([])
    running.pop()?.()
  }
  expect(reports).toEqual([groups.map((group) => [group, 1, 1_000 * group])])
})

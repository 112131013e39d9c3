import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { longTest } from '../../long-test.ts'
import { hasNoMoves, replicaCounts, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { fillInBatches } from './fixture.ts'

// Goal: small moves are quick, and no move delays requests for long.

/**
 * Puts one key after another. Returns the durations in virtual time, with Infinity for a failure.
 */
function keepPutting({ clients: [client], sim }: SimulatedCluster): number[] {
  const durations: number[] = []
  const put = (): void => {
    const began = sim.now
    const operation = { type: 'put', key: utf8(`k${durations.length}`), value: utf8('v') } as const
    client?.call({ kind: 'mutate', operation }, 5_000, ({ ok }) => {
      durations.push(ok ? sim.now - began : Number.POSITIVE_INFINITY)
      client.process.timers.after(10, put)
    })
  }
  put()
  return durations
}

longTest('a fourth node gets its share of 32 small partitions in 2 s, and puts stay fast', () => {
  const cluster = startCluster('small moves', 4, 1, { partitions: 32 })
  cluster.run(2_000)
  const durations = keepPutting(cluster)
  cluster.nodes[3]?.boot()
  const hasShare = (): boolean => replicaCounts(cluster).node4 === 24 && hasNoMoves(cluster)
  expect(cluster.runTo(2_000, () => !hasNoMoves(cluster))).toBe(true)
  expect(cluster.runTo(2_000, hasShare)).toBe(true)
  expect(Math.max(...durations)).toBeLessThan(100)
})

test('32 MiB allow about 16,000 small rows per second, and at most 1,500 at once', () => {
  const moves = { moveBytesPerSecond: 32 * 1024 * 1024 }
  const cluster = startCluster('small rows', 2, 1, { partitions: 1, replicas: 2, moves })
  fillInBatches(cluster, 4_000)
  cluster.nodes[1]?.boot()
  // A row takes about 120 bytes.
  const sentRows = (): number =>
    (cluster.nodes[0]?.server?.services.snapshots.counts.sentBytes ?? 0) / 120
  expect(cluster.runTo(5_000, () => sentRows() > 100)).toBe(true)
  expect(sentRows()).toBeLessThan(1_500)
  cluster.run(100)
  expect(sentRows()).toBeLessThan(1_500 + 1_700)
  expect(cluster.runTo(500, () => replicaCounts(cluster).node2 === 1)).toBe(true)
})

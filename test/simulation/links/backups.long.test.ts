import { expect, test } from 'vitest'
import type { BackupKind } from '../../../src/base/protocol/backup/operation.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { ClusterCut, type CutOutcome } from '../../../src/client/operations/moments/cut.ts'
import { MomentReader } from '../../../src/client/operations/moments/moment-reader.ts'
import type { ScanBatch } from '../../../src/client/operations/scans/scan.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { LinkShape } from '../../../src/testing/simulation/network-bottleneck.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { startSettled } from './fixture.ts'
import { link, shapeNodes } from './shapes.ts'

// Goal: bandwidth limits a backup, and round trips hardly do. The times are simulated.

const OPTIONS = { partitions: 64, prefix: utf8(''), timeoutMs: 60_000, knownUpTo: [] }

/** Reads all keys at one moment, from nodes that are 600 ms apart. */
function readAll(keys: number, valueBytes: number, clientLink: LinkShape, kind: BackupKind = {}) {
  const cluster = startSettled(3, { partitions: OPTIONS.partitions, clients: 1 })
  const { router, name } = cluster.clients[0] as SimulatedClient
  const value = new Uint8Array(valueBytes)
  let written = 0
  for (let i = 0; i < keys; i++) {
    const operation = { type: 'put', key: utf8(`key${i}`), value } as const
    router.call({ kind: 'mutate', operation }, { ...OPTIONS, queues: true }, () => written++)
  }
  cluster.runTo(60_000, () => written === keys)
  shapeNodes(cluster, link(600, 10))
  cluster.network.shape([name], ['node1', 'node2', 'node3'], clientLink)
  const startedAt = cluster.sim.now
  const cut = awaitResult<CutOutcome>(cluster, (done) =>
    new ClusterCut(router, { ...OPTIONS, ...kind }).take(done)
  )
  if (!cut.ok) throw new Error(cut.failure.message)
  const stream = new MomentReader(router, cut.moment, OPTIONS).keys()
  let read = 0
  let largestBatch = 0
  const onBatch = (batch: ScanBatch): void => {
    if (!batch.ok) throw new Error(batch.failure.message)
    read += batch.entries.length
    largestBatch = Math.max(largestBatch, batch.entries.length)
    if (batch.entries.length > 0) stream.next(onBatch)
  }
  stream.next(onBatch)
  expect(cluster.runTo(400_000, () => read === keys)).toBe(true)
  return { seconds: (cluster.sim.now - startedAt) / 1_000, largestBatch }
}

test('near the leader, only the cut waits for other regions', () => {
  expect(readAll(11_000, 1_000, link(2, 1_000)).seconds).toBeLessThan(5)
})

test('from another region, a backup of 11 MB uses half of 10 Mbit/s', () => {
  expect(readAll(11_000, 1_000, link(600, 10)).seconds).toBeLessThan(17.6)
})

test('large values do not time out on a thin link', () => {
  expect(readAll(24, 1_000_000, link(600, 1)).seconds).toBeLessThan(220)
})

test('a snapshot holds fewer entries at a time, unless that would cost long round trips', () => {
  const batchOver = (shape: LinkShape) =>
    readAll(24_000, 1, shape, { isSnapshot: true }).largestBatch
  expect(batchOver(link(2, 1_000))).toBeLessThan(6_000)
  expect(batchOver(link(100, 1_000))).toBeGreaterThan(6_000)
})

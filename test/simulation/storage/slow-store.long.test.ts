import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { replicaCounts, requestChange } from '../../support/simulation/cluster.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'

// Goal: a state store that is slower than the log only reduces write throughput.

function startCluster(
  name: string,
  options: Partial<ClusterOptions> & Pick<ClusterOptions, 'limits'>
): SimulatedCluster {
  const shape = { nodes: 3, replicas: 3, partitions: 4, clients: 1, ...options }
  const cluster = new SimulatedCluster(new Simulator(name), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

interface Load {
  readonly bytes: number
  readonly concurrency?: number
  readonly count?: number
}

interface Counts {
  ok: number
  refused: number
}

/** Puts `count` values of `bytes` bytes in `concurrency` closed loops. */
function load(
  cluster: SimulatedCluster,
  { bytes, concurrency = 1, count = Number.POSITIVE_INFINITY }: Load
): Counts {
  const client = cluster.clients[0] as SimulatedClient
  const counts = { ok: 0, refused: 0 }
  let next = 0
  const put = (): void => {
    if (next >= count) return
    const key = utf8(`${bytes}-${next++}`)
    const operation = { type: 'put', key, value: new Uint8Array(bytes) } as const
    client.call({ kind: 'mutate', operation }, 5_000, (outcome) => {
      if (outcome.ok) counts.ok++
      else counts.refused++
      cluster.sim.schedule(client.process, 40, 'next', put)
    })
  }
  for (let i = 0; i < concurrency; i++) put()
  return counts
}

/** Limits the write bandwidth of the store. */
function throttle({ store }: SimulatedNode, bytesPerMs: number): void {
  const write = store.write.bind(store)
  store.write = (batch, done) => {
    const bytes = batch.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0)
    store.delayMs = bytes / bytesPerMs
    write(batch, done)
    store.delayMs = 0
  }
}

test('rejects writes to keep unflushed data bounded', () => {
  const unflushedBytesMax = 300_000
  const cluster = startCluster('debt', { limits: { unflushedBytesMax } })
  for (const node of cluster.nodes) throttle(node, 100)
  // Larger values would go to value files, which `throttle` does not slow down.
  const counts = load(cluster, { bytes: 450, concurrency: 24 })
  let most = 0
  for (let i = 0; i < scaled(40, 120); i++) {
    cluster.run(500)
    for (const { server } of cluster.nodes) {
      most = Math.max(most, server?.services.flusher.unflushedBytes ?? 0)
    }
  }
  expect(most).toBeGreaterThan(unflushedBytesMax)
  expect(most).toBeLessThan(3 * unflushedBytesMax)
  expect(counts.refused).toBeGreaterThan(0)
  expect(counts.ok).toBeGreaterThan(500)
})

test('sends snapshots even if a flush takes longer than the flush interval', () => {
  const cluster = startCluster('slow', { nodes: 4, partitions: 8, limits: { logEntriesKept: 10 } })
  load(cluster, { bytes: 500 })
  for (const { store } of cluster.nodes) store.delayMs = 1_100
  cluster.run(5_000)
  expect(requestChange(cluster, { type: 'drain', node: 'node2' })).toBe('')
  expect(cluster.runTo(120_000, () => replicaCounts(cluster).node2 === 0)).toBe(true)
})

test('a move completes even if its snapshot outlasts the log retention', () => {
  const small = { appendBytesMax: 1_000, inflightAppendsMax: 2 }
  const log = { segmentBytes: 4_096, logBytesMax: 180_000, logEntriesKept: 10, flushMs: 100 }
  const limits = { ...log, ...small }
  const moves = { moveBytesPerSecond: 64 * 1024 }
  const cluster = startCluster('long', { nodes: 4, partitions: 1, limits, moves })
  const counts = load(cluster, { bytes: 20_000, count: 50 })
  expect(cluster.runTo(60_000, () => counts.ok === 50)).toBe(true)
  load(cluster, { bytes: 500 })
  const [node] = Object.entries(replicaCounts(cluster)).find(([, groups]) => groups === 1) ?? ['']
  expect(requestChange(cluster, { type: 'drain', node })).toBe('')
  expect(cluster.runTo(240_000, () => replicaCounts(cluster)[node] === 0)).toBe(true)
})

import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { DISCONNECTED_MS_MAX } from '../../../src/core/replication/snapshots/snapshot-sender.ts'
import { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import {
  awaitResult,
  fill,
  hasNoMoves,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'

// Goal: a long snapshot transfer respects its rate limit and completes despite interruptions.

const VALUES = 30
const VALUE_BYTES = 50_000
const RATE = 100_000
/** Transfer time of the large partition at RATE. */
const WHOLE_MS = (VALUES * VALUE_BYTES * 1_000) / RATE

/** Returns a cluster that is slowly sending a large partition to a fourth node. */
function slowlyMoving(seed: string): SimulatedCluster {
  const cluster = startCluster(seed, 4, 1)
  for (let i = 0; i < VALUES; i++) {
    const value = new Uint8Array(VALUE_BYTES).fill(i)
    const operation = { type: 'put', key: utf8(`{large}${i}`), value } as const
    const isKept = awaitResult<boolean>(cluster, (done) =>
      cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, ({ ok }) => done(ok))
    )
    expect(isKept).toBe(true)
  }
  const rate = { type: 'set', settings: { moveBytesPerSecond: RATE } } as const
  expect(requestChange(cluster, rate)).toBe('')
  // With four replicas, the new node receives every partition.
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 4 } })).toBe('')
  cluster.nodes[3]?.boot()
  const isOnItsWay = (): boolean => receiving(cluster) === 1 && sent(cluster).sent >= 7
  expect(cluster.runTo(20_000, isOnItsWay)).toBe(true)
  return cluster
}

const receiving = ({ nodes }: SimulatedCluster): number =>
  nodes[3]?.server?.services.incoming.receiving ?? 0

function sent({ nodes }: SimulatedCluster): { readonly sent: number; readonly failed: number } {
  const all = nodes.flatMap(({ server }) => server?.services.snapshots.counts ?? [])
  const total = (of: 'sent' | 'failed'): number => all.reduce((sum, counts) => sum + counts[of], 0)
  return { sent: total('sent'), failed: total('failed') }
}

const hasArrived = (cluster: SimulatedCluster): boolean =>
  receiving(cluster) === 0 && hasNoMoves(cluster)

test('a transfer respects the rate limit, and a new limit applies at once', () => {
  const cluster = slowlyMoving('paced')
  expect(cluster.runTo(WHOLE_MS / 2, () => hasArrived(cluster))).toBe(false)
  const rate = { type: 'set', settings: { moveBytesPerSecond: 100 * RATE } } as const
  expect(requestChange(cluster, rate)).toBe('')
  expect(cluster.runTo(WHOLE_MS / 10, () => hasArrived(cluster))).toBe(true)
})

test('a transfer resumes after a network partition', () => {
  const cluster = slowlyMoving('resumed')
  cluster.run(WHOLE_MS / 2)
  const heal = cluster.network.partition(['node4'], ['node1', 'node2', 'node3'])
  cluster.run(30_000)
  heal()
  expect(cluster.runTo(WHOLE_MS * 0.75, () => hasArrived(cluster))).toBe(true)
  expect(sent(cluster).failed).toBe(0)
  cluster.runTo(1_000, () => cluster.divergence === undefined)
  expect(cluster.divergence).toBe(undefined)
})

test('a transfer starts over when the receiver restarts', () => {
  const cluster = slowlyMoving('anew')
  cluster.run(WHOLE_MS / 2)
  cluster.nodes[3]?.kill()
  cluster.run(5_000)
  cluster.nodes[3]?.boot()
  expect(cluster.runTo(WHOLE_MS * 1.5, () => hasArrived(cluster))).toBe(true)
  expect(sent(cluster).failed).toBeGreaterThan(0)
  cluster.runTo(1_000, () => cluster.divergence === undefined)
  expect(cluster.divergence).toBe(undefined)
})

longTest('a receiver with a hung disk loses its transfers, and blocks no others', () => {
  const cluster = new SimulatedCluster(new Simulator('hung'), {
    nodes: 5,
    replicas: 5,
    partitions: 8,
    clients: 1,
    limits: { segmentBytes: 4_096, flushMs: 50, logBytesMax: 50_000, logEntriesKept: 0 }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const [, , , hung, sound] = cluster.nodes
  hung?.kill()
  sound?.kill()
  fill(cluster, 400)
  hung?.boot()
  const receives = (): boolean => hung?.server?.services.incoming.receiving !== 0
  expect(cluster.runTo(10_000, receives)).toBe(true)
  hung?.disk.hangSyncs()
  sound?.boot()
  const isWhole = (): boolean => sound?.server?.services.incoming.counts.received === 8
  expect(cluster.runTo(8_000, isWhole)).toBe(true)
  // Each transfer keeps entries in the log of its sender.
  cluster.run(DISCONNECTED_MS_MAX + 5_000)
  const isSending = () => cluster.nodes.some(({ server }) => server?.services.snapshots.sending)
  expect(cluster.runTo(10_000, isSending)).toBe(false)
})

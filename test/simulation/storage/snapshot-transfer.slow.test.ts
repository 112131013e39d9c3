import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeFrame } from '../../../src/base/protocol/links/frame.ts'
import { ABSENT_MS, BYPASS_MS, MEASURE_MS, RETRY_MS } from '../../../src/base/protocol/timing.ts'
import { DISCONNECTED_MS_MAX } from '../../../src/core/replication/snapshots/snapshot-sender.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import {
  awaitResult,
  fill,
  hasNoMoves,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a long snapshot transfer respects its rate limit and completes despite interruptions.

const VALUES = 30
const VALUE_BYTES = 50_000
const RATE = 100_000
/** Transfer time of the large partition at RATE. */
const WHOLE_MS = (VALUES * VALUE_BYTES * 1_000) / RATE

/** The large partition then counts as large enough for a follower to send it. */
const ENLARGED = { sizeFactor: 100 }
const SMALL_LOG = { segmentBytes: 65_536, logBytesMax: 400_000, logEntriesKept: 0 }

function putLargeValues(cluster: SimulatedCluster, count = VALUES): void {
  for (let i = 0; i < count; i++) {
    const value = new Uint8Array(VALUE_BYTES).fill(i)
    const operation = { type: 'put', key: utf8(`{large}${i}`), value } as const
    const isKept = awaitResult<boolean>(cluster, (done) =>
      cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, ({ ok }) => done(ok))
    )
    expect(isKept).toBe(true)
  }
}

/** Returns a cluster that is slowly sending a large partition to a fourth node. */
function slowlyMoving(seed: string, limits: Partial<NodeLimits> = {}): SimulatedCluster {
  const cluster = startCluster(seed, 4, 1, { limits })
  putLargeValues(cluster)
  if (limits.sizeFactor !== undefined) cluster.run(MEASURE_MS + 2_000)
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

/** The nodes that send and lead the partition that is on its way. */
function rolesIn({ nodes }: SimulatedCluster) {
  const sender = nodes.find(({ server }) => server?.services.snapshots.sending)
  const log = sender?.server?.services.snapshots.transfers[0]?.log ?? -1
  const leader = nodes.find(({ server }) => server?.nodeReplicas.getLog(log)?.isLeader)
  return { sender, leader, log, replica: leader?.server?.nodeReplicas.getLog(log) }
}

/** The new node gets its data within `ms`, and no row a second time. */
function expectOneCopy(cluster: SimulatedCluster, ms: number): void {
  expect(cluster.runTo(ms, () => hasArrived(cluster))).toBe(true)
  const counts = cluster.nodes[3]?.server?.services.incoming.counts
  expect(counts?.receivedBytes).toBeLessThan(1.1 * VALUES * VALUE_BYTES)
  cluster.runTo(5_000, () => cluster.divergence === undefined)
  expect(cluster.divergence).toBe(undefined)
}

test('a transfer continues when its sender stops leading', () => {
  const cluster = slowlyMoving('deposed')
  cluster.run(WHOLE_MS / 2)
  const { sender, replica } = rolesIn(cluster)
  const other = replica?.raft.configuration.members.find(
    (one) => one.voter && one.replica !== replica.id
  )
  replica?.transfer(other?.replica ?? 0)
  cluster.run(1_000)
  expect([rolesIn(cluster).sender?.name, rolesIn(cluster).leader?.name]).toEqual([
    sender?.name,
    other?.node
  ])
  expectOneCopy(cluster, 0.75 * WHOLE_MS)
})

test('a follower sends a large log, through a burst of writes and the death of the leader', () => {
  const cluster = slowlyMoving('delegated', { ...ENLARGED, ...SMALL_LOG })
  cluster.run(WHOLE_MS / 4)
  const { sender, leader, log } = rolesIn(cluster)
  expect(sender?.name).not.toBe(leader?.name)
  expect(leader?.server?.services.snapshots.sentBytes(log)).toBeGreaterThan(2 * RATE)
  putLargeValues(cluster)
  cluster.run(2_000)
  leader?.kill()
  cluster.run(3_000)
  leader?.boot()
  expectOneCopy(cluster, 0.75 * WHOLE_MS)
})

longTest('a transfer continues after its sender was cut off for a few seconds', () => {
  const cluster = slowlyMoving('isolated')
  cluster.run(WHOLE_MS / 2)
  const name = rolesIn(cluster).sender?.name ?? ''
  const others = cluster.nodes.map((node) => node.name).filter((other) => other !== name)
  const heal = cluster.network.partition([name], others)
  cluster.run(4_000)
  heal()
  expect(cluster.runTo(0.9 * WHOLE_MS, () => hasArrived(cluster))).toBe(true)
  expect(sent(cluster).failed).toBe(0)
})

longTest('a transfer that fills its link lets other bulk frames pass', () => {
  const cluster = startCluster('crowded', 4, 1, { partitions: 1 })
  putLargeValues(cluster, 300)
  cluster.run(1_500)
  const link = { delayMs: 1, bytesPerMs: 4_000, bufferBytes: 65_536 }
  cluster.network.shape(['node4'], ['node1', 'node2', 'node3'], link)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 4 } })).toBe('')
  cluster.nodes[3]?.boot()
  const services = () => cluster.nodes[3]?.server?.services
  expect(cluster.runTo(20_000, () => (services()?.incoming.counts.receivedBytes ?? 0) > 3e6)).toBe(
    true
  )
  const sender = rolesIn(cluster).sender?.server
  const open = sender?.peerLinks.link('node4')
  // The receiver closes the link when this frame of an unknown kind arrives.
  sender?.relays.sendBulk('node4', encodeFrame([99]))
  expect(cluster.runTo(500, () => sender?.peerLinks.link('node4') !== open)).toBe(true)
})

longTest('the logs do not stay above their limit for a receiver that has died', () => {
  const cluster = slowlyMoving('deserted', SMALL_LOG)
  const isSmall = () => !cluster.oversizedLog(SMALL_LOG.logBytesMax + SMALL_LOG.segmentBytes)
  putLargeValues(cluster, VALUES / 2)
  cluster.nodes[3]?.kill()
  cluster.run(2_000)
  expect(isSmall()).toBe(false)
  expect(cluster.runTo(2 * ABSENT_MS, isSmall)).toBe(true)
})

test('the logs shrink once a receiver with a single link has caught up', () => {
  const cluster = startCluster('single link', 4, 1, { limits: SMALL_LOG, partitions: 1 })
  const isSmall = () => !cluster.oversizedLog(SMALL_LOG.logBytesMax + SMALL_LOG.segmentBytes)
  const [, , receiver, spare] = cluster.nodes
  expect(requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: RATE } })).toBe('')
  receiver?.kill()
  putLargeValues(cluster, VALUES / 2)
  spare?.boot()
  cluster.run(2_000)
  cluster.network.partition(['node3'], ['node2', 'node4'])
  receiver?.boot()
  const receives = (): boolean => receiver?.server?.services.incoming.receiving === 1
  cluster.run(3_000)
  expect(receives()).toBe(true)
  putLargeValues(cluster, VALUES / 3)
  expect(cluster.runTo(WHOLE_MS, () => !receives())).toBe(true)
  expect(spare?.server?.health.hasSingleLink('node3')).toBe(true)
  expect(isSmall()).toBe(false)
  expect(cluster.runTo(ABSENT_MS, isSmall)).toBe(true)
})

longTest('the leader takes over from a follower that dies', () => {
  const cluster = slowlyMoving('orphaned', ENLARGED)
  cluster.run(WHOLE_MS / 4)
  const { sender, leader } = rolesIn(cluster)
  sender?.kill()
  cluster.run(ABSENT_MS + 3_000)
  expect(rolesIn(cluster).sender?.name).toBe(leader?.name)
  expect(cluster.runTo(WHOLE_MS, () => receiving(cluster) === 0)).toBe(true)
})

test('a transfer soon goes around a silent link', () => {
  const cluster = slowlyMoving('silent')
  const sender = cluster.nodes.find(({ server }) => server?.services.snapshots.sending)
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  cluster.network.partition([sender?.name ?? ''], ['node4'])
  const cutAt = cluster.sim.now
  const rate = { type: 'set', settings: { moveBytesPerSecond: 1_000 * RATE } } as const
  expect(requestChange(cluster, rate)).toBe('')
  cluster.runTo(WHOLE_MS, () => receiving(cluster) === 0)
  expect(cluster.sim.now - cutAt).toBeLessThan(BYPASS_MS + RETRY_MS)
  expect(sent(cluster).failed).toBe(0)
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

test.each(['node1', 'node2', 'node3'])('the replica in the same zone sends if %s leads', (name) => {
  // Only node1 is in the zone of node4.
  const cluster = startCluster('zoned', 4, 1, { limits: ENLARGED, partitions: 1, zones: 3 })
  putLargeValues(cluster)
  const leaderZones = cluster.nodes.filter((node) => node.name === name).map(({ zone }) => zone)
  const settings = { leaderZones, moveBytesPerSecond: RATE, replicas: 4 }
  expect(requestChange(cluster, { type: 'set', settings })).toBe('')
  cluster.run(MEASURE_MS + 2_000)
  cluster.nodes[3]?.boot()
  expect(cluster.runTo(20_000, () => receiving(cluster) === 1)).toBe(true)
  cluster.run(WHOLE_MS / 4)
  const { sender, leader } = rolesIn(cluster)
  expect([sender?.name, leader?.name]).toEqual(['node1', name])
})

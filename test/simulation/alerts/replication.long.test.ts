import { expect, test } from 'vitest'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { call } from '../fairness/fixture.ts'
import { nodeOf, serverOf } from '../health/fixture.ts'
import { ledBy } from '../health/slow-disks.ts'
import { startNodes } from './fixture.ts'
import { putOf, writeSteadily } from './load.ts'
import { Monitor } from './monitor.ts'

// Goal: the alerts about troubled replication come while writes still succeed.

const leaderOf = ({ nodes }: SimulatedCluster) => nodes.find((node) => ledBy(node).length > 0)
const followerOf = ({ nodes }: SimulatedCluster) =>
  nodes.findLast((node) => ledBy(node).length === 0) as SimulatedNode

test('leaders that freeze three times a minute are reported', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(2)
  for (let pauses = 0; pauses < 3 * 3; pauses++) {
    leaderOf(cluster)?.process?.pause(3_000)
    monitor.run(1 / 3)
  }
  expect(writes.firstFailure).toBeUndefined()
  incident.expectWithin('KeyMeshElections', 3)
})

test('a follower whose disk hangs is reported', () => {
  const cluster = startNodes(3)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  followerOf(cluster).disk.hangSyncs()
  // Each of these takes a log entry of its own.
  for (let i = 0; i < 10_500; i++) expect(call(cluster, putOf('key')).ok).toBe(true)
  monitor.run(6)
  incident.expectWithin('KeyMeshFollowerBehind', 8)
})

test('a node that loses a fifth of its packets is reported', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(2)
  for (const peer of ['node1', 'node2']) cluster.network.losePackets('node3', peer, 0.2)
  monitor.run(7)
  expect(writes.firstFailure).toBeUndefined()
  incident.expectWithin('KeyMeshPacketLoss', 7)
})

// Scaled: the limits of the log, the data and the rates are 1/256 of the real ones, and the scraped
// size of the log is multiplied by 256. So this is a move of 18 GB at 16 MiB/s, beside 2.6 MB/s of
// writes.
test('a log that a slow move pins is reported while the move goes on', () => {
  const scale = 256
  const { logBytesMax, segmentBytes } = NODE_LIMITS
  const limits = { logBytesMax: logBytesMax / scale, segmentBytes: segmentBytes / scale }
  const cluster = startNodes(2, { spares: 1, replicas: 1, limits })
  const set = { type: 'set', settings: { moveBytesPerSecond: 65_536, replicas: 2 } } as const
  for (let i = 0; i < 1_400; i++) expect(call(cluster, putOf(`${i}`, 50_000)).ok).toBe(true)
  cluster.run(5_000)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster, 1, 10_000)]
  monitor.rescale = (text) =>
    text.replace(/(?<=^keymesh_log_bytes )\d+/m, (bytes) => `${scale * Number(bytes)}`)
  // Meanwhile, more than the alert's threshold is written.
  const incident = monitor.healthyFor(11)
  nodeOf(cluster, 2).boot()
  cluster.run(5_000)
  expect(requestChange(cluster, set)).toBe('')
  monitor.run(17)
  // The harm would be a move that has to start over.
  expect(serverOf(cluster, 1).services.snapshots).toMatchObject({
    counts: { failed: 0 },
    sending: 1
  })
  expect(writes.firstFailure).toBeUndefined()
  incident.expectBefore('KeyMeshLogGrowth', monitor.nowMs, 4)
})

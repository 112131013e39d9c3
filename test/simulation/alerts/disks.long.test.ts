import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { limitsForDisk, NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { MINUTE_MS, ruleOf } from '../../support/alerts/promtool.ts'
import { fill, missingKeys } from '../../support/simulation/cluster.ts'
import { limitStore } from '../faults/disk-space.ts'
import { nodeOf } from '../health/fixture.ts'
import { setSyncMs } from '../health/slow-disks.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'
import { startNodes } from './fixture.ts'
import { writeSteadily } from './load.ts'
import { Monitor } from './monitor.ts'

// Goal: the alerts about full, slow and damaged disks come in time.

const MIB = 1024 * 1024
const LOW_BYTES = NODE_LIMITS.diskLowBytes

function restartDamaged(node: SimulatedNode, key: string): void {
  node.kill()
  damageRow(node, storeKeyOf(node, 1, dataKey(utf8(key))), 'value')
  node.boot()
}

// A prediction is slowest if the whole window that it needs was calm.
test.each([
  { calm: 60, filling: 120, margin: 60 },
  { calm: 10, filling: 30, margin: 15 },
  { calm: 10, filling: 15, margin: 10 },
  { calm: 10, filling: 10, margin: 6 },
  { calm: 10, filling: 5, margin: 2 }
])('a disk that fills in $filling minutes leaves $margin to act', ({ calm, filling, margin }) => {
  const cluster = startNodes(1)
  const node = nodeOf(cluster, 1)
  const bytesPerMinute = 100 * MIB
  limitStore(node, LOW_BYTES + filling * bytesPerMinute)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster, 0.1)]
  const incident = monitor.healthyFor(calm)
  for (let steps = 0; steps < 4 * (filling + 1) && writes.firstFailure === undefined; steps++) {
    node.store.bytesMax -= bytesPerMinute / 4
    monitor.run(1 / 4)
  }
  expect(writes.firstFailure).toMatchObject({ code: 'unavailable' })
  incident.expectBefore('KeyMeshDiskFilling', monitor.nowMs, margin)
})

test('a file that takes a third of the free space for a minute is not reported', () => {
  const cluster = startNodes(1)
  const node = nodeOf(cluster, 1)
  const fileBytes = 1_000 * MIB
  limitStore(node, LOW_BYTES + 3 * fileBytes)
  const monitor = new Monitor(cluster)
  // Each time, the file appears at another point between two evaluations of the rules.
  for (let i = 0; i < 4; i++) {
    monitor.run(14.25)
    node.store.bytesMax -= fileBytes
    monitor.run(1)
    node.store.bytesMax += fileBytes
  }
  monitor.run(10)
  const onsets = monitor.recording.onsetsOf(ruleOf('KeyMeshDiskFilling'))
  expect(new Set(onsets.map(({ state }) => state))).toEqual(new Set(['pending']))
})

test('one low disk is reported while writes succeed, and then the failures after a second', () => {
  const cluster = startNodes(3)
  for (const node of cluster.nodes) limitStore(node, 4 * LOW_BYTES)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(2)
  limitStore(nodeOf(cluster, 3), LOW_BYTES / 2)
  const second = monitor.healthyFor(1)
  expect(writes.firstFailure).toBeUndefined()
  limitStore(nodeOf(cluster, 2), LOW_BYTES / 2)
  monitor.run(1)
  expect(writes.firstFailure).toMatchObject({ code: 'unavailable' })
  incident.expectWithin('KeyMeshDiskLow', 1)
  second.expectWithin('KeyMeshErrors', 1)
})

test('history that is dropped for lack of space is reported', () => {
  // Those of a small disk, where 30 MB of history make the difference.
  const limits = limitsForDisk(256 * MIB)
  const cluster = startNodes(1, { limits, history: { historyMs: 60 * MINUTE_MS } })
  const monitor = new Monitor(cluster)
  const writes = writeSteadily(cluster, 5, 50_000)
  const incident = monitor.healthyFor(2)
  writes.perSecond = 0.1
  limitStore(nodeOf(cluster, 1), limits.diskLowBytes - MIB)
  monitor.run(2)
  incident.expectWithin('KeyMeshHistoryDropped', 1)
})

test('disks that all need 150 ms for a sync are reported', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(5)
  setSyncMs(cluster.nodes, 150)
  monitor.run(6)
  expect(writes.firstFailure).toBeUndefined()
  incident.expectWithin('KeyMeshSlowDisk', 6)
})

test('one disk that needs 60 ms for a sync is reported', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(2)
  setSyncMs([nodeOf(cluster, 3)], 60)
  monitor.run(6)
  expect(writes.firstFailure).toBeUndefined()
  incident.expectWithin('KeyMeshDiskSlowerThanPeers', 6)
})

test('damage is reported although it is repaired between two scrapes', () => {
  const cluster = startNodes(3)
  fill(cluster, 10)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  restartDamaged(nodeOf(cluster, 3), 'k0')
  monitor.run(1 / 5)
  expect(cluster.isHealthy).toBe(true)
  expect(missingKeys(cluster, 10)).toEqual([])
  monitor.run(1)
  incident.expectWithin('KeyMeshDamageFound', 1)
})

test('damage that cannot be repaired is reported while an intact copy exists', () => {
  const cluster = startNodes(3)
  fill(cluster, 10)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  nodeOf(cluster, 1).kill()
  for (const number of [2, 3]) restartDamaged(nodeOf(cluster, number), 'k0')
  monitor.run(2)
  nodeOf(cluster, 1).boot()
  monitor.run(1 / 2)
  expect(missingKeys(cluster, 10)).toEqual([])
  incident.expectWithin('KeyMeshDamage', 1)
})

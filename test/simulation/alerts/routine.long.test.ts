import { expect, test } from 'vitest'
import { RULES } from '../../support/alerts/promtool.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import { limitStore } from '../faults/disk-space.ts'
import { nodeOf } from '../health/fixture.ts'
import { startNodes } from './fixture.ts'
import { writeSteadily } from './load.ts'
import { Monitor } from './monitor.ts'

test('no alert fires for a rolling restart, a new node and a copy of a gigabyte', () => {
  const cluster = startNodes(4, { spares: 1, zones: 3, partitions: 4, logs: 1 })
  for (const node of cluster.nodes) limitStore(node, 20 * 2 ** 30)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster, 5)]
  // Each node is down during one evaluation of the rules.
  monitor.run(2.75)
  for (const node of cluster.nodes.slice(0, 3)) {
    node.stop()
    monitor.run(1 / 2)
    node.boot()
    monitor.run(1 / 2)
  }
  nodeOf(cluster, 4).boot()
  monitor.run(1)
  monitor.targets = cluster.nodes
  expect(requestChange(cluster, { type: 'set', settings: { logs: 2 } })).toBe('')
  monitor.run(4)
  nodeOf(cluster, 1).store.bytesMax -= 2 ** 30
  monitor.run(10)
  expect(writes.firstFailure).toBeUndefined()
  const onsets = monitor.recording.onsetsOf(RULES)
  expect(onsets).toContainEqual(expect.objectContaining({ alert: 'KeyMeshNodeDown' }))
  expect(onsets.filter(({ state }) => state === 'firing')).toEqual([])
})

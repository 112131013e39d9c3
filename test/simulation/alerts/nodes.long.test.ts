import { expect, test } from 'vitest'
import { MINUTE_MS } from '../../support/alerts/promtool.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import { nodeOf } from '../health/fixture.ts'
import { startNodes } from './fixture.ts'
import { awaitFailure, writeSteadily } from './load.ts'
import { Monitor } from './monitor.ts'

// Goal: the alerts about lost and misplaced nodes come in time. Where a second failure would do the
// harm, the margin is that failure: no write fails before it, and writes do fail after it.

test('a dead node is reported while the majority serves, and then the loss of the majority', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const first = monitor.healthyFor(2)
  nodeOf(cluster, 3).kill()
  const second = monitor.healthyFor(16)
  expect(writes.firstFailure).toBeUndefined()
  nodeOf(cluster, 2).kill()
  awaitFailure(cluster, writes, MINUTE_MS)
  monitor.run(2)
  first.expectWithin('KeyMeshNodeDown', 2)
  first.expectWithin('KeyMeshDegraded', 16)
  second.expectWithin('KeyMeshNoLeader', 2)
})

test('a cluster whose pods were all deleted is reported', () => {
  const cluster = startNodes(3)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  for (const node of cluster.nodes) node.kill()
  monitor.targets = []
  monitor.run(3)
  incident.expectWithin('KeyMeshClusterMissing', 3)
})

test('a new node that is not scraped is reported', () => {
  const cluster = startNodes(2, { spares: 1, replicas: 1 })
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  nodeOf(cluster, 2).boot()
  monitor.run(11)
  incident.expectWithin('KeyMeshNodeMissing', 11)
})

test('a node that starts behind a firewall is reported while the others serve', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(2)
  cluster.network.partition(['node3'], ['node1', 'node2'])
  nodeOf(cluster, 3).kill()
  nodeOf(cluster, 3).boot()
  monitor.run(6)
  expect(writes.firstFailure).toBeUndefined()
  incident.expectWithin('KeyMeshNotReady', 6)
  incident.expectWithin('KeyMeshNoLeader', 2)
})

test('a zone that has come to hold a majority is reported before it fails', () => {
  const cluster = startNodes(4, { zones: 3 })
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(1)
  expect(requestChange(cluster, { type: 'drain', node: 'node3' })).toBe('')
  monitor.run(16)
  expect(writes.firstFailure).toBeUndefined()
  for (const node of cluster.nodes) if (node.zone === 'zone1') node.kill()
  awaitFailure(cluster, writes, MINUTE_MS)
  incident.expectWithin('KeyMeshCriticalZone', 16)
})

test('a removal that needs a dead node is reported', () => {
  const cluster = startNodes(4)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(1)
  const spare = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1) === undefined)
  const leaving = cluster.nodes.findLast((node) => node !== spare)
  spare?.kill()
  cluster.run(5_000)
  expect(requestChange(cluster, { type: 'remove', node: leaving?.name ?? '' })).toBe('')
  monitor.run(17)
  incident.expectWithin('KeyMeshChangeBlocked', 17)
})

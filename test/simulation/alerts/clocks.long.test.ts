import { expect, test } from 'vitest'
import { nodeOf } from '../health/fixture.ts'
import { startNodes } from './fixture.ts'
import { writeSteadily } from './load.ts'
import { Monitor } from './monitor.ts'

// Goal: wrong clocks are reported within two minutes.

test('one clock that is three seconds behind is reported', () => {
  const cluster = startNodes(3)
  const [monitor, writes] = [new Monitor(cluster), writeSteadily(cluster)]
  const incident = monitor.healthyFor(2)
  nodeOf(cluster, 3).setClock(-3_000)
  monitor.run(2)
  expect(writes.firstFailure).toBeUndefined()
  incident.expectWithin('KeyMeshClock', 2)
})

test('a step of all clocks is reported', () => {
  const cluster = startNodes(3)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  for (const node of cluster.nodes) node.setClock(20_000)
  monitor.run(2)
  incident.expectWithin('KeyMeshClocksSet', 2)
})

test('a step that the cluster cannot record is reported', () => {
  const cluster = startNodes(3)
  const monitor = new Monitor(cluster)
  const incident = monitor.healthyFor(2)
  for (const node of cluster.nodes) node.setClock(20_000)
  // The nodes have seen each other's clocks by then, but have yet to confirm the step.
  cluster.run(2_000)
  for (const number of [2, 3]) nodeOf(cluster, number).kill()
  monitor.run(2)
  incident.expectWithin('KeyMeshClusterTime', 2)
})

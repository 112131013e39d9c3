import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { ledBy } from '../health/slow-disks.ts'
import { startSettled } from './fixture.ts'
import { checkCallsOnLinks } from './progress.ts'
import { link } from './shapes.ts'

// Goal: a leadership transfer succeeds, whenever it meets a large write on long or thin links.

const OFFSETS_MS = [0, 150, 900, 2_500]

test.each([
  { roundTripMs: 200, mbit: 0.5, bufferKib: 256, isRelayed: false },
  { roundTripMs: 600, mbit: 1, bufferKib: 16, isRelayed: false },
  { roundTripMs: 200, mbit: 1, bufferKib: 4_096, isRelayed: true },
  { roundTripMs: 600, mbit: 10, bufferKib: 4_096, isRelayed: true }
])('at $roundTripMs ms and $mbit Mbit/s, relayed: $isRelayed', (links) => {
  const shape = link(links.roundTripMs, links.mbit, links.bufferKib * 1024)
  // With two replicas, the election needs the link that carries the write.
  const cluster = startSettled(3, { replicas: 2, partitions: 1 })
  const members = cluster.nodes.filter(({ server }) => server?.nodeReplicas.get(1))
  const [a, b] = members as [SimulatedNode, SimulatedNode]
  if (links.isRelayed) {
    cluster.network.partition([a.name], [b.name])
    cluster.network.reset(a.name, b.name)
  }
  const operator = cluster.sim.spawn('operator')
  const transfer = (): void => {
    for (const log of members.flatMap(ledBy))
      log.transfer(log.raft.configuration.members.find((it) => it.replica !== log.id)?.replica ?? 0)
  }
  for (const writer of members) {
    for (const offsetMs of OFFSETS_MS) {
      cluster.run(8_000)
      cluster.sim.schedule(operator, offsetMs, 'transfer', transfer)
      checkCallsOnLinks(cluster, shape, writer)
    }
  }
  for (const { server } of members)
    expect(server?.nodeReplicas.counts.plannedElections).toBeGreaterThan(2)
})

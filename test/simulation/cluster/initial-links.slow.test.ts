import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { clusterOf, FormationFixture, reasons } from '../harness/formation-fixture.ts'

// Goal: the bytes that form a cluster grow at most with the square of its size, and boots are still
// checked. Method: count the bytes per pair of nodes at two sizes, and break links.

const namesOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `node${i + 1}`)

/** Its first node sends the map before the others have links to each other. */
function unlinkedCluster(nodes: number): SimulatedCluster {
  const options = { nodes, partitions: 1, replicas: 3, clients: 0, limits: {} }
  return new SimulatedCluster(new Simulator('initial links'), options)
}

function automaticCluster(nodes: number): FormationFixture {
  const fixture = new FormationFixture('initial links')
  const seeds = namesOf(nodes)
  for (const name of seeds) fixture.node(name, { bootstrap: 'auto', seeds })
  return fixture
}

function hasCheckedAll({ server }: SimulatedNode): boolean {
  const isChecked = (id: string) => server?.bootChecks.hello(id) && !server.bootChecks.isPending(id)
  return server?.membership.others?.every(isChecked) === true
}

test.each([
  ['the map comes first', unlinkedCluster],
  ['the links come first', automaticCluster]
])('the bytes per pair of nodes do not grow with the cluster if %s', (_, create) => {
  const bytesPerPair = (count: number): number => {
    const { sim, network, nodes } = create(count)
    for (const node of nodes) node.boot()
    while (!nodes.every(hasCheckedAll) && sim.now < 10_000) sim.runUntil(sim.now + 100)
    expect(nodes.every(hasCheckedAll)).toBe(true)
    return network.sent.bytes / (count * (count - 1))
  }
  expect(bytesPerPair(scaled(18, 60))).toBeLessThan(1.2 * bytesPerPair(6))
})

test.each([false, true])(
  'a member without a link to a node is asked; saw a copy: %s',
  (sawCopy) => {
    const cluster = unlinkedCluster(3)
    const [asker, witness, node] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
    cluster.network.setFirewall(witness.name, [node.name])
    cluster.network.setFirewall(node.name, [witness.name])
    cluster.boot()
    const hello = () => asker.server?.bootChecks.hello(node.name)
    expect(cluster.runTo(1_000, () => Boolean(clusterOf(witness)))).toBe(true)
    if (sawCopy) {
      const copy = {
        storeId: hello()?.storeId ?? '',
        bootCount: 2,
        bootNonce: 1,
        durableSequence: 0
      }
      witness.server?.membership.rollbackDetector.observe(copy)
      node.markDiskLost('old image')
    }
    const isCounted = (): boolean =>
      hello() !== undefined && !asker.server?.bootChecks.isPending(node.name)
    expect(cluster.runTo(3_000, isCounted)).toBe(!sawCopy)
    expect(node.server === undefined).toBe(sawCopy)
  }
)

test('an initial member that misses the first map gets it from another member', () => {
  const cluster = unlinkedCluster(3)
  const [first, , last] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  cluster.boot()
  while (first.server?.peerLinks.linkedPeers().length !== 2 && cluster.sim.now < 1_000)
    cluster.run(1)
  cluster.network.clog(first.name, last.name, 10_000)
  expect(clusterOf(first)).toBe('')
  expect(cluster.runTo(3_000, () => Boolean(clusterOf(last)))).toBe(true)
})

test('nodes that each know only one other find the node that forms the cluster', () => {
  const fixture = new FormationFixture('chain')
  for (const [i, name] of namesOf(5).entries())
    fixture.node(name, { bootstrap: i === 0, expect: 5, seeds: [`node${i || 1}`] }).boot()
  fixture.run(8_000)
  expect(fixture.nodes.flatMap(reasons)).toEqual([])
})

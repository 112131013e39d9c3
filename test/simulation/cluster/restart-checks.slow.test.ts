import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { nodeOf } from '../health/fixture.ts'
import { link } from '../links/shapes.ts'

// Goal: the bytes of a restart grow at most with the square of the cluster's size, and one witness
// still reveals an old copy. Method: count the bytes per pair of nodes, and hide the witness.

/** The smallest cluster whose nodes wait for their links after a restart. */
const NODES = 10

const start = (nodes: number): SimulatedCluster =>
  startCluster('restart', nodes, 0, { partitions: 1, clients: 0, checksInvariants: false })

const counts = ({ server }: SimulatedNode, { name, server: other }: SimulatedNode): boolean =>
  server?.bootChecks.isPending(name) === false &&
  server.bootChecks.hello(name)?.bootCount === (other?.membership.identity.bootCount ?? 0)

function awaitChecks(cluster: SimulatedCluster): void {
  const running = cluster.nodes.filter(({ server }) => server !== undefined)
  const isDone = (): boolean => running.every((a) => running.every((b) => a === b || counts(a, b)))
  expect(cluster.runTo(2_000, isDone)).toBe(true)
}

test('the bytes per pair of nodes do not grow with the cluster if one or all restart', () => {
  const bytesPerPair = (size: number) => {
    const cluster = start(size)
    awaitChecks(cluster)
    const restart = (nodes: readonly SimulatedNode[]): number => {
      for (const node of nodes) node.kill()
      const before = cluster.network.sent.bytes
      for (const node of nodes) node.boot()
      awaitChecks(cluster)
      return (cluster.network.sent.bytes - before) / (size * (size - 1))
    }
    return { all: restart(cluster.nodes), one: restart([nodeOf(cluster, size)]) }
  }
  const [small, large] = [bytesPerPair(NODES), bytesPerPair(scaled(20, 60))]
  expect(large.all).toBeLessThan(1.2 * small.all)
  expect(large.one).toBeLessThan(1.2 * small.one)
})

/** Both nodes are down and have no link. Only the witness has seen a later boot of the other. */
function withOldCopy(nodes = NODES) {
  const cluster = start(nodes)
  const [witness, copy] = [nodeOf(cluster, 1), nodeOf(cluster, 2)]
  const storeId = copy.server?.membership.identity.storeId ?? ''
  copy.kill()
  copy.markDiskLost('old image')
  const lostBoot = { storeId, bootCount: 2, bootNonce: 1, durableSequence: 0 }
  witness.server?.membership.rollbackDetector.observe(lostBoot)
  witness.kill(false)
  cluster.network.partition([copy.name], [witness.name])
  const expectRefused = (): void => {
    const isCounted = (): boolean => cluster.nodes.some((node) => counts(node, copy))
    cluster.runTo(5_000, () => isCounted() || copy.server === undefined)
    expect(isCounted()).toBe(false)
    expect(copy.fault?.message).toMatch(/its data directory is an older copy/)
  }
  return { cluster, witness, copy, expectRefused }
}

test('no node counts an old copy when all restart', () => {
  const { cluster, copy, expectRefused } = withOldCopy()
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes) node.boot()
  cluster.run(100)
  // Otherwise its relayed hello would let the witness itself refuse it.
  copy.process?.pause(3_000)
  expectRefused()
})

test('a witness is awaited while it holds back its first report', () => {
  const { cluster, witness, copy, expectRefused } = withOldCopy()
  cluster.run(1_500)
  witness.boot()
  cluster.run(200)
  expect(witness.server?.health.initialLinks.isLinking).toBe(true)
  witness.process?.pause(1_500)
  copy.boot()
  expectRefused()
})

test.each([3, NODES])('a distant witness is awaited during its handshake, %i nodes', (nodes) => {
  const { cluster, witness, expectRefused } = withOldCopy(nodes)
  const names = cluster.nodes.map(({ name }) => name)
  for (const node of cluster.nodes) node.kill()
  cluster.network.shape([witness.name], names, link(800, 10))
  for (const node of cluster.nodes) node.boot()
  expectRefused()
})

test('nodes that start one after another are checked before the last has started', () => {
  const cluster = start(NODES)
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes.slice(0, -1)) {
    node.boot()
    cluster.run(400)
  }
  cluster.run(600)
  expect(counts(nodeOf(cluster, 1), nodeOf(cluster, 2))).toBe(true)
})

test('a member that stays down delays the checks by less than two seconds', () => {
  const cluster = start(NODES)
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes.slice(1)) node.boot()
  awaitChecks(cluster)
})

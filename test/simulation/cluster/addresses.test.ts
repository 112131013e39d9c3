import { expect, test } from 'vitest'
import { startCluster } from '../../support/simulation/cluster.ts'

test('an address that a running node gains reaches the cluster map of every node', () => {
  const cluster = startCluster('addresses', 3, 0, { partitions: 4 })
  cluster.run(5_000)
  cluster.network.addAddress('/sim/node2', '/sim/second')
  cluster.run(3_000)
  for (const { server } of cluster.nodes) {
    const record = server?.membership.map?.nodes.find(({ id }) => id === 'node2')
    expect(record?.addresses).toEqual(['/sim/node2', '/sim/second'])
  }
})

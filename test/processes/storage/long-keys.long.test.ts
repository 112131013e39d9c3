import { expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { connect } from '../../../src/client/index.ts'
import { LimitedCluster } from '../flow-control/limited-cluster.ts'

// Goal: the longest keys fit into a node with 512 MiB, although they differ only at their ends.

const PREFIX = 'каталог/'.repeat(272)
const BATCH_KEYS = 50

test.each([
  { nodes: 1, count: 25_000 },
  { nodes: 3, count: 10_000 }
])(
  '$nodes nodes store $count keys of 4 kB',
  async ({ nodes, count }) => {
    const ports = await freePorts(nodes)
    const listen = (node: number): string[] => ['--listen', `127.0.0.1:${ports[node]}`]
    await using cluster = await new LimitedCluster().start(nodes, listen)
    await using kv = await connect({ seeds: cluster.seed, timeout: 60_000 })
    const value = 'v'.repeat(600)
    for (let next = 0; next < count;) {
      const put = (): string => PREFIX + String(next++).padStart(8, '0')
      await kv.batch(Array.from({ length: BATCH_KEYS }, () => ({ put: put(), value })))
    }
    expect(await kv.count({ prefix: PREFIX })).toBe(count)
    for (const node of cluster.nodes) {
      expect(node.exitStatus, node.log).toBeUndefined()
      expect(node.log.split('restarting to reopen the store')).toHaveLength(2)
    }
  },
  300_000
)

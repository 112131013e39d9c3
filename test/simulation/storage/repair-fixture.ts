import { expect } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { awaitIntactStores } from '../harness/liveness.ts'
import { serverOf } from '../logs/fixture.ts'
import { CheckedCalls, damageRow, type RowDamage, storeKeyOf } from './row-damage.ts'

export const PARTITIONS = 4
export const HOST = 1
export const KEYS = Array.from({ length: 40 }, (_, i) => `key${10 + i}`)
/** Too large for the cache, so that each use reads its value file. */
export const LARGE = 'x'.repeat(70_000)
export const SCRUBS = { limits: { scrubMs: 3_000 } }

export const groupOf = (key: string): number => groupOfPartition(partitionOf(utf8(key), PARTITIONS))
export const keysIn = (group: number): string[] => KEYS.filter((key) => groupOf(key) === group)
export const keyIn = (group: number, i = 0): string => keysIn(group)[i] as string
const rowOf = (node: SimulatedNode, key: string): Uint8Array =>
  storeKeyOf(node, groupOf(key), dataKey(utf8(key)))
export const damage = (node: SimulatedNode, key: string, kind: RowDamage = 'value'): void =>
  damageRow(node, rowOf(node, key), kind)
export const isDamaged = ({ server }: SimulatedNode): boolean =>
  server?.nodeReplicas.getLog(HOST)?.damage !== undefined

export class Fixture {
  readonly cluster: SimulatedCluster
  readonly calls: CheckedCalls
  readonly nodes: readonly [SimulatedNode, SimulatedNode, SimulatedNode]

  constructor(more: Partial<ClusterOptions> = {}) {
    const seed = expect.getState().currentTestName ?? ''
    this.cluster = startCluster(seed, 3, 0, { partitions: PARTITIONS, logs: 1, ...more })
    this.nodes = this.cluster.nodes as Fixture['nodes']
    this.calls = new CheckedCalls(this.cluster)
    this.write(KEYS, 'first')
  }

  get leader(): SimulatedNode {
    return this.nodes.find(
      ({ server }) => server?.nodeReplicas.get(HOST)?.isLeader
    ) as SimulatedNode
  }

  /** Returns when the running nodes have flushed the writes. */
  write(keys: readonly string[], value: string): void {
    for (const key of keys) this.calls.put(key, value)
    this.calls.finish()
    this.cluster.run(2_500)
  }

  restartAll(change: (node: SimulatedNode, i: number) => void): void {
    for (const node of this.nodes) node.kill()
    for (const [i, node] of this.nodes.entries()) change(node, i)
    for (const node of this.nodes) node.boot()
  }

  /** Returns the number of snapshots that it took. */
  expectIntact(): number {
    const { cluster, calls, nodes } = this
    for (const key of KEYS) calls.get(key)
    calls.finish()
    const isUnmarked = (node: SimulatedNode) => !serverOf(node).services.damaged.isMarked(HOST)
    expect(cluster.runTo(20_000, () => nodes.every(isUnmarked))).toBe(true)
    cluster.run(1_000)
    awaitIntactStores(cluster)
    for (const node of nodes)
      expect(serverOf(node).nodeReplicas.getLog(HOST)?.states.size).toBe(PARTITIONS)
    return nodes.reduce((sum, node) => sum + serverOf(node).services.incoming.counts.received, 0)
  }
}

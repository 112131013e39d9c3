import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: after a node is killed or stopped, its groups have new leaders in less than an election
// timeout (at least 1,100 ms). Method: measure the failover time with the latency of a busy machine
// and with writes that make the logs differ.

const FAILOVERS = scaled(3, 30)
const GROUPS = 17
const WRITE_EVERY_MS = 20
const LED_MS_MAX = 900

function startCluster(seed: string): SimulatedCluster {
  const knobs = { latencyMs: [1, 15] as const, lateCloseMs: [1, 30] as const }
  const shape = { nodes: 3, replicas: 3, partitions: GROUPS - 1, clients: 1, limits: {}, knobs }
  const cluster = new SimulatedCluster(new Simulator(seed), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

function keepWriting({ sim, clients }: SimulatedCluster): void {
  const { timers } = sim.spawn('writer')
  const write = (n: number): void => {
    const operation = { type: 'put', key: utf8(`key ${n % 500}`), value: utf8(`${n}`) } as const
    clients[0]?.call({ kind: 'mutate', operation }, 5_000, () => {})
    timers.after(WRITE_EVERY_MS, () => write(n + 1))
  }
  write(0)
}

/** Whether every group has a leader, other than `gone`, that has committed in its term. */
function isLedWithout(cluster: SimulatedCluster, gone: SimulatedNode): boolean {
  const led = new Set<number>()
  for (const node of cluster.nodes) {
    if (node === gone) continue
    for (const { group, isLeader, raft } of node.server?.nodeReplicas.replicas() ?? []) {
      if (isLeader && raft.committedInTerm) led.add(group)
    }
  }
  return led.size === GROUPS
}

test.for(['killed', 'stopped'])('the groups of a %s node fail over quickly', (how) => {
  const cluster = startCluster(`failover ${how}`)
  const { sim } = cluster
  const moments = sim.random.fork('moments')
  keepWriting(cluster)
  for (let i = 0; i < FAILOVERS; i++) {
    cluster.run(1_000 + moments.below(1_000))
    const node = cluster.nodes[i % 3] as SimulatedNode
    const began = sim.now
    if (how === 'killed') node.kill(false)
    else node.server?.stop(() => node.kill(false))
    expect(cluster.runTo(LED_MS_MAX, () => isLedWithout(cluster, node))).toBe(true)
    expect(sim.now - began).toBeLessThan(LED_MS_MAX)
    cluster.run(1_000)
    node.boot()
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  }
})

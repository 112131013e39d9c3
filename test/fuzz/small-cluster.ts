import { assert } from '../../src/base/platform/assert.ts'
import { SimulatedNetwork } from '../../src/testing/simulation/network.ts'
import { addressOf, SimulatedNode } from '../../src/testing/simulation/node.ts'
import { Simulator } from '../../src/testing/simulation/simulator.ts'

/**
 * Three nodes with short logs, so that a node that was down needs a snapshot. The simulator's
 * invariant checks are not installed, because they assume correct peers.
 */
export class SmallCluster {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  readonly nodes: readonly SimulatedNode[]

  constructor(seed: string) {
    this.sim = new Simulator(seed)
    this.network = new SimulatedNetwork(this.sim)
    this.nodes = ['node1', 'node2', 'node3'].map(
      (name, i) =>
        new SimulatedNode(this.sim, this.network, {
          name,
          seeds: i === 0 ? [] : [addressOf('node1')],
          formation: { bootstrap: i === 0, expect: 3, partitions: 4, replicas: 3 },
          limits: {
            logEntriesKept: 4,
            flushMs: 100,
            snapshotChunkBytes: 512,
            snapshotPageEntries: 4
          },
          onFatal: (_, fault) => {
            throw new Error(`${name} stopped with a fatal error: ${fault.message}`, {
              cause: fault
            })
          }
        })
    )
  }

  boot(): void {
    for (const node of this.nodes) node.boot()
    this.settle()
  }

  run(ms: number): void {
    this.sim.runUntil(this.sim.now + ms)
  }

  /** Runs until every node is ready and knows the leader of each group. */
  settle(): void {
    this.waitFor(60_000, () =>
      this.nodes.every(({ server }) => {
        if (server === undefined || server.notReadyReasons.length > 0) return false
        return [...server.nodeReplicas.replicas()].every(
          ({ leaderNode }) => leaderNode !== undefined
        )
      })
    )
  }

  /** Throws if the condition is not met within `ms` of simulated time. */
  waitFor(ms: number, holds: () => boolean): void {
    const until = this.sim.now + ms
    while (!holds()) {
      assert(this.sim.now < until, `the condition was not met within ${ms} ms`)
      this.run(10)
    }
  }
}

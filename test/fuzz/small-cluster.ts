import { assert } from '../../src/platform/assert.ts'
import { SimulatedNetwork } from '../../src/simulation/network.ts'
import { addressOf, SimulatedNode } from '../../src/simulation/node.ts'
import { Simulator } from '../../src/simulation/simulator.ts'

/**
 * Three nodes whose logs are short, so that one who was away needs a snapshot. Nobody watches them:
 * the oracles of the swarm believe that those who speak to nodes mean well.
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
            throw new Error(`${name} ended itself: ${fault.message}`, { cause: fault })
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

  /** Until every node is up and knows a leader of each group. */
  settle(): void {
    this.waitFor(60_000, () =>
      this.nodes.every(({ server }) => {
        if (server === undefined || server.notReadyReasons.length > 0) return false
        return [...server.host.replicas()].every(({ leaderNode }) => leaderNode !== undefined)
      })
    )
  }

  /** Fails when it does not hold within `ms` of virtual time. */
  waitFor(ms: number, holds: () => boolean): void {
    const until = this.sim.now + ms
    while (!holds()) {
      assert(this.sim.now < until, `waited ${ms} ms in vain`)
      this.run(10)
    }
  }
}

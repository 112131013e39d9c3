import { assert } from '../../src/base/platform/assert.ts'
import { utf8 } from '../../src/base/protocol/bytes.ts'
import type { OperatorChange } from '../../src/base/protocol/cluster-operation.ts'
import { SYSTEM_GROUP } from '../../src/base/protocol/ids.ts'
import { Simulator } from '../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../test/support/simulation/simulated-cluster.ts'
import { rounded } from '../rig/figures.ts'

/** What one node sends per second. Frames to one peer in one event-loop turn share a write. */
export interface Traffic {
  readonly frames: number
  readonly bytes: number
}

export interface Recovery {
  /** From the failures until every partition has a serving leader. */
  readonly servingMs: number
  /** From the first node being declared dead until every partition is fully replicated. */
  readonly wholeMs: number
  /** The number of replicas on the failed nodes. */
  readonly moved: number
}

const ZONES = 10
const SETTLE_MS = 6_000
const MEASURE_MS = 5_000
const STEP_MS = 100
const GIVE_UP_MS = 10_000
const FORM_MS_MAX = 120_000
const HEAL_MS_MAX = 900_000

/** A simulated cluster: clocks, network and disks all run in one thread. */
export class LargeCluster {
  readonly #cluster: SimulatedCluster

  constructor(nodes: number, partitions: number) {
    this.#cluster = new SimulatedCluster(new Simulator(`scale ${nodes} ${partitions}`), {
      nodes,
      partitions,
      replicas: 3,
      placement: 'partitions',
      clients: 1,
      zones: Math.min(nodes, ZONES),
      limits: { logEntriesKept: 1_000 }
    })
  }

  /** Forms the cluster. Returns the simulated time that took, and the bytes that all nodes sent. */
  form(): { readonly formedMs: number; readonly formedBytes: number } {
    this.#cluster.boot()
    const formedMs = this.#until(FORM_MS_MAX, () => this.#cluster.isHealthy)
    return { formedMs, formedBytes: this.#cluster.network.sent.bytes }
  }

  /** Measures the traffic at the given write rate. */
  measure(writesPerSecond: number): Traffic {
    this.#load(SETTLE_MS, writesPerSecond)
    const { nodes, network } = this.#cluster
    const before = { ...network.sent }
    this.#load(MEASURE_MS, writesPerSecond)
    const per = (count: number): number => rounded((count * 1_000) / MEASURE_MS / nodes.length)
    const { frames, bytes } = network.sent
    return { frames: per(frames - before.frames), bytes: per(bytes - before.bytes) }
  }

  /** Kills `count` nodes of one zone at once, and waits for full replication. */
  lose(count: number): Recovery {
    this.#change({ type: 'set', settings: { replaceAfterMs: GIVE_UP_MS } })
    this.#change({ type: 'set', settings: { movesMax: 100 } })
    const dead = this.#cluster.nodes.filter(({ zone }) => zone === 'zone2').slice(0, count)
    assert(dead.length === count, `a zone has ${dead.length} nodes, not ${count}`)
    const names = new Set(dead.map(({ name }) => name))
    let moved = 0
    for (const node of dead) {
      moved += [...(node.server?.nodeReplicas.replicas() ?? [])].length
      node.markAbsent('dead')
      node.kill()
    }
    const servingMs = this.#until(FORM_MS_MAX, () => this.#cluster.leadershipProblem === undefined)
    const isGivenUp = (): boolean => this.#map().nodes.some(({ state }) => state === 'down')
    this.#until(FORM_MS_MAX, isGivenUp)
    const wholeMs = this.#until(HEAL_MS_MAX, () => {
      const { placements } = this.#map()
      if (placements.some(({ members }) => members.some(({ node }) => names.has(node))))
        return false
      return this.#cluster.intactNodes.every(
        ({ server }) => server?.placementLoop.report.moving.length === 0
      )
    })
    return { servingMs, wholeMs, moved }
  }

  #map() {
    const maps = this.#cluster.intactNodes.flatMap(({ server }) => server?.membership.map ?? [])
    const [latest] = maps.sort((a, b) => b.epoch - a.epoch)
    assert(latest !== undefined, 'no node has a cluster map')
    return latest
  }

  #change(change: OperatorChange): void {
    const operation = { type: 'change-cluster', change } as const
    const call = { kind: 'mutate', group: SYSTEM_GROUP, operation } as const
    let isDone = false
    this.#cluster.clients[0]?.call(call, 10_000, ({ ok }) => {
      assert(ok, `the cluster rejected ${change.type}`)
      isDone = true
    })
    this.#until(FORM_MS_MAX, () => isDone)
  }

  #load(ms: number, writesPerSecond: number): void {
    const { sim, clients } = this.#cluster
    let due = 0
    for (let at = 0; at < ms; at += STEP_MS) {
      due += (writesPerSecond * STEP_MS) / 1_000
      for (; due >= 1; due--) {
        const key = utf8(`key ${sim.random.below(100_000)}`)
        const operation = { type: 'put', key, value: new Uint8Array(100) } as const
        clients[0]?.call({ kind: 'mutate', operation }, 10_000, () => {})
      }
      sim.runUntil(sim.now + STEP_MS)
    }
  }

  /** Returns the simulated time until the condition holds, to within one step. */
  #until(msMax: number, holds: () => boolean): number {
    const { sim } = this.#cluster
    const began = sim.now
    while (!holds()) {
      assert(sim.now - began < msMax, `timed out after ${msMax} ms`)
      sim.runUntil(sim.now + STEP_MS)
    }
    return rounded(sim.now - began)
  }
}

import { unreachable } from '../../../src/base/platform/assert.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { OperatorChange } from '../../../src/base/protocol/cluster/operation.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { PLACEMENTS } from '../../../src/testing/simulation/cluster-nodes.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'
import { type DurationRange, failuresWith } from './fault.ts'
import { AFTER_MS, MOVE_STEPS } from './protocol-step.ts'
import type { Redundancy } from './redundancy.ts'

const NAMES = [
  /** Starts a spare node, or replaces an absent node with a new one on an empty disk. */
  'join',
  /** Kills a node, two nodes, a machine or a zone for good. */
  'lose',
  /** Does the same when a move next reaches a chosen step. */
  'lose-at-step',
  'drain',
  'undrain',
  'remove',
  'replicas',
  'moves',
  /** Chooses a placement, or asks for a regrouping. */
  'placement'
] as const
type MembershipFault = (typeof NAMES)[number]

const PAUSE_MS: DurationRange = [100, 3_000]
const TIMEOUT_MS = 3_000
const REPLICAS_MAX = 5
const MOVES: readonly number[] = [1, 3, 8]

export class MembershipFaults {
  readonly counts = new Map<MembershipFault, number>()
  readonly #cluster: SimulatedCluster
  readonly #redundancy: Redundancy
  readonly #random: Random
  readonly #process: Process
  readonly #names: readonly MembershipFault[]
  #stopped = false

  constructor(cluster: SimulatedCluster, redundancy: Redundancy) {
    this.#cluster = cluster
    this.#redundancy = redundancy
    this.#random = cluster.sim.random.fork('migrations')
    this.#process = cluster.sim.spawn('migrations')
    const names = cluster.isElastic ? NAMES.filter(() => this.#random.below(3) > 0) : []
    this.#names = names.length > 0 ? names : NAMES.slice(0, cluster.isElastic ? 1 : 0)
  }

  get count(): number {
    let count = 0
    for (const one of this.counts.values()) count += one
    return count
  }

  start(): void {
    if (this.#names.length === 0) return
    const pauseMs = between(this.#random, PAUSE_MS)
    this.#cluster.sim.schedule(this.#process, pauseMs, 'next migration', () => {
      if (this.#stopped) return
      const name = pick(this.#random, this.#names)
      if (this.#begin(name)) this.#count(name)
      this.start()
    })
  }

  stop(): void {
    this.#stopped = true
  }

  #count(name: MembershipFault): void {
    this.counts.set(name, (this.counts.get(name) ?? 0) + 1)
  }

  /** Returns false if the fault is not possible now, or deferred. */
  #begin(name: MembershipFault): boolean {
    switch (name) {
      case 'join':
        return this.#join()
      case 'lose':
        return this.#lose()
      case 'lose-at-step':
        this.#loseAtStep()
        return false
      case 'drain':
      case 'undrain':
      case 'remove':
        return this.#requestChange((map) => ({
          type: name,
          node: pick(this.#random, map.nodes).id
        }))
      case 'replicas':
        return this.#setReplicas()
      case 'moves':
        return this.#requestChange(() => {
          return { type: 'set', settings: { movesMax: pick(this.#random, MOVES) } }
        })
      case 'placement':
        return this.#changePlacement()
      default:
        return unreachable(name)
    }
  }

  #join(): boolean {
    const { nodes } = this.#cluster
    const idle = nodes.filter(({ boots, absence }) => boots === 0 || absence !== undefined)
    if (idle.length === 0) return false
    const node = pick(this.#random, idle)
    if (node.absence !== undefined) node.replace()
    node.boot()
    return true
  }

  #lose(): boolean {
    const first = pick(this.#random, this.#cluster.intactNodes)
    const failures = failuresWith(this.#cluster, this.#random, first)
    const nodes = failures.find((set) => this.#redundancy.canLose(set))
    for (const node of nodes ?? []) {
      this.#cluster.sim.trace(`${node.name} is lost`)
      node.markAbsent('dead')
      node.kill(this.#random.below(2) === 0)
    }
    return nodes !== undefined
  }

  #loseAtStep(): void {
    const { sim, steps } = this.#cluster
    const disarm = steps.subscribe(pick(this.#random, MOVE_STEPS), () => {
      disarm()
      sim.schedule(this.#process, between(this.#random, AFTER_MS), 'lose at a step', () => {
        if (!this.#stopped && this.#lose()) this.#count('lose-at-step')
      })
    })
  }

  #changePlacement(): boolean {
    if (newestMap(this.#cluster) === undefined) return false
    const settings = PLACEMENTS[pick(this.#random, this.#cluster.placements)]
    return this.#requestChange(() =>
      this.#random.below(3) === 0 ? { type: 'regroup' } : { type: 'set', settings }
    )
  }

  #setReplicas(): boolean {
    const { replicasMin } = this.#cluster
    const replicas = replicasMin + this.#random.below(REPLICAS_MAX - replicasMin + 1)
    if (newestMap(this.#cluster) === undefined) return false
    const onDecided = this.#redundancy.onReplicasRequested(replicas)
    return this.#requestChange(() => ({ type: 'set', settings: { replicas } }), onDecided)
  }

  #requestChange(draw: (map: ClusterMap) => OperatorChange, onDecided = (): void => {}): boolean {
    const map = newestMap(this.#cluster)
    if (map === undefined) return false
    const operation = { type: 'change-cluster', change: draw(map) } as const
    this.#cluster.sim.trace(JSON.stringify(operation.change))
    const { change } = operation
    const countRemoval = (by: number): void => {
      for (const node of this.#cluster.nodes)
        if (change.type === 'remove' && change.node === node.name) node.removalRequests += by
    }
    countRemoval(1)
    const client = pick(this.#random, this.#cluster.clients)
    client.call({ kind: 'mutate', group: SYSTEM_GROUP, operation }, TIMEOUT_MS, (outcome) => {
      if (!outcome.ok && outcome.failure.outcome !== 'not_applied') return
      if (!outcome.ok) countRemoval(-1)
      onDecided()
    })
    return true
  }
}

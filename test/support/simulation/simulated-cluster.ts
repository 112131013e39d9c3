import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import type { ReplicaObserver } from '../../../src/core/replication/ports.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { StateLimits } from '../../../src/core/state/state-limits.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import {
  ClusterNodes,
  type ClusterShape,
  PLACEMENTS,
  type PlacementName
} from '../../../src/testing/simulation/cluster-nodes.ts'
import { SimulatedNetwork } from '../../../src/testing/simulation/network.ts'
import type { NetworkKnobs } from '../../../src/testing/simulation/network-knobs.ts'
import { addressOf, type SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { storeProblem } from './disk-state.ts'
import { Invariants } from './invariants/all.ts'
import { ChangeInvariants } from './invariants/changes.ts'
import { ProtocolSteps } from './protocol-steps.ts'

export const PLACEMENT_NAMES = Object.keys(PLACEMENTS) as readonly PlacementName[]

export interface ClusterOptions extends ClusterShape {
  /** The lowest replication factor that a fault may set. Default: `replicas`. */
  readonly replicasMin?: number
  /** Whether faults change `placement`. */
  readonly changesPlacement?: boolean
  /** Whether faults change `logs`. */
  readonly changesLogs?: boolean
  readonly clients: number
  /** The limit on the requests in flight to one node, for every second client. */
  readonly nodeWeightMax?: number
  readonly knobs?: Partial<NetworkKnobs>
  /** Default: true. Observing the replicas takes about a quarter of a run's time. */
  readonly checksInvariants?: boolean
}

/** Simulated nodes and clients, whose invariants are checked while they run. */
export class SimulatedCluster {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  readonly limits: Partial<NodeLimits>
  readonly stateLimits: Partial<StateLimits> | undefined
  readonly invariants = new Invariants()
  readonly steps = new ProtocolSteps()
  readonly nodes: readonly SimulatedNode[]
  readonly clients: readonly SimulatedClient[]
  readonly replicasMin: number
  /** Whether nodes join, leave and get replaced during the run. */
  readonly isElastic: boolean
  readonly changesLogs: boolean
  /** The placements that faults may ask for. */
  readonly placements: readonly PlacementName[]
  readonly #all: ClusterNodes
  #changes: ChangeInvariants | undefined

  constructor(sim: Simulator, options: ClusterOptions) {
    this.sim = sim
    this.network = new SimulatedNetwork(sim, options.knobs)
    this.limits = options.limits
    this.stateLimits = options.stateLimits
    const { replicas, placement = 'sets' } = options
    this.replicasMin = options.replicasMin ?? replicas
    this.isElastic = options.moves !== undefined
    this.changesLogs = options.changesLogs === true
    this.placements = options.changesPlacement ? PLACEMENT_NAMES : [placement]
    this.#all = new ClusterNodes(sim, this.network, options, {
      observer: options.checksInvariants === false ? undefined : (node) => this.#observerOf(node),
      onDiskLost: (node, extent) => this.invariants.markDiskLost(node.name, extent)
    })
    this.nodes = this.#all.nodes
    const seeds = this.nodes.map(({ name }) => addressOf(name))
    // A client may be one version ahead of the nodes.
    const version = Math.min((options.version ?? PROTOCOL_VERSION) + 1, PROTOCOL_VERSION)
    this.clients = Array.from({ length: options.clients }, (_, i) => {
      const nodeWeightMax = i % 2 === 0 ? options.nodeWeightMax : undefined
      const own = { seeds, version, nodeWeightMax }
      return new SimulatedClient(sim, this.network, `client${i + 1}`, own)
    })
  }

  /** Returns the list of all committed changes. The first call must precede `boot`. */
  recordChanges(): ChangeInvariants {
    if (this.#changes === undefined) {
      this.#changes = new ChangeInvariants(this.stateLimits)
      this.invariants.addShadows(this.#changes)
    }
    return this.#changes
  }

  boot(): void {
    this.#all.boot()
  }

  /** Runs for `ms` of virtual time and checks the invariants every virtual millisecond. */
  run(ms: number): void {
    const { sim } = this
    const until = sim.now + ms
    while (sim.now < until) {
      const { events } = sim
      sim.runUntil(Math.min(until, sim.now + 1))
      if (sim.events > events) this.invariants.check(this.nodes, sim.now)
    }
  }

  /** Runs until `condition` holds, for at most `ms`. Returns whether it holds. */
  runTo(ms: number, condition: () => boolean): boolean {
    const until = this.sim.now + ms
    while (!condition()) {
      if (this.sim.now >= until) return false
      this.run(Math.min(10, until - this.sim.now))
    }
    return true
  }

  get intactNodes(): readonly SimulatedNode[] {
    return this.#all.intactNodes
  }

  get leadershipProblem(): string | undefined {
    return this.#all.leadershipProblem
  }

  get isHealthy(): boolean {
    return this.#all.isHealthy
  }

  isRemoved(node: SimulatedNode): boolean {
    return this.#all.isRemoved(node)
  }

  /** Describes two replicas of a group that differ in applied index or digest, if any. */
  get divergence(): string | undefined {
    const digests = new Map<number, string>()
    for (const { name, server } of this.intactNodes) {
      for (const { group, state } of server?.nodeReplicas.replicas() ?? []) {
        const digest = `${state.applied.index} ${state.digest()}`
        const other = digests.get(group)
        if (other === undefined) digests.set(group, digest)
        else if (other !== digest)
          return `group ${group}: ${name} has digest ${digest}, not ${other}`
      }
    }
    return undefined
  }

  /**
   * Describes the first node whose map epoch differs from the others, or whose HTTP address in the
   * map is wrong. Undefined if there is none.
   */
  get mapMismatch(): string | undefined {
    let epoch: number | undefined
    for (const { name, server, http } of this.intactNodes) {
      const { map, record } = server?.membership ?? {}
      epoch ??= map?.epoch
      if (map?.epoch !== epoch) return `${name} has epoch ${map?.epoch}; other nodes have ${epoch}`
      if (record?.http !== http) return `the map lists ${name} at ${record?.http}, not at ${http}`
    }
    return undefined
  }

  get pendingRequests(): string | undefined {
    for (const { name, server } of this.intactNodes) {
      const inFlight = server?.requestHandler.inFlight ?? 0
      if (inFlight > 0) return `${name}: ${inFlight}`
    }
    return undefined
  }

  /** Describes a replica that has intents or transaction records, if any. */
  get pendingTransaction(): string | undefined {
    for (const { name, server } of this.intactNodes) {
      for (const { group, state } of server?.nodeReplicas.replicas() ?? []) {
        const { parts, records } = state.transactions.counts
        if (parts + records > 0)
          return (
            `group ${group} on ${name} still has ${parts} prepared transactions and ` +
            `${records} transaction records`
          )
      }
    }
    return undefined
  }

  oversizedLog(bytes: number): string | undefined {
    for (const { name, server } of this.intactNodes) {
      const logBytes = server?.services.log.bytes ?? 0
      if (logBytes > bytes)
        return `the log of ${name} has ${logBytes} bytes; expected at most ${bytes}`
    }
    return undefined
  }

  /** Flushes all intact nodes, then calls `done` with the first problem found in their stores. */
  checkStores(done: (problem: string | undefined) => void): void {
    let left = this.intactNodes.length
    const problems: string[] = []
    for (const node of this.intactNodes) {
      node.server?.services.flusher.flush(() => {
        const problem = storeProblem(node)
        if (problem !== undefined) problems.push(problem)
        if (--left === 0) done(problems[0])
      })
    }
  }

  #observerOf(node: SimulatedNode): ReplicaObserver {
    const invariants = this.invariants.observerOf(node)
    return {
      ...invariants,
      onOpened: (replica) => {
        invariants.onOpened(replica)
        this.steps.onOpened(node, replica)
      },
      onEvent: (replica, event) => {
        invariants.onEvent(replica, event)
        this.steps.onEvent(node, event)
      },
      onReady: (replica, ready) => {
        invariants.onReady(replica, ready)
        this.steps.onReady(node, replica, ready)
      }
    }
  }
}

import { DiskFault } from '../../base/platform/disk.ts'
import type { Logger } from '../../base/platform/logger.ts'
import type { ClusterSettings } from '../../base/protocol/cluster-map.ts'
import { PROTOCOL_VERSION } from '../../base/protocol/handshake.ts'
import { type GroupId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { readMap } from '../../core/mesh/identity/identity.ts'
import type { ReplicaObserver } from '../../core/replication/ports.ts'
import type { Replica } from '../../core/replication/replica.ts'
import { isPermanentFault } from '../../core/runtime/fault-guard.ts'
import type { NodeLimits } from '../../core/runtime/limits.ts'
import type { FormationOptions } from '../../core/runtime/ports.ts'
import type { NodeServer } from '../../core/server/node.ts'
import { StateDamaged } from '../../core/state/rows/damage.ts'
import type { StateLimits } from '../../core/state/state-limits.ts'
import { SimulatedClient } from './client.ts'
import { storeProblem } from './disk-state.ts'
import { Invariants } from './invariants/all.ts'
import { ChangeInvariants } from './invariants/changes.ts'
import { SimulatedNetwork } from './network.ts'
import type { NetworkKnobs } from './network-knobs.ts'
import { addressOf, SimulatedNode } from './node.ts'
import { ProtocolSteps } from './protocol-steps.ts'
import type { Simulator } from './simulator.ts'
import { Violation } from './violation.ts'

export const PLACEMENTS = {
  partitions: { placement: 'partitions', spares: false },
  sets: { placement: 'sets', spares: false },
  spares: { placement: 'sets', spares: true }
} as const

export type PlacementName = keyof typeof PLACEMENTS
export const PLACEMENT_NAMES = Object.keys(PLACEMENTS) as readonly PlacementName[]

export interface ClusterOptions {
  readonly nodes: number
  /** The number of nodes, at the end of the list, that `boot` skips so that they can join later. */
  readonly spares?: number
  /** Number of failure domains. Default: none. */
  readonly zones?: number | undefined
  /** The nodes are dealt out to this many machines, and those to the zones. Default: one each. */
  readonly machines?: number | undefined
  readonly replicas: number
  /** The lowest replication factor that a fault may set. Default: `replicas`. */
  readonly replicasMin?: number
  /** Initial rebalancing settings. Setting them enables membership faults. */
  readonly moves?: FormationOptions['moves']
  readonly partitions: number
  /** The least number of logs. Default: one for each partition. */
  readonly logs?: number | undefined
  /** The settings `placement` and `spares`. Default: `sets`. */
  readonly placement?: PlacementName | undefined
  /** Whether faults change `placement`. */
  readonly changesPlacement?: boolean
  /** Whether faults change `logs`. */
  readonly changesLogs?: boolean
  /** Default: off. */
  readonly history?: Pick<ClusterSettings, 'historyMs' | 'historyBytes'> | undefined
  readonly clients: number
  /** The limit on concurrent calls of transactions for every second client. */
  readonly transactionCallsMax?: number
  readonly limits: Partial<NodeLimits>
  readonly stateLimits?: Partial<StateLimits>
  readonly knobs?: Partial<NetworkKnobs>
  readonly logger?: Logger
  /** Initial protocol version of all nodes. */
  readonly version?: number
  readonly program?: typeof NodeServer
  readonly slowMs?: number
  /** Default: true. Observing the replicas takes about a quarter of a run's time. */
  readonly checksInvariants?: boolean
}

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
  readonly #initialNodes: number
  #changes: ChangeInvariants | undefined

  constructor(sim: Simulator, options: ClusterOptions) {
    this.sim = sim
    this.network = new SimulatedNetwork(sim, options.knobs)
    this.limits = options.limits
    this.stateLimits = options.stateLimits
    const names = Array.from({ length: options.nodes }, (_, i) => `node${i + 1}`)
    const { nodes, spares = 0, replicas, partitions, placement = 'sets' } = options
    const expect = nodes - spares
    this.#initialNodes = expect
    this.replicasMin = options.replicasMin ?? replicas
    this.isElastic = options.moves !== undefined
    this.changesLogs = options.changesLogs === true
    this.placements = options.changesPlacement ? PLACEMENT_NAMES : [placement]
    this.nodes = names.map((name, i) => {
      const { moves, logs = partitions } = options
      const neighbours = names.filter((other) => other !== name).map(addressOf)
      return new SimulatedNode(sim, this.network, {
        name,
        ...locationOf(i, options),
        seeds: i === 0 ? [] : i < expect ? [addressOf('node1')] : neighbours,
        replacementSeeds: neighbours,
        // `listenMs: 0` skips the wait for an existing cluster to dial this node, because none
        // exists.
        formation: {
          bootstrap: i === 0,
          expect,
          partitions,
          replicas,
          moves: { ...moves, ...options.history, logs, ...PLACEMENTS[placement] },
          listenMs: 0
        },
        limits: options.limits,
        stateLimits: options.stateLimits,
        logger: options.logger,
        version: options.version,
        program: options.program,
        slowMs: options.slowMs,
        observer: options.checksInvariants === false ? undefined : (node) => this.#observerOf(node),
        onDiskLost: (node, extent) => this.invariants.markDiskLost(node.name, extent),
        onFatal: (node, fault) => this.#fatal(node, fault)
      })
    })
    const seeds = names.map(addressOf)
    // A client may be one version ahead of the nodes.
    const version = Math.min((options.version ?? PROTOCOL_VERSION) + 1, PROTOCOL_VERSION)
    this.clients = Array.from({ length: options.clients }, (_, i) => {
      const transactionCallsMax = i % 2 === 0 ? options.transactionCallsMax : undefined
      const own = { seeds, version, transactionCallsMax }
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
    for (const node of this.nodes.slice(0, this.#initialNodes)) node.boot()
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

  /** The nodes that must make progress: they have booted, have lost no data and have not left. */
  get intactNodes(): readonly SimulatedNode[] {
    return this.nodes.filter(({ diskLoss, absence, boots }) => {
      return boots > 0 && diskLoss === undefined && absence === undefined
    })
  }

  /** Describes a healthy replica that does not follow its group's leader, if there is one. */
  get leadershipProblem(): string | undefined {
    const leaders = new Map<GroupId, Replica>()
    // Also look for leaders on nodes with damaged disks: such a node may lead until it detects the
    // damage.
    for (const { name, server, process, absence } of this.nodes) {
      if (absence !== undefined || process?.paused) continue
      for (const replica of server?.nodeReplicas.replicas() ?? []) {
        if (replica.isLeader && replica.leaderNode === name) leaders.set(replica.group, replica)
      }
    }
    for (const { name, server, process } of this.intactNodes) {
      if (server === undefined || process?.paused) return `${name} is down`
      for (const { group, id, leaderNode } of server.nodeReplicas.replicas()) {
        const leader = leaders.get(group)
        // A replica outside the leader's configuration receives no heartbeats.
        const { members = [] } = leader?.raft.configuration ?? {}
        if (leader !== undefined && !members.some(({ replica }) => replica === id)) continue
        if (leaderNode === undefined) return `group ${group}: ${name} knows no leader`
        if (leader?.leaderNode === leaderNode) continue
        return `group ${group}: ${name} follows ${leaderNode}, not ${leader?.leaderNode}`
      }
    }
    return undefined
  }

  get isHealthy(): boolean {
    return this.intactNodes.every(({ server, process }) => {
      if (server === undefined || process?.paused || problemOf(server) !== undefined) return false
      for (const replica of server.nodeReplicas.replicas()) {
        if (replica.leaderNode === undefined) return false
        const wanted = replica.group === SYSTEM_GROUP ? 0 : server.membership.map?.history?.version
        if (wanted && replica.isLeader && replica.state.history.settings.version < wanted)
          return false
      }
      return true
    })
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

  /** Whether a cluster map lists the node as removed. Reads the maps on disk if no node runs. */
  isRemoved({ name }: SimulatedNode): boolean {
    const alive = this.nodes.map(({ server }) => server?.membership.map)
    const written = (): typeof alive => {
      return this.nodes
        .filter(({ diskLoss }) => diskLoss === undefined)
        .map(({ disk }) => readMap(disk))
    }
    const maps = alive.some((map) => map !== undefined) ? alive : written()
    return maps.some((map) => map?.nodes.find(({ id }) => id === name)?.state === 'removed')
  }

  #fatal(node: SimulatedNode, fault: Error): void {
    // Exiting after a disk fault is correct behaviour. The fault injector will restart the node.
    // Damage within one partition is no reason to exit.
    const isDiskFault = fault instanceof DiskFault && !(fault instanceof StateDamaged)
    if (isDiskFault && !isPermanentFault(fault)) return
    if (node.diskLoss !== undefined && isPermanentFault(fault)) return
    if (this.isRemoved(node)) {
      node.markAbsent('removed')
      return
    }
    throw new Violation(`${node.name} exited unexpectedly: ${fault.message}`, { cause: fault })
  }
}

function locationOf(index: number, { zones, machines }: ClusterOptions) {
  const machine = index % (machines ?? Number.POSITIVE_INFINITY)
  const zone = zones === undefined ? '' : `zone${(machine % zones) + 1}`
  return machines === undefined ? { zone } : { zone, machine: `node${machine + 1}` }
}

export function problemOf({
  notReadyReasons,
  diskMonitor,
  nodeReplicas
}: NodeServer): string | undefined {
  if (notReadyReasons.length > 0) return notReadyReasons[0]
  if (diskMonitor.level !== 'ok') return `its disk is ${diskMonitor.level}`
  return [...nodeReplicas.replicas()].find(({ damage }) => damage !== undefined)?.damage
}

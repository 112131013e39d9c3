import { DiskFault } from '../platform/disk.ts'
import type { Logger } from '../platform/logger.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { ReplicaObserver } from '../replication/ports.ts'
import type { Replica } from '../replication/replica.ts'
import type { FormationOptions } from '../server/cluster/membership.ts'
import { readMap } from '../server/data/identity.ts'
import { isPermanentFault } from '../server/fault-guard.ts'
import type { NodeLimits } from '../server/limits.ts'
import type { NodeServer } from '../server/node.ts'
import type { StateLimits } from '../state/state-machine.ts'
import { SimulatedClient } from './client.ts'
import { storeProblem } from './disk-state.ts'
import { Invariants } from './invariants/all.ts'
import { type NetworkKnobs, SimulatedNetwork } from './network.ts'
import { addressOf, SimulatedNode } from './node.ts'
import { ProtocolSteps } from './protocol-steps.ts'
import type { Simulator } from './simulator.ts'
import { Violation } from './violation.ts'

export interface ClusterOptions {
  readonly nodes: number
  /** Of the nodes the last ones, which are no part of the cluster at first: boot them to join. */
  readonly spares?: number
  /** Failure domains that the nodes are spread over. Default: none. */
  readonly zones?: number
  readonly replicas: number
  /** What `replicas` is set to at least while the cluster runs. Default: it stays. */
  readonly replicasMin?: number
  /** Other settings that the cluster begins with. */
  readonly moves?: FormationOptions['moves']
  readonly partitions: number
  readonly clients: number
  readonly limits: Partial<NodeLimits>
  readonly stateLimits?: Partial<StateLimits>
  readonly knobs?: Partial<NetworkKnobs>
  /** Of all nodes. */
  readonly logger?: Logger
  /** Of all nodes at first; see SimulatedNode. */
  readonly version?: number
  readonly program?: typeof NodeServer
  readonly slowMs?: number
}

/** A whole cluster and its clients in one world. */
export class SimulatedCluster {
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  /** Of all nodes. */
  readonly stateLimits: Partial<StateLimits> | undefined
  readonly invariants = new Invariants()
  readonly steps = new ProtocolSteps()
  readonly nodes: readonly SimulatedNode[]
  readonly clients: readonly SimulatedClient[]
  /** See ClusterOptions. */
  readonly replicasMin: number
  /** Nodes come and go while it runs, and are given up. */
  readonly isElastic: boolean
  readonly #initialNodes: number

  constructor(sim: Simulator, options: ClusterOptions) {
    this.sim = sim
    this.network = new SimulatedNetwork(sim, options.knobs)
    this.stateLimits = options.stateLimits
    const names = Array.from({ length: options.nodes }, (_, i) => `node${i + 1}`)
    const { nodes, spares = 0, replicas, partitions } = options
    const expect = nodes - spares
    this.#initialNodes = expect
    this.replicasMin = options.replicasMin ?? replicas
    this.isElastic = options.moves !== undefined
    this.nodes = names.map((name, i) => {
      const { moves } = options
      const neighbours = names.filter((other) => other !== name).map(addressOf)
      return new SimulatedNode(sim, this.network, {
        name,
        zone: options.zones === undefined ? '' : `zone${(i % options.zones) + 1}`,
        seeds: i === 0 ? [] : i < expect ? [addressOf('node1')] : neighbours,
        replacementSeeds: neighbours,
        // Nobody can call that it should wait for: no cluster is older than this world.
        formation: { bootstrap: i === 0, expect, partitions, replicas, moves, listenMs: 0 },
        limits: options.limits,
        stateLimits: options.stateLimits,
        logger: options.logger,
        version: options.version,
        program: options.program,
        slowMs: options.slowMs,
        observer: (node) => this.#observerOf(node),
        onDiskLost: (node) => this.invariants.markDiskLost(node.name),
        onFatal: (node, fault) => this.#fatal(node, fault)
      })
    })
    const seeds = names.map(addressOf)
    this.clients = Array.from(
      { length: options.clients },
      (_, i) => new SimulatedClient(sim, this.network, `client${i + 1}`, seeds)
    )
  }

  boot(): void {
    for (const node of this.nodes.slice(0, this.#initialNodes)) node.boot()
  }

  /** Runs for `ms` of virtual time, looking at the whole state after every few events. */
  run(ms: number): void {
    const { sim } = this
    const until = sim.now + ms
    while (sim.now < until) {
      const { events } = sim
      sim.runUntil(Math.min(until, sim.now + 1))
      if (sim.events > events) this.invariants.check(this.nodes, sim.now)
    }
  }

  /** Runs until `holds` or `ms` are over; returns whether it holds. */
  runTo(ms: number, condition: () => boolean): boolean {
    const until = this.sim.now + ms
    while (!condition()) {
      if (this.sim.now >= until) return false
      this.run(Math.min(10, until - this.sim.now))
    }
    return true
  }

  /**
   * Nodes with the disk they should have, begun and not gone for good: nothing can be asked of
   * others.
   */
  get intactNodes(): readonly SimulatedNode[] {
    return this.nodes.filter(({ diskLoss, absence, boots }) => {
      return boots > 0 && diskLoss === undefined && absence === undefined
    })
  }

  /** A group whose sound members do not all follow one leader that leads; undefined: none. */
  get leadershipProblem(): string | undefined {
    const leaders = new Map<GroupId, Replica>()
    // One whose disk was damaged may lead as long as it does not notice.
    for (const { name, server, process, absence } of this.nodes) {
      if (absence !== undefined || process?.paused) continue
      for (const replica of server?.host.replicas() ?? []) {
        if (replica.isLeader && replica.leaderNode === name) leaders.set(replica.group, replica)
      }
    }
    for (const { name, server, process } of this.intactNodes) {
      if (server === undefined || process?.paused) return `${name} is down`
      for (const { group, id, leaderNode } of server.host.replicas()) {
        const leader = leaders.get(group)
        // One that is about to go, or has just come, hears nobody.
        const { members = [] } = leader?.raft.configuration ?? {}
        if (leader !== undefined && !members.some(({ replica }) => replica === id)) continue
        if (leaderNode === undefined) return `group ${group}: ${name} knows no leader`
        if (leader?.leaderNode === leaderNode) continue
        return `group ${group}: ${name} follows ${leaderNode}, and ${leader?.leaderNode} leads`
      }
    }
    return undefined
  }

  /**
   * Every sound node is up, a member with room and without damage, and each of its groups knows a
   * leader now.
   */
  get isHealthy(): boolean {
    return this.intactNodes.every(({ server, process }) => {
      if (server === undefined || process?.paused || problemOf(server) !== undefined) return false
      for (const replica of server.host.replicas()) {
        if (replica.leaderNode === undefined) return false
      }
      return true
    })
  }

  /** Every live replica of each group applied the same and holds the same; else what differs. */
  get divergence(): string | undefined {
    const digests = new Map<number, string>()
    for (const { name, server } of this.intactNodes) {
      for (const { group, state } of server?.host.replicas() ?? []) {
        const digest = `${state.applied.index} ${state.digest()}`
        const other = digests.get(group)
        if (other === undefined) digests.set(group, digest)
        else if (other !== digest) return `group ${group} on ${name}: ${digest}, elsewhere ${other}`
      }
    }
    return undefined
  }

  /** Who goes by another map than others, or is not in it as it is; undefined: nobody. */
  get mapMismatch(): string | undefined {
    let epoch: number | undefined
    for (const { name, server, http } of this.intactNodes) {
      const { map, record } = server?.membership ?? {}
      epoch ??= map?.epoch
      if (map?.epoch !== epoch) return `${name} goes by epoch ${map?.epoch}, others by ${epoch}`
      if (record?.http !== http) return `${name} is known as ${record?.http}, and is ${http}`
    }
    return undefined
  }

  /** A node that still works on requests though nobody waits for an answer. */
  get pendingRequests(): string | undefined {
    for (const { name, server } of this.intactNodes) {
      const inFlight = server?.requestHandler.inFlight ?? 0
      if (inFlight > 0) return `${name}: ${inFlight}`
    }
    return undefined
  }

  /** A replica that still has a part or a record of a transaction. */
  get pendingTransaction(): string | undefined {
    for (const { name, server } of this.intactNodes) {
      for (const { group, state } of server?.host.replicas() ?? []) {
        const { parts, records } = state.transactions.counts
        if (parts + records > 0)
          return `group ${group} on ${name}: ${parts} parts, ${records} records`
      }
    }
    return undefined
  }

  /** A node whose log holds more than `bytes`. */
  oversizedLog(bytes: number): string | undefined {
    for (const { name, server } of this.intactNodes) {
      const logBytes = server?.services.log.bytes ?? 0
      if (logBytes > bytes) return `${name}: ${logBytes} bytes`
    }
    return undefined
  }

  /** Has all nodes flush; then `done` tells what is wrong with a store of theirs. */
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

  /** By the map of anybody who is up; while nobody is, by what the others wrote down. */
  #isRemoved({ name }: SimulatedNode): boolean {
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
    // What a node must do when its disk fails; whoever made it fail boots the node again.
    if (fault instanceof DiskFault && !isPermanentFault(fault)) return
    if (node.diskLoss !== undefined && isPermanentFault(fault)) return
    if (this.#isRemoved(node)) {
      node.markAbsent('removed')
      return
    }
    throw new Violation(`${node.name} ended itself: ${fault.message}`, { cause: fault })
  }
}

/** What is wrong with a node, be it ready or not; undefined: nothing. */
export function problemOf({ notReadyReasons, diskMonitor, host }: NodeServer): string | undefined {
  if (notReadyReasons.length > 0) return notReadyReasons[0]
  if (diskMonitor.level !== 'ok') return `its disk is ${diskMonitor.level}`
  for (const { damage } of host.replicas()) if (damage !== undefined) return damage
  return undefined
}

import { DiskFault } from '../../base/platform/disk.ts'
import type { Logger } from '../../base/platform/logger.ts'
import type { ClusterSettings } from '../../base/protocol/cluster/map.ts'
import { type GroupId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { readMap } from '../../core/mesh/identity/identity.ts'
import type { Replica } from '../../core/replication/replica.ts'
import { isPermanentFault } from '../../core/runtime/fault-guard.ts'
import type { NodeLimits } from '../../core/runtime/limits.ts'
import type { FormationOptions } from '../../core/runtime/ports.ts'
import type { NodeServer } from '../../core/server/node.ts'
import { StateDamaged } from '../../core/state/rows/damage.ts'
import type { StateLimits } from '../../core/state/state-limits.ts'
import type { SimulatedNetwork } from './network.ts'
import { addressOf, SimulatedNode, type SimulatedNodeOptions } from './node.ts'
import type { Simulator } from './simulator.ts'
import { Violation } from './violation.ts'

export const PLACEMENTS = {
  partitions: { placement: 'partitions', spares: false },
  sets: { placement: 'sets', spares: false },
  spares: { placement: 'sets', spares: true }
} as const

export type PlacementName = keyof typeof PLACEMENTS

export interface ClusterShape {
  readonly nodes: number
  /** The number of nodes, at the end of the list, that `boot` skips so that they can join later. */
  readonly spares?: number
  /** Number of failure domains. Default: none. */
  readonly zones?: number | undefined
  /** The nodes are dealt out to this many machines, and those to the zones. Default: one each. */
  readonly machines?: number | undefined
  readonly replicas: number
  /** Initial rebalancing settings. Setting them enables membership faults. */
  readonly moves?: FormationOptions['moves']
  readonly partitions: number
  /** The least number of logs. Default: one for each partition. */
  readonly logs?: number | undefined
  /** The settings `placement` and `spares`. Default: `sets`. */
  readonly placement?: PlacementName | undefined
  /** Default: off. */
  readonly history?: Pick<ClusterSettings, 'historyMs' | 'historyBytes'> | undefined
  readonly limits: Partial<NodeLimits>
  readonly stateLimits?: Partial<StateLimits>
  readonly logger?: Logger
  /** Initial protocol version of all nodes. */
  readonly version?: number
  readonly program?: typeof NodeServer
  readonly slowMs?: number
}

/** The nodes of a simulated cluster. */
export class ClusterNodes {
  readonly nodes: readonly SimulatedNode[]
  readonly sim: Simulator
  readonly network: SimulatedNetwork
  readonly #initialNodes: number

  constructor(
    sim: Simulator,
    network: SimulatedNetwork,
    options: ClusterShape,
    hooks: Pick<SimulatedNodeOptions, 'observer' | 'onDiskLost'> = {}
  ) {
    this.sim = sim
    this.network = network
    const names = Array.from({ length: options.nodes }, (_, i) => `node${i + 1}`)
    const { nodes, spares = 0, replicas, partitions, placement = 'sets' } = options
    const expect = nodes - spares
    this.#initialNodes = expect
    this.nodes = names.map((name, i) => {
      const { moves, logs = partitions } = options
      const neighbours = names.filter((other) => other !== name).map(addressOf)
      return new SimulatedNode(sim, network, {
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
        ...hooks,
        onFatal: (node, fault) => this.#fatal(node, fault)
      })
    })
  }

  boot(): void {
    for (const node of this.nodes.slice(0, this.#initialNodes)) node.boot()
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

  /** Whether a cluster map lists the node as removed. Reads the maps on disk if no node runs. */
  isRemoved({ name }: SimulatedNode): boolean {
    const alive = this.nodes.map(({ server }) => server?.membership.map)
    const intact = this.nodes.filter(({ diskLoss }) => diskLoss === undefined)
    const maps = alive.some(Boolean) ? alive : intact.map(({ disk }) => readMap(disk))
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

function locationOf(index: number, { zones, machines }: ClusterShape) {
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

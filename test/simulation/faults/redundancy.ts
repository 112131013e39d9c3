import type { ClusterMap, NodeRecord } from '../../../src/base/protocol/cluster/map.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { candidateNodes } from '../../../src/core/state/cluster-map/cluster.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { isMember } from '../../support/simulation/disk-state.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'

const POLL_MS = 100

type Location = Pick<NodeRecord, 'id' | 'zone' | 'machine'>

/** What an operator has configured. */
export interface Layout {
  readonly replicas: number
  /** The nodes that may hold replicas. */
  readonly nodes: readonly Location[]
}

/**
 * Decides which nodes may be lost for good, as an operator would: from the number of replicas, the
 * zones and the machines. It never looks at a placement or a Raft configuration. After a change,
 * the old and the new layout must both tolerate a loss, until the cluster reports that its moves
 * are finished, as for `--wait`.
 */
export class Redundancy {
  readonly #cluster: SimulatedCluster
  readonly #process: Process
  /** The maps since the cluster last finished its moves, oldest first. */
  #maps: ClusterMap[] = []
  /** Values of `replicas` that were requested and may still take effect. */
  readonly #requested: number[] = []
  #isStopped = false

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster
    this.#process = cluster.sim.spawn('redundancy')
    cluster.invariants.subscribe(({ group, states }) => {
      if (group === SYSTEM_GROUP) this.#observe(states.host.clusterMap())
    })
    this.#observe(newestMap(cluster))
    this.#poll()
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Whether a majority of every group's configured replicas keeps its data without `nodes`. */
  canLose(nodes: readonly SimulatedNode[]): boolean {
    const { intactNodes } = this.#cluster
    const [first] = this.#maps
    if (first === undefined || !nodes.every(isMember)) return false
    const isInitial = ({ name }: SimulatedNode) => first.nodes.some(({ id }) => id === name)
    if (first.epoch === 1 && !intactNodes.filter(isInitial).every(isMember)) return false
    return this.#tolerates(nodes, this.#requested)
  }

  /** Returns a function to call once the request is known to have taken effect or failed. */
  onReplicasRequested(replicas: number): () => void {
    this.#requested.push(replicas)
    return () => void this.#requested.splice(this.#requested.indexOf(replicas), 1)
  }

  #tolerates(lost: readonly SimulatedNode[], requested: readonly number[]): boolean {
    const left = this.#cluster.intactNodes.filter((node) => !lost.includes(node))
    const isLost = (id: NodeId): boolean => !left.some(({ name }) => name === id)
    return this.#maps.every(({ settings, nodes }) =>
      [settings.replicas, ...requested].every((replicas) =>
        keepsMajority({ replicas, nodes: candidateNodes(nodes) }, isLost)
      )
    )
  }

  #observe(map: ClusterMap | undefined): void {
    if (this.#maps.length === 0) {
      this.#maps = this.#cluster.nodes
        .flatMap(({ server }) => server?.maps.bootstrapMap ?? [])
        .slice(0, 1)
    }
    const newest = this.#maps.at(-1)
    if (map !== undefined && newest !== undefined && map.epoch > newest.epoch) this.#maps.push(map)
  }

  #poll(): void {
    if (this.#isStopped) return
    this.#cluster.sim.schedule(this.#process, POLL_MS, 'poll the moves', () => this.#poll())
    const map = this.#maps.at(-1)
    if (map === undefined || this.#maps.length === 1) return
    const isFinished = this.#cluster.nodes.some(({ server }) => {
      const system = server?.nodeReplicas.get(SYSTEM_GROUP)
      if (server === undefined || !system?.isLeader || !system.raft.committedInTerm) return false
      if (server.membership.map?.epoch !== map.epoch) return false
      const { isSettled, waiting } = server.placementLoop.placementStatus(map)
      return isSettled && waiting.length === 0
    })
    if (isFinished) this.#maps = [map]
  }
}

/**
 * Whether a majority of the replicas survives wherever they are, provided that they are spread as
 * the manual promises: evenly over the zones and over the machines.
 */
export function keepsMajority({ replicas, nodes }: Layout, isLost: (id: NodeId) => boolean) {
  const count = Math.min(replicas, nodes.length)
  const machines = [...Map.groupBy(nodes, ({ id, machine }) => machine ?? id).values()]
  const lostOf = (some: readonly Location[]): number => some.filter(({ id }) => isLost(id)).length
  let lost = mostReplicasLost(
    count,
    machines.map((own) => ({ size: own.length, lost: lostOf(own) }))
  )
  // With enough machines, each holds at most one replica, and the zones limit the loss further.
  if (machines.length >= count) {
    const zones = Map.groupBy(machines, (own, i) => own[0]?.zone || i)
    const domains = [...zones.values()].map((own) => {
      return { size: own.length, lost: own.filter((machine) => lostOf(machine) > 0).length }
    })
    lost = mostReplicasLost(count, domains)
  }
  return 2 * lost < count
}

/** Each domain has `size` places for replicas, of which `lost` are lost. */
function mostReplicasLost(
  replicas: number,
  domains: readonly { readonly size: number; readonly lost: number }[]
): number {
  const total = (field: 'size' | 'lost', perDomain: number): number =>
    domains.reduce((sum, domain) => sum + Math.min(domain[field], perDomain), 0)
  let perDomain = 1
  while (total('size', perDomain) < replicas) perDomain++
  return total('lost', perDomain)
}

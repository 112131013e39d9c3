import type { NodeId } from '../../../base/protocol/ids.ts'
import { type PlannedNode, sharesOf } from '../consistent-hashing/balancing.ts'
import { machinesOf, weightOf } from '../consistent-hashing/planner.ts'

/** Both ends are included. */
export type Range = readonly [min: number, max: number]

/** A failure domain: the cluster, a zone, a machine or a node. */
export interface Domain {
  /** The position in `DomainTree.domains`, and in any `Counts`. */
  readonly index: number
  readonly parent: Domain | undefined
  /** The fractional number of replicas that it should hold. */
  readonly share: number
  /** Whether the planner bounds its load, and not only that of its parts. */
  readonly isBounded: boolean
}

/** A number of replicas for each domain, which is the sum of those of its parts. */
export type Counts = readonly number[]

export const countOf = (counts: Counts, { index }: Domain): number => counts[index] as number

/** The nested failure domains of a cluster, with the shares that `plan` gives them. */
export class DomainTree {
  /** Each domain comes before its parts. */
  readonly domains: Domain[] = []
  /** For each node: the domains that contain it, from the node itself up to the cluster. */
  readonly #paths = new Map<NodeId, readonly Domain[]>()

  constructor(nodes: readonly PlannedNode[], partitions: number, replicas: number) {
    const units = unitsOf(nodes, replicas)
    const shares = sharesOf(units, partitions, replicas)
    const cluster = this.#create(undefined, partitions * replicas, false)
    for (const inZone of Map.groupBy(shares.entries(), ([, { zone }]) => zone).values()) {
      const total = inZone.reduce((sum, [, { ideal }]) => sum + ideal, 0)
      const zone = this.#create(cluster, total, false)
      for (const [i, { ideal }] of inZone) {
        const { own, weight } = units[i] as Unit
        const machine = this.#create(zone, ideal, true)
        for (const node of own) {
          const leaf = this.#create(machine, (ideal * weightOf([node])) / weight, true)
          this.#paths.set(node.id, [leaf, machine, zone, cluster])
        }
      }
    }
  }

  leafOf(node: NodeId): Domain {
    return this.pathOf(node)[0] as Domain
  }

  /** Counts one replica for each element of `nodes`. */
  count(nodes: readonly NodeId[]): Counts {
    const counts = this.domains.map(() => 0)
    for (const node of nodes) this.add(counts, node, 1)
    return counts
  }

  add(counts: number[], node: NodeId, replicas: number): void {
    for (const domain of this.pathOf(node))
      counts[domain.index] = countOf(counts, domain) + replicas
  }

  /**
   * Finds counts within the range of every domain, if there are any. Each node in `order` takes as
   * many replicas as it can. That needs no backtracking, because bounds on nested sets form a
   * generalised polymatroid.
   */
  solve(rangeOf: (domain: Domain) => Range, order: readonly NodeId[]): Counts | undefined {
    // `reserved` is the part of `count` that the minimum demands, but that no node has taken yet.
    const states = this.domains.map(() => ({ count: 0, reserved: 0, max: 0 }))
    const stateOf = ({ index }: Domain) => states[index] as (typeof states)[number]
    for (const domain of this.domains.toReversed()) {
      const [min, max] = rangeOf(domain)
      const state = stateOf(domain)
      state.reserved = Math.max(0, min - state.count)
      state.count += state.reserved
      state.max = max
      if (state.count > max) return undefined
      if (domain.parent !== undefined) stateOf(domain.parent).count += state.count
    }
    for (const node of order) {
      const path = this.pathOf(node).map(stateOf)
      let taken = path.reduceRight(
        (above, { count, reserved, max }) => reserved + Math.min(above, max - count),
        Number.POSITIVE_INFINITY
      )
      for (const state of path) {
        const fromReserve = Math.min(taken, state.reserved)
        state.reserved -= fromReserve
        taken -= fromReserve
        state.count += taken
      }
    }
    return states.some(({ reserved }) => reserved > 0) ? undefined : states.map((it) => it.count)
  }

  pathOf(node: NodeId): readonly Domain[] {
    return this.#paths.get(node) ?? []
  }

  #create(parent: Domain | undefined, share: number, isBounded: boolean): Domain {
    const domain = { index: this.domains.length, parent, share, isBounded }
    this.domains.push(domain)
    return domain
  }
}

/** Nodes that together hold at most one replica of a partition. */
interface Unit extends PlannedNode {
  readonly weight: number
  readonly own: readonly PlannedNode[]
}

/** The machines or, if there are too few, the nodes with their machines as zones. */
export function unitsOf(nodes: readonly PlannedNode[], replicas: number): readonly Unit[] {
  const machines = [...machinesOf(nodes)]
  return machines.flatMap(([id, own]) =>
    machines.length < replicas
      ? own.map((node) => ({ id: node.id, zone: id, weight: weightOf([node]), own: [node] }))
      : { id, zone: own[0]?.zone ?? '', weight: weightOf(own), own }
  )
}

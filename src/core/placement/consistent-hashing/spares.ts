import type { ClusterSettings } from '../../../base/protocol/cluster/map.ts'
import type { PlannedNode } from './balancing.ts'
import { inRingOrder } from './hash-ring.ts'
import type { Layout } from './layout.ts'
import { machineOf, machinesOf, zoneOf } from './planner.ts'

export interface Candidate extends PlannedNode {
  /** Whether the node holds no partition, and cannot take one now. */
  readonly isUnusable?: boolean
}

/**
 * Leaves out the nodes beyond a whole number of sets. Except in a regrouping, there are no more
 * spares than nodes that are empty in `layout`: otherwise, the loss of one node in six would empty
 * two more, and double the data on the rest.
 */
export function withoutSpares(
  nodes: readonly Candidate[],
  { replicas, leaderZones = [] }: Pick<ClusterSettings, 'replicas' | 'leaderZones'>,
  layout: Layout,
  isRegrouping: boolean
): readonly PlannedNode[] {
  const sets = Math.floor(nodes.length / replicas)
  const used = new Set(layout.flat())
  const kept = isRegrouping ? 0 : nodes.filter(({ id }) => used.has(id)).length
  const unusable = new Set(nodes.filter(({ isUnusable }) => isUnusable).map(({ id }) => id))
  let active = inRingOrder(nodes)
  while (active.length > Math.max(replicas, sets * replicas, kept)) {
    // A domain with more nodes than there are sets cannot give each of them a set of its own.
    const surplusIn = (domainOf: (node: PlannedNode) => string): Criterion => {
      const domains = Map.groupBy(active, domainOf)
      return (node) => Math.max(0, (domains.get(domainOf(node))?.length ?? 0) - sets)
    }
    const machines = machinesOf(active)
    const criteria: readonly Criterion[] = [
      // Keep a machine for each replica.
      (node) => Number(machines.size > replicas || machines.get(machineOf(node))?.length !== 1),
      surplusIn(zoneOf),
      surplusIn(machineOf),
      ({ id }) => Number(unusable.has(id)),
      ({ id }) => Number(!isRegrouping && !used.has(id)),
      ({ zone }) => Number(!leaderZones.includes(zone)),
      ({ weight = 1 }) => -weight,
      ({ id }) => Number(!used.has(id))
    ]
    const [spare] = criteria.reduce(highestBy, active)
    active = active.filter((node) => node !== spare)
  }
  return active
}

/** Higher for a better spare. */
type Criterion = (node: PlannedNode) => number

function highestBy(nodes: readonly PlannedNode[], criterion: Criterion): readonly PlannedNode[] {
  const highest = Math.max(...nodes.map(criterion))
  return nodes.filter((node) => criterion(node) === highest)
}

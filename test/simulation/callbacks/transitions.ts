import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { newestMap } from '../invariants/placement.ts'

/** A `move` is any change of the members of a log. */
export const TRANSITIONS = ['election', 'move', 'split', 'merge', 'upgrade'] as const
export type Transition = (typeof TRANSITIONS)[number]

/** Adds to the returned set what the logs of data go through from now on. */
export function recordTransitions(cluster: SimulatedCluster): ReadonlySet<Transition> {
  const transitions = new Set<Transition>()
  const firstVersion = newestMap(cluster)?.clusterVersion ?? Number.POSITIVE_INFINITY
  const lastSeen = new WeakMap<object, { readonly term: number; readonly partitions: number }>()
  cluster.steps.beforeApply(({ server }, log, { kind, term }) => {
    if (log.group === SYSTEM_GROUP) return
    const partitions = log.states.partitions.length
    const last = lastSeen.get(log) ?? { term, partitions }
    lastSeen.set(log, { term, partitions })
    if (term > last.term) transitions.add('election')
    if (kind === 'configuration') transitions.add('move')
    if (partitions < last.partitions) transitions.add('split')
    if (partitions > last.partitions) transitions.add('merge')
    if ((server?.membership.map?.clusterVersion ?? 0) > firstVersion) transitions.add('upgrade')
  })
  return transitions
}

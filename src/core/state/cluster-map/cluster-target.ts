import { placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Destination } from '../../../base/protocol/cluster/map.ts'
import type { NewSettings } from '../../../base/protocol/settings/table.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'
import { nodeSetOf } from './cluster-logs.ts'

// How the cluster map records where the partitions should end up.

/** A change of either setting asks for a regrouping, without which nothing would move. */
export function changePlacementMode(map: ClusterMap, requested: NewSettings): ClusterMap | string {
  const { placement: _, spares: hadSpares = false, ...others } = map.settings
  const { placement = settingOf(map, 'placement'), spares = hadSpares } = requested
  if (placement === settingOf(map, 'placement') && spares === hadSpares) return map
  if (spares && placement !== 'sets')
    return 'bad_setting: spares need the placement "sets"; choose that, or turn spares off'
  const settings = {
    ...others,
    ...(placement === 'sets' && { placement }),
    ...(spares && { spares })
  }
  return { ...map, settings, wantsRegrouping: true }
}

export function requestRegrouping(map: ClusterMap): ClusterMap | string {
  if (settingOf(map, 'placement') !== 'sets')
    return 'bad_setting: only sets can be regrouped; set the placement to "sets" instead'
  return map.wantsRegrouping ? map : { ...map, wantsRegrouping: true }
}

/** Replaces all destinations, which also answers a request for a regrouping. */
export function setDestinations(
  map: ClusterMap,
  destinations: readonly Destination[]
): ClusterMap | string {
  const known = new Set(map.nodes.map(({ id }) => id))
  const isValid = ({ nodes, groups }: Destination): boolean =>
    nodes.length > 0 &&
    new Set(nodes.filter((node) => known.has(node))).size === nodes.length &&
    groups.every((group) => placementOf(map, group) !== undefined)
  if (!destinations.every(isValid)) return 'bad_placement: of a destination'
  const { wantsRegrouping: _, ...rest } = map
  return withoutReachedDestinations({ ...rest, destinations })
}

/** Keeps all destinations until the last is reached, because a log may carry a partition away. */
export function withoutReachedDestinations(map: ClusterMap): ClusterMap {
  const { destinations = [], ...rest } = map
  const isReached = ({ nodes, groups }: Destination): boolean => {
    const wanted = nodeSetOf(nodes.map((node) => ({ node })))
    return groups.every((group) => nodeSetOf(placementOf(map, group)?.members ?? []) === wanted)
  }
  return destinations.every(isReached) ? rest : map
}

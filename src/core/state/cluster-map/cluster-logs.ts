import {
  changingLogs,
  groupsByLog,
  logOf,
  placementOf
} from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Member, Placement } from '../../../base/protocol/cluster/map.ts'
import type { ClusterChange } from '../../../base/protocol/cluster/operation.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'

// How the cluster map records which partitions share a log.

type Change<Type> = Extract<ClusterChange, { readonly type: Type }>

const BAD_CHANGE = 'bad_placement: of a split or a merge'

/** Gives each guest the members of its log. */
export function withMembersOfHosts(placements: readonly Placement[]): readonly Placement[] {
  const membersOf = new Map(placements.map(({ group, members }) => [group, members]))
  return placements.map((placement) => {
    const members = placement.log === undefined ? undefined : membersOf.get(placement.log)
    return members === undefined ? placement : { ...placement, members }
  })
}

/**
 * Records splits and merges, which the leaders of the logs then carry out. A log takes part in one
 * change at a time, except that several may merge into it together. A split appears in the map at
 * once, and a merge only when it has ended.
 */
export function beginLogChanges(
  map: ClusterMap,
  { splits, merges }: Change<'begin-log-changes'>
): ClusterMap | string {
  const logs = groupsByLog(map)
  const busy = new Set([SYSTEM_GROUP, ...changingLogs(map)])
  for (const log of [
    ...[...splits, ...merges].map(({ log }) => log),
    ...new Set(merges.map(({ into }) => into))
  ]) {
    if (busy.has(log) || !logs.has(log)) return BAD_CHANGE
    busy.add(log)
  }
  const placements = new Map(map.placements.map((placement) => [placement.group, placement]))
  const at = (group: GroupId): Placement => placements.get(group) as Placement
  const epoch = map.epoch + 1
  let { nextReplica } = map
  for (const { log, parts } of splits) {
    const guests = new Set(logs.get(log)?.slice(1))
    const sizeOf = (count: number) =>
      sized(((at(log).size ?? 0) * count) / (logs.get(log)?.length ?? 1))
    for (const part of parts) {
      const [host, ...others] = part
      if (host === undefined || !part.every((group) => guests.delete(group))) return BAD_CHANGE
      const members = at(log).members.map((member) => ({ ...member, replica: nextReplica++ }))
      const change = { type: 'split', log, epoch } as const
      const created = { group: host, members, initialMembers: members, change }
      placements.set(host, { ...created, ...sizeOf(part.length) })
      for (const group of others) placements.set(group, { group, members, log: host })
    }
    const { size: _, ...parent } = at(log)
    placements.set(log, { ...parent, ...sizeOf(guests.size + 1) })
  }
  for (const { log, into } of merges) {
    if (nodeSetOf(at(log).members) !== nodeSetOf(at(into).members)) return BAD_CHANGE
    placements.set(log, { ...at(log), change: { type: 'merge', log: into, epoch } })
  }
  return { ...map, placements: [...placements.values()], nextReplica }
}

export function endLogChanges(
  map: ClusterMap,
  { epoch, logs, isMerged }: Change<'end-log-changes'>
): ClusterMap {
  const ended = new Set(logs.filter((log) => placementOf(map, log)?.change?.epoch === epoch))
  if (ended.size === 0) return map
  const sizes = new Map<GroupId, number>()
  const moved = map.placements.map((placement): Placement => {
    const { group, members } = placement
    if (!ended.has(logOf(placement))) return placement
    const { change } = placementOf(map, logOf(placement)) as Placement
    if (!isMerged || change?.type !== 'merge') {
      const { change: _, ...rest } = placement
      return rest
    }
    sizes.set(change.log, (sizes.get(change.log) ?? 0) + (placement.size ?? 0))
    return { group, members, log: change.log }
  })
  const placements = moved.map((one) => ({
    ...one,
    ...sized((one.size ?? 0) + (sizes.get(one.group) ?? 0))
  }))
  return { ...map, placements: withMembersOfHosts(placements) }
}

export function setLogSize(map: ClusterMap, { log, size }: Change<'log-size'>): ClusterMap {
  const placement = placementOf(map, log)
  if (placement === undefined || placement.log !== undefined || (placement.size ?? 0) === size)
    return map
  const { size: _, ...rest } = placement
  const placements = map.placements.map((one) =>
    one === placement ? { ...rest, ...sized(size) } : one
  )
  return { ...map, placements }
}

/** A size of 0 is left out, as it is after decoding. */
function sized(size: number): Pick<Placement, 'size'> {
  return size >= 1 ? { size: Math.floor(size) } : {}
}

/** Equal for members on the same nodes. */
export function nodeSetOf(members: readonly Pick<Member, 'node'>[]): string {
  return members
    .map(({ node }) => node)
    .sort((a, b) => (a < b ? -1 : 1))
    .join(' ')
}

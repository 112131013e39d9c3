import type { NodeId } from '../../base/protocol/ids.ts'
import { type Call, consistencyOf, type GroupRoute, NEVER } from './calls/call.ts'
import { rotated } from './links/rotation.ts'
import type { RouterDeps } from './map-refresh.ts'

/** The retry delay when no member of a group is linked or being dialled. */
const UNREACHABLE_MS = 100
/** How often follower reads dial the unlinked members of a group. */
const DIAL_INTERVAL_MS = 1_000

/**
 * The node for a call. It is undefined if the call must wait for a link, a reply or the route's
 * timer, `lost` if the call names a node that is unreachable, and `unknown` if it must wait for a
 * map that names the leader.
 */
type Target = { readonly node: NodeId } | 'lost' | 'unknown' | undefined

export function selectNode(deps: RouterDeps, call: Call, route: GroupRoute, now: number): Target {
  if ('node' in call.operation) return reach(deps, call.operation.node, route, now)
  if (call.needsLeader) return selectLeader(deps, call, route, now)
  const node = selectReplica(deps, call, route, now)
  return node === undefined ? undefined : { node }
}

/**
 * Dials the node if necessary. Meanwhile the waiting calls are tried again when a relay may be
 * used, so that they need not wait for a slow dial.
 */
function reach(deps: RouterDeps, node: NodeId, route: GroupRoute, now: number): Target {
  const { connections, timerQueue } = deps
  const reachability = connections.connect(node, now)
  if (reachability !== 'dialling') return reachability === 'lost' ? 'lost' : { node }
  const at = connections.relays.availableAt(node, now)
  if (at !== undefined && (route.slot < 0 || at < route.at)) timerQueue.set(route, at)
  return undefined
}

function selectLeader(deps: RouterDeps, call: Call, route: GroupRoute, now: number): Target {
  if (now < route.notBefore) {
    deps.timerQueue.set(route, route.notBefore)
    return undefined
  }
  const { leader } = route
  if (leader !== undefined) {
    if (call.copies.length > 0 && !hasNewPath(deps, call, leader, now)) return undefined
    const target = reach(deps, leader, route, now)
    if (target !== 'lost') return target
    deps.leaders.invalidate(route, leader)
  }
  // The next call to the group may be a renewal, a third of the lock's TTL from now.
  if (route.probe === undefined && call.operation.kind === 'await-grant') return 'unknown'
  // Only one request at a time looks for the leader, while the others wait for its reply. So it
  // must not be a long poll, which is never hedged.
  if (route.probe !== undefined || call.rule.hedgeMs === NEVER) return undefined
  // On thin links, copies of a large write would hold up the votes that it is waiting for.
  return call.isLargeWrite ? 'unknown' : selectProbe(deps, call, route, now)
}

/** A request may be stuck on a silent link, or behind a relay that is no longer needed. */
function hasNewPath({ connections }: RouterDeps, call: Call, node: NodeId, now: number): boolean {
  if (!call.hasCopyAt(node)) return true
  const link = connections.linkTo(node, now)
  if (call.isLargeWrite && call.operation.kind !== 'write-batch') return false
  return !call.copies.some((it) => it.node === node && it.link === link)
}

/**
 * Chooses the next group member to try, preferring a direct link to a relay. Dials the unlinked
 * members that it skips.
 */
function selectProbe(deps: RouterDeps, call: Call, route: GroupRoute, now: number): Target {
  let isDialling = false
  let relayed: Target
  for (const node of rotated(deps.leaders.members(route), route.cursor)) {
    const target = reach(deps, node, route, now)
    isDialling ||= target === undefined
    if (typeof target !== 'object' || call.hasCopyAt(node)) continue
    if (deps.connections.isLinked(node)) return target
    relayed ??= target
  }
  if (relayed !== undefined || isDialling) return relayed
  route.notBefore = now + UNREACHABLE_MS
  deps.timerQueue.set(route, route.notBefore)
  return undefined
}

/**
 * Prefers the local node, then the nearest one. After a rejection, a `session` read goes to the
 * leader, which is the most up-to-date replica.
 */
function selectReplica(deps: RouterDeps, call: Call, route: GroupRoute, now: number) {
  const { latencies, requests, self } = deps
  const candidates = candidatesFor(deps, call, route, now)
  const { leader, minAppliedNode } = route
  if (self !== undefined && candidates.includes(self)) return self
  connectAll(deps, route, now)
  if (candidates.length === 0) {
    // A hedge that finds no further replica must not pause the route for the other calls.
    if (call.copies.length === 0) selectProbe(deps, call, route, now)
    return undefined
  }
  const isSession = consistencyOf(call.operation) === 'session'
  const isBehind = isSession && call.rejectedBy.length > 0
  if (isBehind && leader !== undefined && candidates.includes(leader)) return leader
  return latencies.pick(candidates, now, requests, isSession ? minAppliedNode : undefined)
}

/** The reachable replicas that have neither rejected the read nor have a request of it. */
export function candidatesFor(deps: RouterDeps, call: Call, route: GroupRoute, now: number) {
  const placed = deps.leaders.members(route)
  // The placement of an unfinished move may name only dead nodes.
  const { leader } = route
  const members = leader === undefined || placed.includes(leader) ? placed : [...placed, leader]
  const free = members.filter((node) => !call.rejectedBy.includes(node) && !call.hasCopyAt(node))
  return deps.connections.reachable(free, now)
}

/** Dials all members of the group, so that their latencies can be compared. */
export function connectAll({ connections, leaders }: RouterDeps, route: GroupRoute, now: number) {
  if (now - route.dialledAt < DIAL_INTERVAL_MS) return
  route.dialledAt = now
  for (const node of leaders.members(route)) connections.connect(node, now)
}

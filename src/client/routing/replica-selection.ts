import type { NodeId } from '../../base/protocol/ids.ts'
import { type Call, consistencyOf, type GroupRoute, loadOf } from './calls/call.ts'
import { FollowerSelector } from './follower-selection.ts'
import type { Reachability } from './links/connections.ts'
import type { RouterDeps } from './map-refresh.ts'

/** The retry delay when no member of a group is linked or being dialled. */
const UNREACHABLE_MS = 100
/** How often follower reads dial the unlinked members of a group. */
const DIAL_INTERVAL_MS = 1_000

export interface Target {
  readonly node: NodeId
  /**
   * Whether the node is only a guess at the leader. The group's other calls then wait for its
   * reply.
   */
  readonly isProbe: boolean
}

export class ReplicaSelector {
  readonly followers: FollowerSelector
  readonly #deps: RouterDeps
  readonly #self: NodeId | undefined

  constructor(deps: RouterDeps, self: NodeId | undefined) {
    this.#deps = deps
    this.#self = self
    this.followers = new FollowerSelector(deps, self, (route, now) => this.#connectAll(route, now))
  }

  /**
   * Chooses the node for a call. Returns undefined if the call must wait for a link, a reply or the
   * route's timer. Returns `lost` if the call names a node that is unreachable, and `unknown` if it
   * must wait for a map that names the leader.
   */
  select(call: Call, route: GroupRoute, now: number): Target | 'lost' | 'unknown' | undefined {
    if ('node' in call.operation) return this.#selectNamed(call.operation.node, route, now)
    if (call.needsLeader) return this.#selectLeader(call, route, now)
    const node = this.#selectReplica(call, route, now)
    return node === undefined ? undefined : { node, isProbe: false }
  }

  #selectNamed(node: NodeId, route: GroupRoute, now: number): Target | 'lost' | undefined {
    const reachability = this.#connect(node, now)
    if (reachability === 'lost') return 'lost'
    if (reachability !== 'dialling') return { node, isProbe: false }
    this.#awaitRelay(node, route, now)
    return undefined
  }

  hasReplica(call: Call, route: GroupRoute, now: number): boolean {
    return this.#candidates(call, route, now).length > 0
  }

  #selectLeader(call: Call, route: GroupRoute, now: number): Target | 'unknown' | undefined {
    if (now < route.notBefore) {
      this.#deps.timerQueue.set(route, route.notBefore)
      return undefined
    }
    const { leader } = route
    if (leader !== undefined) {
      if (holdsCopy(call, leader) && !this.#hasNewPath(call, leader, now)) return undefined
      const reachability = this.#connect(leader, now)
      if (reachability === 'linked' || reachability === 'relayed')
        return { node: leader, isProbe: false }
      if (reachability === 'dialling') {
        this.#awaitRelay(leader, route, now)
        return undefined
      }
      this.#deps.leaders.invalidate(route, leader)
    }
    // The next call to the group may be a renewal, a third of the lock's TTL from now.
    if (route.probe === undefined && call.operation.kind === 'await-grant') return 'unknown'
    // Only one request at a time looks for the leader, while the others wait for its reply. So it
    // must not be a long poll, which is never hedged.
    if (route.probe !== undefined || call.rule.hedgeMs === Number.POSITIVE_INFINITY)
      return undefined
    // On thin links, copies of a large write would hold up the votes that it is waiting for.
    if (loadOf(call) === 'large') return 'unknown'
    const node = this.#selectProbe(call, route, now)
    return node === undefined ? undefined : { node, isProbe: true }
  }

  /** A request may be stuck on a silent link, or behind a relay that is no longer needed. */
  #hasNewPath(call: Call, node: NodeId, now: number): boolean {
    const link = this.#deps.connections.linkTo(node, now)
    return (
      loadOf(call) !== 'large' && !call.copies.some((it) => it.node === node && it.link === link)
    )
  }

  /**
   * Chooses the next group member to try, preferring a direct link to a relay. Dials the unlinked
   * members that it skips.
   */
  #selectProbe(call: Call, route: GroupRoute, now: number): NodeId | undefined {
    let dialling = false
    let relayed: NodeId | undefined
    const members = this.#deps.leaders.members(route)
    for (let i = 0; i < members.length; i++) {
      const node = members[(route.cursor + i) % members.length] as NodeId
      const reachability = this.#connect(node, now)
      if (reachability === 'linked' && !holdsCopy(call, node)) return node
      if (reachability === 'relayed' && !holdsCopy(call, node)) relayed ??= node
      if (reachability !== 'dialling') continue
      dialling = true
      this.#awaitRelay(node, route, now)
    }
    if (relayed !== undefined) return relayed
    if (!dialling) {
      route.notBefore = now + UNREACHABLE_MS
      this.#deps.timerQueue.set(route, route.notBefore)
    }
    return undefined
  }

  /**
   * Prefers the local node, then the nearest one. After a rejection, a `session` read goes to the
   * leader, which is the most up-to-date replica.
   */
  #selectReplica(call: Call, route: GroupRoute, now: number): NodeId | undefined {
    const { latencies, requests } = this.#deps
    const candidates = this.#candidates(call, route, now)
    const { leader, minAppliedNode } = route
    if (this.#self !== undefined && candidates.includes(this.#self)) return this.#self
    this.#connectAll(route, now)
    if (candidates.length === 0) {
      // A hedge that finds no further replica must not pause the route for the other calls.
      if (call.copies.length === 0) this.#selectProbe(call, route, now)
      return undefined
    }
    const isSession = consistencyOf(call.operation) === 'session'
    const isBehind = isSession && call.rejectedBy.length > 0
    if (isBehind && leader !== undefined && candidates.includes(leader)) return leader
    const preferred = isSession ? minAppliedNode : undefined
    return latencies.pick(candidates, now, {
      randomOffset: call.randomOffset,
      preferred,
      inFlightTo: (node) => requests.countFor(node)
    })
  }

  #candidates(call: Call, route: GroupRoute, now: number): readonly NodeId[] {
    const placed = this.#deps.leaders.members(route)
    // The placement of an unfinished move may name only dead nodes.
    const { leader } = route
    const members = leader === undefined || placed.includes(leader) ? placed : [...placed, leader]
    const { rejectedBy } = call
    const untried =
      rejectedBy.length === 0 ? members : members.filter((it) => !rejectedBy.includes(it))
    const free = call.copies.length === 0 ? untried : untried.filter((it) => !holdsCopy(call, it))
    return this.#deps.connections.reachable(free, now)
  }

  /** Dials all members of the group, so that their latencies can be compared. */
  #connectAll(route: GroupRoute, now: number): void {
    if (now - route.dialledAt < DIAL_INTERVAL_MS) return
    route.dialledAt = now
    for (const node of this.#deps.leaders.members(route)) this.#connect(node, now)
  }

  /**
   * Schedules a retry of the waiting calls for the time when a relay to `node` may be used, so that
   * they need not wait for a slow dial.
   */
  #awaitRelay(node: NodeId, route: GroupRoute, now: number): void {
    const { timerQueue, connections } = this.#deps
    const at = connections.relays.availableAt(node, now)
    if (at !== undefined && (route.slot < 0 || at < route.at)) timerQueue.set(route, at)
  }

  #connect(node: NodeId, now: number): Reachability {
    const { connections, leaders } = this.#deps
    return connections.connect(node, leaders.addresses(node), now)
  }
}

export function holdsCopy(call: Call, node: NodeId | undefined): boolean {
  return call.copies.some((copy) => copy.node === node)
}

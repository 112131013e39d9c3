import type { NodeId } from '../../base/protocol/ids.ts'
import type { Reply } from '../../base/protocol/request.ts'
import type { Call, GroupRoute, SentRequest } from './calls/call.ts'
import { LatencyTracker } from './links/latency.ts'
import type { RouterDeps } from './map-refresh.ts'

/** These latencies include the load of the leader, which changes quickly. */
const LATENCIES = { staleMs: 1_000, nearFactor: 3 }
/** After a follower has rejected a strong get, it gets no more of that group for this long. */
const AVOID_MS = 250

/**
 * Decides which strong gets go to a follower. A node always uses its own replica, which saves a
 * round trip. Other followers are used only while the leader says that it is busy, because
 * otherwise they would just make the batches smaller.
 */
export class FollowerSelector {
  readonly #deps: RouterDeps
  readonly #self: NodeId | undefined
  readonly #connectAll: (route: GroupRoute, now: number) => void
  readonly #latencies = new LatencyTracker(LATENCIES)
  readonly #busyUntil = new Map<NodeId, number>()

  constructor(
    deps: RouterDeps,
    self: NodeId | undefined,
    connectAll: (route: GroupRoute, now: number) => void
  ) {
    this.#deps = deps
    this.#self = self
    this.#connectAll = connectAll
  }

  /** For the first request of a call. Returns undefined if that should go to the leader. */
  select(call: Call, route: GroupRoute, now: number): NodeId | undefined {
    const { leaders } = this.#deps
    const { leader } = route
    const self = this.#self
    if (!isStrongGet(call) || leader === undefined || leader === self) return undefined
    if (self !== undefined && leaders.members(route).includes(self))
      return isAvoided(route, self, now) ? undefined : self
    const node = this.#isBusy(leader, now) ? this.#leastLoaded(route, now) : leader
    return node === leader ? undefined : node
  }

  /** A follower that is the busy leader of another log has no time to spare. */
  #leastLoaded(route: GroupRoute, now: number): NodeId | undefined {
    const { leaders, connections, requests, random } = this.#deps
    this.#connectAll(route, now)
    const isUsable = (node: NodeId): boolean =>
      node === route.leader ||
      (connections.isLinked(node) && !this.#isBusy(node, now) && !isAvoided(route, node, now))
    return this.#latencies.pick(leaders.members(route).filter(isUsable), now, {
      randomOffset: random.below(0x1_0000),
      preferred: undefined,
      inFlightTo: (node) => requests.countFor(node)
    })
  }

  onReply(call: Call, sent: SentRequest, { outcome, waitMs }: Reply, now: number): void {
    if (!isStrongGet(call)) return
    const route = call.route as GroupRoute
    if (outcome !== 'ok') {
      if (sent === call.followerCopy) route.avoidedUntil.set(sent.node, now + AVOID_MS)
      return
    }
    route.strongGetMs = now - sent.sentAt
    if (waitMs > 0) this.#busyUntil.set(sent.node, now + waitMs)
    if (this.#isBusy(route.leader ?? sent.node, now))
      this.#latencies.record(sent.node, route.strongGetMs, now)
  }

  onSilence({ node, sentAt }: SentRequest, now: number): void {
    this.#latencies.recordSilence(node, now - sentAt, now)
  }

  #isBusy(node: NodeId, now: number): boolean {
    return now < (this.#busyUntil.get(node) ?? now)
  }
}

/**
 * How long a strong get waits for a follower before it also goes to the leader. With a fixed delay,
 * every read would run twice over a long link or on an overloaded node.
 */
export const followerHedgeMs = ({ rule, hedgeMs }: Call, { strongGetMs }: GroupRoute): number =>
  Math.min(hedgeMs, Math.max(rule.hedgeMs, 2 * strongGetMs))

const isAvoided = ({ avoidedUntil }: GroupRoute, node: NodeId, now: number): boolean =>
  now < (avoidedUntil.get(node) ?? now)

const isStrongGet = ({ operation, needsLeader }: Call): boolean =>
  needsLeader && operation.kind === 'get' && operation.holder === undefined

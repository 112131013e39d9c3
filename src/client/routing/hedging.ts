import { probe } from '../../base/platform/code-probe.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import {
  type Call,
  type GroupRoute,
  NO_NODES,
  restartTimeout,
  type SentRequest
} from './calls/call.ts'
import { FIND_LEADER_MS } from './calls/reply-times.ts'
import type { Dispatcher } from './dispatch.ts'
import type { FollowerSelector } from './follower-selection.ts'
import type { Fetcher, RouterDeps } from './map-refresh.ts'
import { holdsCopy } from './replica-selection.ts'

/** `Call.hedgeMs` doubles with each hedge, up to this limit. */
const HEDGE_MS_MAX = 4_000

/** Looks for another node when a call's reply is overdue. Its earlier requests stay valid. */
export class Hedging {
  readonly #deps: RouterDeps
  readonly #fetcher: Fetcher
  readonly #followers: FollowerSelector
  readonly #dispatcher: Dispatcher

  constructor(
    deps: RouterDeps,
    fetcher: Fetcher,
    followers: FollowerSelector,
    dispatcher: Dispatcher
  ) {
    this.#deps = deps
    this.#fetcher = fetcher
    this.#followers = followers
    this.#dispatcher = dispatcher
  }

  onOverdue(call: Call, route: GroupRoute, now: number): void {
    const { state, copies, followerCopy } = call
    if (state === 'sent' && copies.length === 1 && copies[0] === followerCopy) {
      // Ask the leader too, without marking it as suspect.
      this.#followers.onSilence(followerCopy as SentRequest, now)
      this.#dispatcher.send(call, route, now)
    } else if (call.needsLeader && copies.length > 0) this.#findLeader(call, route, now)
    else this.#hedge(call, route, now)
  }

  /** Sends the call again if the leader, or the way to it, has changed. */
  #findLeader(call: Call, route: GroupRoute, now: number): void {
    // A leader without a majority would have answered, and the link of a dead one would close.
    const isAtLeader = holdsCopy(call, route.leader)
    restartTimeout(call, isAtLeader, now)
    if (isAtLeader) this.#deps.leaders.suspects.add(route.leader as NodeId)
    this.#dispatcher.wakeAt(call, now + FIND_LEADER_MS)
    this.#fetcher.findLeader(route, now)
    this.#dispatcher.endProbe(call, route, now)
    this.#dispatcher.trySend(call, route, now)
  }

  /** Sends a read to another replica too, or looks further for a node that a call can go to. */
  #hedge(call: Call, route: GroupRoute, now: number): void {
    const { leaders, connections, latencies } = this.#deps
    restartTimeout(call, false, now)
    call.hedgeMs = Math.min(HEDGE_MS_MAX, call.hedgeMs * 2)
    this.#dispatcher.wakeAt(call, now + call.hedgeMs)
    this.#fetcher.refreshMap(now)
    call.rejectedBy = NO_NODES
    if (call.state === 'sent') {
      probe('routing: a request is hedged to another node')
      for (const copy of call.copies) latencies.recordSilence(copy.node, now - copy.sentAt, now)
      this.#dispatcher.trySend(call, route, now)
    } else if (route.leader !== undefined && !connections.isLinked(route.leader)) {
      leaders.invalidate(route, route.leader)
    }
    this.#dispatcher.sendWaiting(route, now)
  }
}

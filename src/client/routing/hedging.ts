import { probe } from '../../base/platform/code-probe.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { type Call, type GroupRoute, NO_NODES } from './calls/call.ts'
import { FIND_LEADER_MS } from './calls/reply-times.ts'
import type { Routing } from './dispatch.ts'

/** `Call.hedgeMs` doubles with each hedge, up to this limit. */
const HEDGE_MS_MAX = 4_000

/** Looks for another node when a call's reply is overdue. Its earlier requests stay valid. */
export function onOverdue(routing: Routing, call: Call, route: GroupRoute, now: number): void {
  const { state, copies, followerCopy } = call
  if (state === 'sent' && followerCopy && copies.length === 1 && copies[0] === followerCopy) {
    // Ask the leader too, without marking it as suspect.
    routing.dispatcher.followers.onSilence(followerCopy, now)
    routing.dispatcher.send(call, route, now)
  } else if (call.needsLeader && copies.length > 0) findLeader(routing, call, route, now)
  else hedge(routing, call, route, now)
}

/** Sends the call again if the leader, or the way to it, has changed. */
function findLeader(routing: Routing, call: Call, route: GroupRoute, now: number): void {
  const { leaders, fetcher, dispatcher } = routing
  // A leader without a majority would have answered, and the link of a dead one would close.
  const isAtLeader = call.hasCopyAt(route.leader)
  call.restartTimeout(isAtLeader, now)
  if (isAtLeader) leaders.suspects.add(route.leader as NodeId)
  dispatcher.wakeAt(call, now + FIND_LEADER_MS)
  fetcher.findLeader(route, now)
  dispatcher.endProbe(call, route, now)
  dispatcher.trySend(call, route, now)
}

/** Sends a read to another replica too, or looks further for a node that a call can go to. */
function hedge(routing: Routing, call: Call, route: GroupRoute, now: number): void {
  const { leaders, connections, latencies, fetcher, dispatcher } = routing
  call.restartTimeout(false, now)
  call.hedgeMs = Math.min(HEDGE_MS_MAX, call.hedgeMs * 2)
  dispatcher.wakeAt(call, now + call.hedgeMs)
  fetcher.refreshMap(now)
  call.rejectedBy = NO_NODES
  if (call.state === 'sent') {
    probe('routing: a request is hedged to another node')
    for (const copy of call.copies) latencies.recordSilence(copy.node, now - copy.sentAt, now)
    dispatcher.trySend(call, route, now)
  } else if (route.leader !== undefined && !connections.isLinked(route.leader)) {
    leaders.invalidate(route, route.leader)
  }
  dispatcher.sendWaiting(route, now)
}

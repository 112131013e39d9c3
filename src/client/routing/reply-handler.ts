import { probe } from '../../base/platform/code-probe.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import { failure, isDenial } from '../../base/protocol/errors.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { rejectionReasonOf } from '../../base/protocol/links/rejection-reason.ts'
import type { Reply, RequestKind } from '../../base/protocol/links/request.ts'
import {
  type Answer,
  type Call,
  consistencyOf,
  type GroupRoute,
  localRejection,
  NO_NODES,
  rejectionFailure,
  type SentRequest,
  unknownOutcome
} from './calls/call.ts'
import type { CallKind, CallOutcome, CallResults, ScannedGroup, Transacted } from './calls/types.ts'
import type { Routing } from './dispatch.ts'
import { candidatesFor } from './replica-selection.ts'

/** The retry delay is short, because queues drain quickly. */
const QUEUE_FULL = localRejection('overloaded', 'the send queue to the node is full', 20)

/** The time of other requests, such as scans and long polls, says little about queueing. */
const MEASURED: ReadonlySet<RequestKind> = new Set(['get', 'log-read', 'mutate'])
const NONE = [] as const

export function onReply(routing: Routing, link: NodeId, reply: Reply, now: number): void {
  const { requests, connections, fetcher, dispatcher } = routing
  const sent = requests.take(link, reply.id)
  if (sent === undefined) return
  const { node, owner } = sent
  if (node !== link) {
    // A relay replies `closed` if it has no link to the node.
    if (reply.code !== 'closed') connections.relays.onReply(node, now)
    else if (connections.relays.onMiss(node, link, now)) connections.findRelays(now)
  }
  const isMap = owner.type === 'fetch' && owner.route === undefined
  if (reply.code !== 'wrong_cluster' && !isMap) fetcher.onEpoch(reply.epoch, node, now)
  if (owner.type === 'call') return onCallReply(routing, sent, reply, now)
  if (!fetcher.onReply(owner, reply, now)) return
  if (owner.route === undefined) dispatcher.onMap(now)
  else dispatcher.sendWaiting(owner.route, now)
}

/** The request was never sent, so it is always retried. */
export function onQueueFull(routing: Routing, { link, id }: SentRequest, now: number): void {
  const { requests, fetcher, dispatcher } = routing
  const sent = requests.take(link, id)
  if (sent === undefined) return
  const { owner } = sent
  if (owner.type === 'fetch') return fetcher.retryLater(owner, now)
  dispatcher.dropCopy(owner, sent)
  owner.rejection = QUEUE_FULL
  dispatcher.retryLater(owner, now, QUEUE_FULL.waitMs)
  dispatcher.sendWaiting(owner.route as GroupRoute, now)
}

export function onLinkDown(routing: Routing, node: NodeId, now: number): void {
  const { requests, connections, leaders, fetcher, dispatcher } = routing
  connections.onLinkDown(node, now)
  for (const route of leaders.all()) if (route.leader === node) leaders.invalidate(route, node)
  for (const sent of requests.takeAll(node)) {
    if (sent.owner.type === 'fetch') fetcher.retryLater(sent.owner, now)
    else onCopyLost(routing, sent.owner, sent, now)
  }
  dispatcher.sendAllWaiting(now)
}

function onCopyLost(routing: Routing, call: Call, copy: SentRequest, now: number): void {
  const { dispatcher } = routing
  dispatcher.dropCopy(call, copy)
  probe('routing: a link closes with requests in flight')
  if (!outlivesDoubt(routing, call, now)) return
  if (call.operation.kind === 'watch') call.body = call.operation.repeatedQuery?.() ?? call.body
  if (call.state === 'sent' && call.copies.length === 0)
    dispatcher.send(call, call.route as GroupRoute, now)
}

/** A poll of a blocked Redis command may pop an element, so its owner must learn of any doubt. */
function outlivesDoubt({ dispatcher }: Routing, call: Call, now: number): boolean {
  if (call.isMutation) call.inDoubt = true
  if (call.operation.kind !== 'await-keys') return true
  dispatcher.fail(call, unknownOutcome('a poll got no result'), now)
  return false
}

function onCallReply(routing: Routing, sent: SentRequest, reply: Reply, now: number): void {
  const { dispatcher } = routing
  const { node } = sent
  const call = sent.owner as Call
  const route = call.route as GroupRoute
  const isOfFollower = sent === call.followerCopy
  const isForLeader = call.needsLeader && !isOfFollower
  const partitions = routing.leaders.map?.settings.partitions ?? 1
  const answer = { call, route, node, reply, partitions, isForLeader }
  dispatcher.dropCopy(call, sent)
  measure(routing, answer, sent, now)
  dispatcher.followers.onReply(call, sent, reply, now)
  const { leader } = route
  if (reply.outcome === 'ok') onAccepted(routing, answer, now)
  else if (isOfFollower && !isDenial(reply)) {
    // This says nothing about the leader.
    probe('routing: a follower leaves a strong read to the leader')
    if (call.state === 'sent' && call.copies.length === 0) dispatcher.send(call, route, now)
  } else if (reply.outcome === 'unknown') onUnknown(routing, answer, now)
  else onRejected(routing, answer, now)
  // A former leader rejects thousands of waits at once. Each must not revisit all earlier ones.
  if (call.operation.kind !== 'await-grant' || route.leader !== leader)
    dispatcher.sendWaiting(route, now)
}

function measure(routing: Routing, answer: Answer, sent: SentRequest, now: number): void {
  const { window, requests, latencies, dispatcher } = routing
  const replyMs = now - sent.sentAt
  const { call, node, reply } = answer
  const isMeasured = MEASURED.has(call.rule.request)
  if (reply.outcome === 'ok') {
    requests.onAnswer(sent, now)
    if (consistencyOf(call.operation) !== 'strong') latencies.record(node, replyMs, now)
    if (answer.isForLeader) dispatcher.replyTimes.onLeaderReply(call.operation.kind, replyMs)
    if (isMeasured) window.onReply(call, node, now)
  } else if (reply.code === 'overloaded') {
    dispatcher.replyTimes.refusalMs = replyMs
    if (isMeasured) window.onRefusal(call, rejectionReasonOf(reply) === 'node-overloaded')
  }
}

function onAccepted(routing: Routing, answer: Answer, now: number): void {
  const { leaders, dispatcher } = routing
  const { call, route, node, reply, isForLeader } = answer
  let outcome: CallOutcome
  try {
    outcome = call.rule.decode(answer)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    const malformed = { ...reply, message: `malformed reply: ${error.message}` }
    return onUnknown(routing, { ...answer, reply: malformed }, now)
  }
  leaders.observe(
    'group' in outcome ? outcome : { group: route.group, applied: reply.applied },
    node
  )
  if (outcome.ok)
    for (const group of otherGroupsOf(outcome)) if (group) leaders.observe(group, node)
  if (outcome.ok && outcome.kind === 'transact') onDecision(routing, call, outcome)
  if (isForLeader && outcome.ok && outcome.kind === 'merged-scan')
    for (const { group } of outcome.groups) leaders.confirmLeader(leaders.of(group), node)
  else if (isForLeader) leaders.confirmLeader(route, node)
  const waitMs = expiryWaitMs(outcome, call.deadline - now)
  if (waitMs === undefined) dispatcher.complete(call, outcome, now)
  else dispatcher.retryLater(call, now, waitMs)
}

/** What a reply shows of other groups on its node. Later session reads must reflect it. */
function otherGroupsOf(result: CallResults[CallKind]): readonly (ScannedGroup | undefined)[] {
  if (result.kind === 'watch') return result.pages
  if (result.kind === 'log-read') return [...result.reads, ...result.scanned]
  if (result.kind === 'write-batch') return result.outcomes
  return result.kind === 'merged-scan' ? result.groups : NONE
}

function onDecision({ leaders }: Routing, { route, plan }: Call, { decision, groups }: Transacted) {
  for (const group of groups) if (group.group !== route?.group) leaders.observe(group, undefined)
  if (decision.type !== 'aborted' || decision.why !== 'ended') return
  // A participant may have refused the transaction because the `knownApplied` sent to it was too
  // old to open a session. Clear it for all but the coordinating group, so that it is fetched again.
  for (const { group } of plan?.slice(1) ?? NONE) leaders.of(group).knownApplied = undefined
}

/**
 * A session may have seen a key expire on a replica whose clock is ahead. If time allows, its get
 * waits until that expiry is final, so that a strong read cannot show the key afterwards.
 */
function expiryWaitMs(outcome: CallOutcome, remainingMs: number): number | undefined {
  const waitMs = outcome.ok && outcome.kind === 'get' ? outcome.hiddenForMs : undefined
  return waitMs !== undefined && waitMs < remainingMs / 2 ? waitMs : undefined
}

/** Retries the call. If it was already applied, the group returns the stored result. */
function onUnknown(routing: Routing, { call, route, node, reply }: Answer, now: number): void {
  probe('routing: a node reports an unknown outcome')
  call.rejection = reply
  if (route.leader === node) routing.leaders.invalidate(route, node)
  if (outlivesDoubt(routing, call, now)) routing.dispatcher.retryLater(call, now)
}

/** Handles a rejection, which guarantees that this particular request was not applied. */
function onRejected(routing: Routing, answer: Answer, now: number): void {
  const { leaders, fetcher, dispatcher } = routing
  const { call, route, reply } = answer
  const { kind } = call.operation
  const { code, message } = reply
  call.rejection = reply
  if (kind === 'inspect') return stop(routing, answer, now)
  if (kind === 'watch' && code !== 'wrong_epoch') {
    // Fail the call instead of retrying it, because the watcher chooses another replica itself.
    if (code === 'invalid_argument' || code === 'replaced' || isDenial(reply))
      return stop(routing, answer, now)
    return dispatcher.fail(call, failure('unavailable', `${code}: ${message}`), now)
  }
  switch (code) {
    // A node that is shutting down replies `closed`.
    case 'closed':
    case 'not_leader':
    case 'wrong_cluster':
      return redirect(routing, answer, now)
    case 'wrong_epoch':
      probe('routing: the cluster map is out of date')
      fetcher.refreshMap(now)
      return dispatcher.retryLater(call, now)
    case 'timeout':
      return dispatcher.retryLater(call, now)
    case 'overloaded':
    case 'unavailable':
      // If another request is in flight or may have been applied, retry to learn the result.
      if (call.inDoubt || call.copies.length > 0)
        return dispatcher.retryLater(call, now, reply.waitMs)
      if (code === 'overloaded') return onOverloaded(routing, answer, now)
      return dispatcher.complete(call, unavailableOutcome(call, reply), now)
    case 'session_expired':
      if (kind !== 'forward') return dispatcher.renumber(call, reply.applied, now)
      // The command belongs to another client's session, so it cannot be retried in a new one.
      leaders.raiseKnownApplied(route, reply.applied)
      return stop(routing, answer, now)
    default:
      return stop(routing, answer, now)
  }
}

/** Fails the call, unless it is a mutation that has another request in flight. */
function stop({ dispatcher }: Routing, { call, reply }: Answer, now: number): void {
  if (call.isMutation && call.copies.length > 0)
    probe('routing: one copy is rejected while another is in flight')
  else dispatcher.fail(call, rejectionFailure(call, reply), now)
}

function redirect(routing: Routing, { call, route, node, reply }: Answer, now: number): void {
  const { leaders, fetcher, dispatcher } = routing
  if (call.needsLeader) leaders.onNotLeader(route, reply, node, now)
  else if (route.leader === undefined && reply.leader !== '') route.leader = reply.leader
  if (route.leader === undefined) fetcher.refreshMap(now)
  if (!call.needsLeader) {
    call.rejectedBy = [...call.rejectedBy, node]
    if (call.copies.length === 0 && candidatesFor(routing, call, route, now).length === 0) {
      probe('routing: no replica has caught up with the session')
      call.rejectedBy = NO_NODES
      return dispatcher.retryLater(call, now)
    }
  }
  call.attempt++
  dispatcher.send(call, route, now)
}

/**
 * Retries the call if another replica can serve it, or if it `queues`. Otherwise fails the call,
 * because a retry would add load. But failing a large write would only make its caller upload it
 * again.
 */
function onOverloaded(routing: Routing, { call, route, node, reply }: Answer, now: number): void {
  const { leaders, latencies, dispatcher } = routing
  // What stops the anchor of a batch need not stop its writes, so they all count as skipped.
  if (call.operation.kind === 'write-batch' && rejectionReasonOf(reply) !== 'node-overloaded') {
    const skipped = { ok: true, kind: 'write-batch', applied: 0, outcomes: NONE } as const
    return dispatcher.complete(call, { ...skipped, group: route.group }, now)
  }
  if (!call.needsLeader) {
    latencies.recordSilence(node, reply.waitMs, now)
    call.rejectedBy = [...call.rejectedBy, node]
    if (candidatesFor(routing, call, route, now).length > 0)
      return dispatcher.send(call, route, now)
  }
  // If the leader is still unknown, ask another member next. This reply does not say who leads.
  if (route.leader === undefined) leaders.invalidate(route, node)
  const isRetried = call.options.queues || (call.operation.kind === 'mutate' && call.isLargeWrite)
  if (!isRetried) return dispatcher.fail(call, rejectionFailure(call, reply), now)
  call.rejectedBy = NO_NODES
  probe('routing: a call is retried after overloaded')
  dispatcher.retryLater(call, now, reply.waitMs)
}

function unavailableOutcome(call: Call, reply: Reply): CallOutcome {
  const outcome = { ok: false, failure: rejectionFailure(call, reply) } as const
  const isSessionExpired = rejectionReasonOf(reply) === 'session-expired'
  return isSessionExpired ? { ...outcome, isSessionExpired } : outcome
}

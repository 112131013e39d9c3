import { probe } from '../../base/platform/code-probe.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import { failure, isDenial } from '../../base/protocol/errors.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { rejectionReasonOf } from '../../base/protocol/links/rejection-reason.ts'
import type { Reply, RequestKind } from '../../base/protocol/links/request.ts'
import { mergeExpiries } from '../../base/protocol/reads/read.ts'
import {
  type Call,
  consistencyOf,
  type Fetch,
  type GroupRoute,
  isMutation,
  localRejection,
  mayApply,
  NO_NODES,
  rejectionFailure,
  retriesOverload,
  type SentRequest,
  unknownOutcome
} from './calls/call.ts'
import { retryActionOf } from './calls/retry.ts'
import type { CallOutcome, ObservedGroup, ScannedGroup, Transacted } from './calls/types.ts'
import type { Dispatcher } from './dispatch.ts'
import type { Fetcher, RouterDeps } from './map-refresh.ts'
import type { ReplicaSelector } from './replica-selection.ts'

/** The retry delay is short, because queues drain quickly. */
const QUEUE_FULL = localRejection('overloaded', 'the send queue to the node is full', 20)

/** The time of other requests, such as scans and long polls, says little about queueing. */
const MEASURED: ReadonlySet<RequestKind> = new Set(['get', 'get-many', 'mutate'])

interface ReplyContext {
  readonly call: Call
  readonly route: GroupRoute
  readonly node: NodeId
  readonly reply: Reply
  /** Whether only the leader could have served the request. */
  readonly isForLeader: boolean
}

export class ReplyHandler {
  readonly #deps: RouterDeps
  readonly #fetcher: Fetcher
  readonly #selector: ReplicaSelector
  readonly #dispatcher: Dispatcher

  constructor(
    deps: RouterDeps,
    fetcher: Fetcher,
    selector: ReplicaSelector,
    dispatcher: Dispatcher
  ) {
    this.#deps = deps
    this.#fetcher = fetcher
    this.#selector = selector
    this.#dispatcher = dispatcher
  }

  onReply(link: NodeId, reply: Reply, now: number): void {
    const sent = this.#deps.requests.take(link, reply.id)
    if (sent === undefined) return
    const { node } = sent
    if (node !== link) this.#onRelayReply(sent, reply, now)
    const isMap = sent.owner.type === 'fetch' && sent.owner.route === undefined
    if (reply.code !== 'wrong_cluster' && !isMap) this.#fetcher.onEpoch(reply.epoch, node, now)
    if (sent.owner.type === 'fetch') {
      this.#onFetchReply(sent.owner, reply, now)
      return
    }
    const call = sent.owner
    const route = call.route as GroupRoute
    this.#dispatcher.dropCopy(call, route, sent)
    if (consistencyOf(call.operation) !== 'strong' && reply.outcome === 'ok') {
      this.#deps.latencies.record(node, now - sent.sentAt, now)
    }
    const { replyTimes } = this.#dispatcher
    if (reply.code === 'overloaded') replyTimes.refusalMs = now - sent.sentAt
    if (MEASURED.has(call.rule.request)) this.#informWindow(call, node, reply, now)
    this.#selector.followers.onReply(call, sent, reply, now)
    const isOfFollower = sent === call.followerCopy
    const context = { call, route, node, reply, isForLeader: call.needsLeader && !isOfFollower }
    if (context.isForLeader && reply.outcome === 'ok')
      replyTimes.onLeaderReply(call.operation.kind, now - sent.sentAt)
    const { leader } = route
    if (reply.outcome === 'ok') this.#onAccepted(context, now)
    else if (isOfFollower && !isDenial(reply)) this.#askLeader(context, now)
    else if (reply.outcome === 'unknown') this.#onUnknown(context, now)
    else this.#onRejected(context, now)
    // A former leader rejects thousands of waits at once. Each must not revisit all earlier ones.
    if (call.operation.kind !== 'await-grant' || route.leader !== leader)
      this.#dispatcher.sendWaiting(route, now)
  }

  #informWindow(call: Call, node: NodeId, reply: Reply, now: number): void {
    const { window } = this.#deps
    if (reply.outcome === 'ok') window.onReply(call, node, now)
    else if (reply.code === 'overloaded')
      window.onRefusal(call, rejectionReasonOf(reply) === 'node-overloaded')
  }

  /** A follower's rejection of a strong read says nothing about the leader. */
  #askLeader({ call, route }: ReplyContext, now: number): void {
    probe('routing: a follower leaves a strong read to the leader')
    if (call.state === 'sent' && call.copies.length === 0) this.#dispatcher.send(call, route, now)
  }

  /** A relay replies `closed` if it has no link to `node`. */
  #onRelayReply({ node, link }: SentRequest, { code }: Reply, now: number): void {
    const { connections, leaders } = this.#deps
    if (code !== 'closed') connections.relays.onReply(node, now)
    else if (connections.relays.onMiss(node, link, now)) connections.findRelays(leaders, now)
  }

  /** The request was never sent, so it is always retried. */
  onQueueFull({ link, id }: SentRequest, now: number): void {
    const sent = this.#deps.requests.take(link, id)
    if (sent === undefined) return
    if (sent.owner.type === 'fetch') {
      this.#fetcher.retryLater(sent.owner, now)
      return
    }
    const call = sent.owner
    const route = call.route as GroupRoute
    this.#dispatcher.dropCopy(call, route, sent)
    call.rejection = QUEUE_FULL
    this.#dispatcher.retryLater(call, now, QUEUE_FULL.waitMs)
    this.#dispatcher.sendWaiting(route, now)
  }

  #onFetchReply(fetch: Fetch, reply: Reply, now: number): void {
    if (!this.#fetcher.onReply(fetch, reply, now)) return
    if (fetch.route === undefined) this.#dispatcher.onMap(now)
    else this.#dispatcher.sendWaiting(fetch.route, now)
  }

  #onAccepted(context: ReplyContext, now: number): void {
    const { call, route, node, reply } = context
    let outcome: CallOutcome
    try {
      outcome = call.rule.decode(
        reply,
        route,
        call,
        this.#deps.leaders.map?.settings.partitions ?? 1
      )
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      const malformed = { ...reply, message: `malformed reply: ${error.message}` }
      this.#onUnknown({ ...context, reply: malformed }, now)
      return
    }
    this.#deps.leaders.observeApplied(route.group, reply.applied, node)
    if (outcome.ok && 'observedExpiry' in outcome && outcome.observedExpiry !== undefined) {
      route.observedExpiry = mergeExpiries(route.observedExpiry, outcome.observedExpiry)
    }
    if (outcome.ok && outcome.kind === 'transact') this.#onDecision(call, outcome)
    // Later session reads must reflect the changes that a watch has delivered.
    if (outcome.ok && outcome.kind === 'watch') this.#observe(outcome.pages, node)
    if (outcome.ok && outcome.kind === 'get-many') this.#observe(outcome.reads, node)
    if (outcome.ok && outcome.kind === 'write-batch')
      this.#observe(
        outcome.outcomes.filter((own) => own !== undefined),
        node
      )
    if (outcome.ok && outcome.kind === 'merged-scan') this.#onScanned(outcome.groups, context)
    if (context.isForLeader && call.operation.kind !== 'merged-scan')
      this.#deps.leaders.confirmLeader(route, node)
    const waitMs = expiryWaitMs(outcome, call.deadline - now)
    if (waitMs === undefined) this.#dispatcher.complete(call, outcome, now)
    else this.#dispatcher.retryLater(call, now, waitMs)
  }

  #observe(groups: readonly ObservedGroup[], node: NodeId): void {
    for (const { group, applied } of groups) this.#deps.leaders.observeApplied(group, applied, node)
  }

  #onScanned(groups: readonly ScannedGroup[], { node, isForLeader }: ReplyContext): void {
    const { leaders } = this.#deps
    for (const { group, applied, observedExpiry } of groups) {
      const route = leaders.observeApplied(group, applied, node)
      if (isForLeader) leaders.confirmLeader(route, node)
      if (observedExpiry !== undefined)
        route.observedExpiry = mergeExpiries(route.observedExpiry, observedExpiry)
    }
  }

  #onDecision({ route, plan = [] }: Call, { decision, groups }: Transacted): void {
    const { leaders } = this.#deps
    for (const { group, applied } of groups) {
      if (group !== route?.group) leaders.observeApplied(group, applied, undefined)
    }
    if (decision.type !== 'aborted' || decision.why !== 'ended') return
    // A participant may have refused the transaction because the `knownApplied` sent to it was too
    // old to open a session. Clear it for all but the coordinating group, so that it is fetched
    // again.
    for (const { group } of plan)
      if (group !== route?.group) leaders.of(group).knownApplied = undefined
  }

  /** Retries the call. If it was already applied, the group returns the stored result. */
  #onUnknown(context: ReplyContext, now: number): void {
    const { call, route, node, reply } = context
    probe('routing: a node reports an unknown outcome')
    if (isMutation(call)) call.inDoubt = true
    call.rejection = reply
    if (route.leader === node) this.#deps.leaders.invalidate(route, node)
    if (!this.#endsPoll(call, now)) this.#dispatcher.retryLater(call, now)
  }

  /** A poll of a blocked Redis command may pop an element, so its owner must learn of any doubt. */
  #endsPoll(call: Call, now: number): boolean {
    if (call.operation.kind !== 'await-keys') return false
    this.#dispatcher.fail(call, unknownOutcome('a poll got no result'), now)
    return true
  }

  onLinkDown(node: NodeId, now: number): void {
    const { requests, connections, leaders } = this.#deps
    connections.onLinkDown(node, now)
    for (const route of leaders.all()) if (route.leader === node) leaders.invalidate(route, node)
    for (const sent of requests.takeAll(node)) {
      if (sent.owner.type === 'fetch') this.#fetcher.retryLater(sent.owner, now)
      else this.#onCopyLost(sent.owner, sent, now)
    }
    this.#dispatcher.sendAllWaiting(now)
  }

  #onCopyLost(call: Call, copy: SentRequest, now: number): void {
    const route = call.route as GroupRoute
    this.#dispatcher.dropCopy(call, route, copy)
    probe('routing: a link closes with requests in flight')
    if (isMutation(call)) call.inDoubt = true
    if (this.#endsPoll(call, now)) return
    if (call.operation.kind === 'watch') call.body = call.operation.repeatedQuery?.() ?? call.body
    if (call.state === 'sent' && call.copies.length === 0) this.#dispatcher.send(call, route, now)
  }

  /** Handles a rejection, which guarantees that this particular request was not applied. */
  #onRejected(context: ReplyContext, now: number): void {
    const { call, reply } = context
    call.rejection = reply
    if (call.operation.kind === 'watch' && reply.code !== 'wrong_epoch') {
      // Fail the call instead of retrying it, because the watcher chooses another replica itself.
      const { code, message } = reply
      const isFinal = code === 'invalid_argument' || code === 'replaced' || isDenial(reply)
      const failed = isFinal ? rejectionFailure(call, reply) : undefined
      this.#dispatcher.fail(call, failed ?? failure('unavailable', `${code}: ${message}`), now)
      return
    }
    switch (call.operation.kind === 'inspect' ? 'stop' : retryActionOf(reply.code)) {
      case 'redirect':
        this.#redirect(context, now)
        return
      case 'refresh':
        probe('routing: the cluster map is out of date')
        this.#fetcher.refreshMap(now)
        this.#dispatcher.retryLater(call, now)
        return
      case 'later':
        this.#dispatcher.retryLater(call, now)
        return
      case 'shed':
        this.#onOverloaded(context, now)
        return
      case 'fail':
        // If another request of this call is in flight or may have been applied, retry to learn the
        // result.
        if (mayApply(call) || call.copies.length > 0)
          this.#dispatcher.retryLater(call, now, reply.waitMs)
        else this.#dispatcher.complete(call, unavailableOutcome(call, reply), now)
        return
      case 'renumber':
        // A forwarded command belongs to another client's session, so it cannot be retried in a new
        // one.
        if (call.operation.kind === 'forward') {
          this.#deps.leaders.raiseKnownApplied(context.route, reply.applied)
          this.#stop(call, reply, now)
          return
        }
        probe('routing: a command is renumbered')
        this.#dispatcher.renumber(call, reply.applied, now)
        return
      default:
        this.#stop(call, reply, now)
    }
  }

  /** Fails the call, unless it is a mutation that has another request in flight. */
  #stop(call: Call, reply: Reply, now: number): void {
    if (isMutation(call) && call.copies.length > 0) {
      probe('routing: one copy is rejected while another is in flight')
    } else this.#dispatcher.fail(call, rejectionFailure(call, reply), now)
  }

  #redirect(context: ReplyContext, now: number): void {
    const { call, route, node, reply } = context
    const { leaders } = this.#deps
    if (call.needsLeader) leaders.onNotLeader(route, reply, node, now)
    else if (route.leader === undefined && reply.leader !== '') route.leader = reply.leader
    if (route.leader === undefined) this.#fetcher.refreshMap(now)
    if (!call.needsLeader) {
      call.rejectedBy = [...call.rejectedBy, node]
      if (call.copies.length === 0 && !this.#selector.hasReplica(call, route, now)) {
        probe('routing: no replica has caught up with the session')
        call.rejectedBy = NO_NODES
        this.#dispatcher.retryLater(call, now)
        return
      }
    }
    call.attempt++
    this.#dispatcher.send(call, route, now)
  }

  /**
   * Retries the call if `retriesOverload` says so, if it may already have been applied, or if
   * another replica can serve it. Otherwise fails the call, because a retry would add load.
   */
  #onOverloaded({ call, route, node, reply }: ReplyContext, now: number): void {
    if (mayApply(call) || call.copies.length > 0) {
      this.#dispatcher.retryLater(call, now, reply.waitMs)
      return
    }
    // What stops the anchor of a batch need not stop its writes, so they all count as skipped.
    if (call.operation.kind === 'write-batch' && rejectionReasonOf(reply) !== 'node-overloaded') {
      const skipped = { ok: true, kind: 'write-batch', applied: 0, outcomes: [] } as const
      return this.#dispatcher.complete(call, { ...skipped, group: route.group }, now)
    }
    if (!call.needsLeader) {
      this.#deps.latencies.recordSilence(node, reply.waitMs, now)
      call.rejectedBy = [...call.rejectedBy, node]
      if (this.#selector.hasReplica(call, route, now)) {
        this.#dispatcher.send(call, route, now)
        return
      }
    }
    // If the leader is still unknown, ask another member next. This reply does not say who leads.
    if (route.leader === undefined) this.#deps.leaders.invalidate(route, node)
    if (retriesOverload(call)) {
      call.rejectedBy = NO_NODES
      probe('routing: a call is retried after overloaded')
      this.#dispatcher.retryLater(call, now, reply.waitMs)
    } else this.#dispatcher.fail(call, rejectionFailure(call, reply), now)
  }
}

/**
 * A session may have seen a key expire on a replica whose clock is ahead. If time allows, its get
 * waits until that expiry is final, so that a strong read cannot show the key afterwards.
 */
function expiryWaitMs(outcome: CallOutcome, remainingMs: number): number | undefined {
  const waitMs = outcome.ok && outcome.kind === 'get' ? outcome.hiddenForMs : undefined
  return waitMs !== undefined && waitMs < remainingMs / 2 ? waitMs : undefined
}

function unavailableOutcome(call: Call, reply: Reply): CallOutcome {
  const outcome = { ok: false, failure: rejectionFailure(call, reply) } as const
  const isSessionExpired = rejectionReasonOf(reply) === 'session-expired'
  return isSessionExpired ? { ...outcome, isSessionExpired } : outcome
}

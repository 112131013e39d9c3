import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import { encodeCommand } from '../protocol/command.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import { type NodeId, type SessionId, SYSTEM_GROUP } from '../protocol/ids.ts'
import { TIMEOUT_MS_MAX } from '../protocol/limits.ts'
import type { Reply } from '../protocol/request.ts'
import {
  type Call,
  consistencyOf,
  type GroupRoute,
  isMutation,
  loadClassOf,
  mayApply,
  minAppliedOf,
  needsLeader,
  rejectionFailure,
  type SentRequest,
  throttledReply,
  unknownOutcome
} from './call.ts'
import type { Fetcher, RouterDeps } from './map-refresh.ts'
import type { ReplicaSelector, Target } from './replica-selection.ts'
import { transactionOf } from './reply.ts'
import { backOff, retryActionOf } from './retry.ts'
import { Session } from './session.ts'
import type { CallOperation, CallOutcome } from './types.ts'

const REQUEST_KINDS = {
  get: 'get',
  scan: 'scan',
  mutate: 'mutate',
  transact: 'mutate',
  forward: 'mutate',
  outcome: 'outcome',
  lock: 'mutate',
  'lock-view': 'lock',
  'await-grant': 'await-grant',
  watch: 'watch',
  position: 'position',
  prospect: 'prospect'
} as const

/**
 * Limits how often a session is abandoned, because its groups keep its last results for a million
 * entries and ten minutes.
 */
const RETIRE_EVERY_MS = 60_000

/** A queued call with less of its timeout left is not sent: its outcome might stay unknown. */
const REMAINING_SHARE_MIN = 1 / 4
const QUEUED_TOO_LONG = failure(
  'overloaded',
  `the call waited too long behind other calls of this client. ${CODES.overloaded.advice}`
)

/** Numbers, sends and completes calls; see `CallState`. */
export class Dispatcher {
  readonly calls = new Map<number, Call>()
  readonly #line = new Set<Call>()
  #inside = 0
  readonly #deps: RouterDeps
  readonly #fetcher: Fetcher
  readonly #selector: ReplicaSelector
  readonly #unrouted = new Set<Call>()
  #session: Session
  /** The session is not abandoned before this time. */
  #retireFrom = Number.NEGATIVE_INFINITY

  constructor(deps: RouterDeps, fetcher: Fetcher, selector: ReplicaSelector) {
    this.#deps = deps
    this.#fetcher = fetcher
    this.#selector = selector
    this.#session = new Session(deps.random)
  }

  get session(): SessionId {
    return this.#session.id
  }

  enter(call: Call, insideMax: number, now: number): void {
    this.calls.set(call.id, call)
    if (call.queues && this.#inside >= insideMax) {
      probe('routing: a call waits for a slot')
      this.#line.add(call)
      this.#deps.timerQueue.set(call, call.deadline)
      return
    }
    this.#letIn(call, now)
  }

  get unqueued(): number {
    return this.calls.size - this.#line.size - this.#inside
  }

  get hasLine(): boolean {
    return this.#line.size > 0
  }

  enterMore(insideMax: number, now: number): void {
    if (this.#inside >= insideMax || this.#line.size === 0) return
    for (const call of this.#line) {
      if (call.deadline - now < call.timeoutMs * REMAINING_SHARE_MIN) {
        this.fail(call, QUEUED_TOO_LONG, now)
        continue
      }
      this.#line.delete(call)
      this.#letIn(call, now)
      if (this.#inside >= insideMax) return
    }
  }

  #letIn(call: Call, now: number): void {
    if (call.queues) this.#inside++
    this.route(call, now)
  }

  /** Finds the group of a call and sends it. Waits for the cluster map if there is none. */
  route(call: Call, now: number): void {
    const { map } = this.#deps.leaders
    if (map === undefined) {
      this.#unrouted.add(call)
      this.#fetcher.refreshMap(now)
      this.#deps.timerQueue.set(call, call.deadline)
      return
    }
    call.route = this.#deps.leaders.routeOf(call, map)
    this.send(call, call.route, now)
  }

  /** Sends the call now, or as soon as the route allows. */
  send(call: Call, route: GroupRoute, now: number): void {
    call.state = 'waiting'
    call.hedgeAt = now + call.hedgeMs
    route.waiting.add(call)
    this.schedule(call)
    this.#trySend(call, route, now)
  }

  retryLater(call: Call, now: number, waitMs = 0): void {
    call.state = 'backoff'
    call.route?.waiting.delete(call)
    call.resumeAt = now + Math.max(waitMs, backOff(call.attempt++, this.#deps.random))
    this.schedule(call)
  }

  /** Sets the timer for the call's next retry, hedge or deadline. */
  schedule(call: Call): void {
    const at = call.state === 'backoff' ? call.resumeAt : call.hedgeAt
    this.#deps.timerQueue.set(call, Math.min(call.deadline, at))
  }

  sendAllWaiting(now: number): void {
    for (const route of this.#deps.leaders.all()) this.sendWaiting(route, now)
  }

  sendWaiting(route: GroupRoute, now: number): void {
    for (const call of route.waiting) this.#trySend(call, route, now)
    if (route.knownApplied === undefined) return
    for (const call of route.unencoded) {
      route.unencoded.delete(call)
      if (call.state === 'waiting') this.#trySend(call, call.route as GroupRoute, now)
    }
  }

  /** Returns false and starts fetches if a group of the mutation has no known applied index. */
  #ensureKnownApplied(call: Call, route: GroupRoute, now: number): boolean {
    if (call.plan === undefined) {
      if (route.knownApplied === undefined) this.#fetcher.fetchApplied(route, now)
      return route.knownApplied !== undefined
    }
    let missing = 0
    for (const { group } of call.plan) {
      const part = this.#deps.leaders.of(group)
      if (part.knownApplied !== undefined) continue
      missing++
      part.unencoded.add(call)
      this.#fetcher.fetchApplied(part, now)
    }
    return missing === 0
  }

  #trySend(call: Call, route: GroupRoute, now: number): void {
    if (call.body === undefined && !this.#ensureKnownApplied(call, route, now)) return
    const target = this.#selector.select(call, route, now)
    if (target === undefined) return
    if (target === 'lost') {
      // The router fails the call with the rejection once that is confirmed.
      if (this.#deps.connections.isRejected) return
      this.fail(call, failure('unavailable', 'the requested node is not reachable'), now)
      return
    }
    const waitMs = this.#shedMs(call, target.node, now)
    if (waitMs === 0) {
      this.sendCopy(call, target, now)
      return
    }
    call.rejection = throttledReply(waitMs)
    if (call.queues) this.retryLater(call, now, waitMs)
    else this.fail(call, rejectionFailure(call, call.rejection), now)
  }

  shedMs(kind: CallOperation['kind'], key: Uint8Array, now: number): number {
    const { leaders, throttle } = this.#deps
    const leader = leaders.leaderFor(key)
    return leader === undefined ? 0 : throttle.waitMs(leader, loadClassOf({ kind }), now)
  }

  /** Mutations in doubt must be resolved and nodes must register, so neither is throttled. */
  #shedMs(call: Call, node: NodeId, now: number): number {
    if (call.admitted || call.inDoubt || call.copies.length > 0) return 0
    if (call.route?.group === SYSTEM_GROUP) return 0
    return this.#deps.throttle.waitMs(node, loadClassOf(call.operation), now)
  }

  sendCopy(call: Call, target: Target, now: number): void {
    const { requests, connections, leaders } = this.#deps
    const route = call.route as GroupRoute
    const { operation } = call
    const consistency = consistencyOf(operation)
    call.body ??= this.#encode(call, route)
    const remainingMs = Math.min(TIMEOUT_MS_MAX, Math.max(1, Math.ceil(call.deadline - now)))
    const request = {
      kind: REQUEST_KINDS[operation.kind],
      clusterId: leaders.map?.clusterId ?? '',
      group: route.group,
      epoch: leaders.epoch,
      timeoutMs: remainingMs,
      consistency,
      minApplied: consistency === 'session' ? minAppliedOf(operation, route).applied : 0,
      principal: call.principal,
      trace: call.trace,
      body: call.body
    }
    const { node } = target
    const copy = requests.send({ node, link: connections.linkTo(node, now), now }, request, call)
    call.copies.push(copy)
    if (target.isProbe) route.probe = copy
    route.waiting.delete(call)
    call.state = 'sent'
    call.hedgeAt = now + call.hedgeMs
    this.schedule(call)
  }

  /** Assigns the sequence number of a mutation and encodes its command. */
  #encode(call: Call, route: GroupRoute): Uint8Array {
    const { operation, plan } = call
    const ticket = this.#session.begin(plan?.map(({ group }) => group) ?? [route.group])
    call.ticket = ticket
    const knownAppliedOf = ({ group, knownApplied = 0 }: GroupRoute): number =>
      ticket.session.knownApplied(ticket, group, knownApplied)
    const numbers = { session: ticket.session.id, seq: ticket.seq, ackedUpTo: ticket.ackedUpTo }
    if (operation.kind === 'mutate' || operation.kind === 'lock') {
      return encodeCommand({
        ...numbers,
        knownApplied: knownAppliedOf(route),
        operation: operation.operation
      })
    }
    assert(
      operation.kind === 'transact' && plan !== undefined,
      `a ${operation.kind} call needs no sequence number`
    )
    const parts = plan.map(({ group, checks, writes }) => {
      return { group, knownApplied: knownAppliedOf(this.#deps.leaders.of(group)), checks, writes }
    })
    const { inOrder, idempotent } = operation
    const knownApplied = parts[0]?.knownApplied ?? 0
    const idempotency = idempotent === undefined ? {} : { idempotent }
    const transact = { type: 'transact', inOrder, parts, ...idempotency } as const
    return encodeCommand({ ...numbers, knownApplied, operation: transact })
  }

  onMap(now: number): void {
    for (const call of this.#unrouted) {
      this.#unrouted.delete(call)
      this.route(call, now)
    }
    this.sendAllWaiting(now)
  }

  dropCopy(call: Call, route: GroupRoute, copy: SentRequest): void {
    call.copies = call.copies.filter((other) => other !== copy)
    if (route.probe === copy) route.probe = undefined
  }

  /**
   * Handles `session_expired`. If no copy can have been applied, the call restarts in a new
   * session, and its old sequence number is never sent again.
   */
  renumber(call: Call, now: number): void {
    // The indexes known for the other groups are probably too old as well.
    for (const route of this.#deps.leaders.all()) route.knownApplied = undefined
    if (call.copies.length > 0) {
      this.schedule(call)
      return
    }
    if (mayApply(call)) {
      this.fail(call, unknownOutcome('the client session expired before a reply arrived'), now)
      return
    }
    const { ticket } = call
    ticket?.session.end(ticket)
    if (ticket?.session === this.#session) this.#session = new Session(this.#deps.random)
    call.ticket = undefined
    call.body = undefined
    this.retryLater(call, now)
  }

  fail(call: Call, failed: Failure, now: number): void {
    const id = failed.outcome === 'unknown' ? transactionOf(call) : undefined
    this.complete(call, { ok: false, failure: failed, ...(id === undefined ? {} : { id }) }, now)
  }

  /** Every call ends here, exactly once. */
  complete(call: Call, outcome: CallOutcome, now: number): void {
    const { timerQueue, requests } = this.#deps
    const { route } = call
    this.calls.delete(call.id)
    const wasInside = call.queues && !this.#line.delete(call)
    if (wasInside) this.#inside--
    this.#unrouted.delete(call)
    for (const { group } of call.plan ?? []) this.#deps.leaders.of(group).unencoded.delete(call)
    timerQueue.remove(call)
    for (const copy of call.copies) requests.forget(copy)
    this.#releaseTicket(call, outcome, now)
    requests.emit({ type: 'complete', call: call.id, outcome })
    if (route === undefined) return
    route.waiting.delete(call)
    if (route.probe?.owner !== call) return
    route.probe = undefined
    this.sendWaiting(route, now)
  }

  /**
   * Lets later commands acknowledge the call's sequence number. For a transaction with an unknown
   * outcome, the session is abandoned instead, so that the anchor keeps the result for outcome
   * queries until the session expires.
   */
  #releaseTicket({ operation, ticket }: Call, outcome: CallOutcome, now: number): void {
    if (ticket === undefined) return
    const { session } = ticket
    const isUnknown = !outcome.ok && outcome.failure.outcome === 'unknown'
    if (isUnknown && operation.kind === 'transact') {
      if (session !== this.#session) return
      if (now >= this.#retireFrom) {
        this.#retireFrom = now + RETIRE_EVERY_MS
        this.#session = new Session(this.#deps.random)
        return
      }
    }
    session.end(ticket)
  }
}

const NO_NODES: readonly NodeId[] = []

export interface ReplyContext {
  readonly call: Call
  readonly route: GroupRoute
  readonly node: NodeId
  readonly reply: Reply
}

/** Retries or fails a call after one of its copies was rejected without being applied. */
export class RejectionHandler {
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

  handle(context: ReplyContext, now: number): void {
    const { call, reply } = context
    call.rejection = reply
    if (call.operation.kind === 'watch' && reply.code !== 'wrong_epoch') {
      // The watcher chooses another replica itself.
      const { code, message } = reply
      const failed = code === 'invalid_argument' ? rejectionFailure(call, reply) : undefined
      this.#dispatcher.fail(call, failed ?? failure('unavailable', `${code}: ${message}`), now)
      return
    }
    switch (retryActionOf(reply.code)) {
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
        // Another copy may have been applied, so retry until a reply gives the result.
        if (mayApply(call) || call.copies.length > 0)
          this.#dispatcher.retryLater(call, now, reply.waitMs)
        else this.#dispatcher.fail(call, rejectionFailure(call, reply), now)
        return
      case 'renumber':
        // A forwarded command belongs to another client's session and cannot be renumbered.
        if (call.operation.kind === 'forward') {
          this.#stop(call, reply, now)
          return
        }
        probe('routing: a command is renumbered')
        this.#dispatcher.renumber(call, now)
        return
      default:
        this.#stop(call, reply, now)
    }
  }

  /** Fails the call, unless another copy of a mutation may still get a reply. */
  #stop(call: Call, reply: Reply, now: number): void {
    if (isMutation(call) && call.copies.length > 0) {
      probe('routing: one copy is rejected while another is in flight')
      this.#dispatcher.schedule(call)
    } else this.#dispatcher.fail(call, rejectionFailure(call, reply), now)
  }

  #redirect(context: ReplyContext, now: number): void {
    const { call, route, node, reply } = context
    const { leaders } = this.#deps
    if (needsLeader(call)) leaders.onNotLeader(route, reply, node, now)
    else if (route.leader === undefined && reply.leader !== '')
      leaders.setLeader(route, reply.leader)
    if (route.leader === undefined) this.#fetcher.refreshMap(now)
    if (!needsLeader(call)) {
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
   * Calls with `queues` are retried until their deadline. Other calls fail immediately, because
   * retries would add load.
   */
  #onOverloaded({ call, route, node, reply }: ReplyContext, now: number): void {
    // A rejection with an applied index comes from one group; the node itself is not overloaded.
    const load = loadClassOf(call.operation)
    if (reply.applied === 0) this.#deps.throttle.onRejected(node, load, reply.waitMs, now)
    if (mayApply(call) || call.copies.length > 0) {
      this.#dispatcher.retryLater(call, now, reply.waitMs)
      return
    }
    if (!needsLeader(call)) {
      call.rejectedBy = [...call.rejectedBy, node]
      if (this.#selector.hasReplica(call, route, now)) {
        this.#dispatcher.send(call, route, now)
        return
      }
    }
    // The node did not say whether it is the leader, so probe another member next.
    if (route.leader === undefined) this.#deps.leaders.invalidate(route, node)
    if (call.queues) {
      call.rejectedBy = NO_NODES
      probe('routing: a call is retried after overloaded')
      this.#dispatcher.retryLater(call, now, reply.waitMs)
    } else this.#dispatcher.fail(call, rejectionFailure(call, reply), now)
  }
}

import { sumOf } from '../../../base/platform/sum.ts'
import { NO_BYTES } from '../../../base/protocol/bytes.ts'
import { operationBytes } from '../../../base/protocol/commands/command.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import { LARGE_WRITE_BYTES } from '../../../base/protocol/limits.ts'
import { rejectionReasonOf } from '../../../base/protocol/links/rejection-reason.ts'
import type { Consistency, Reply, RequestKind } from '../../../base/protocol/links/request.ts'
import type { ObservedExpiry } from '../../../base/protocol/reads/read.ts'
import { ELECTION_MS } from '../../../base/protocol/timing.ts'
import { costOfCall } from './cost.ts'
import type { Ticket } from './session.ts'
import type { TimerEntry } from './timer-queue.ts'
import type { Plan } from './transaction-plan.ts'
import type {
  CallKind,
  CallOf,
  CallOperation,
  CallOutcome,
  MinApplied,
  RequestOptions
} from './types.ts'

/** The longest wait before a call first looks for another node. Its request stays valid. */
export const HEDGE_MS = ELECTION_MS
/** For long polls, and for calls that name their node. */
export const NEVER = Number.POSITIVE_INFINITY

const NO_MINIMUM: MinApplied = { applied: 0 }

export const NO_NODES: readonly NodeId[] = []
export const NOT_ADMITTED = withAdvice(
  'overloaded',
  'the call was not sent, because too many others are in progress'
)
export const CLOSED = failure('closed', 'this client was closed; open another one')
export const CANCELLED = failure('unavailable', 'the call was cancelled')

export interface SentRequest {
  readonly id: number
  readonly node: NodeId
  /** The next hop: `node` itself, or a relay. */
  readonly link: NodeId
  readonly owner: Call | Fetch
  readonly sentAt: number
  /** Where it takes room, and how much. */
  readonly share: Share | undefined
  readonly weight: number
}

/** The requests of one class at one node. */
export interface Room {
  weight: number
  answeredAt: number
  readonly shares: Share[]
}

/** A group's part of a room, and its calls that are held back, from `next` on. */
export interface Share {
  readonly room: Room
  weight: number
  answeredAt: number
  held: Call[]
  next: number
}

/**
 * A call is `waiting` while it lacks a map, an applied index, a link or a leader; `held` while its
 * node has no room; `sent` while at least one request is in flight; and in `backoff` until a retry.
 */
export type CallState = 'waiting' | 'held' | 'sent' | 'backoff'

type CallParts = Pick<Call, 'operation' | 'rule' | 'options' | 'done'>

/** An operation in progress. Each request sent for it, first or retry, is called a copy. */
export class Call implements TimerEntry {
  readonly type = 'call'
  at = 0
  slot = -1
  readonly operation: CallOperation
  readonly rule: CallRule<CallKind>
  /** False if the call names its node, or if any replica may serve it. */
  readonly needsLeader: boolean
  readonly done: (outcome: CallOutcome) => void
  readonly options: RequestOptions
  readonly startedAt: number
  /** It moves only for a poll, and for the options `isPatient`, `keepsWaiting` and `waiter`. */
  deadline: number
  readonly cost: number
  /** Once it continues for its `waiter`: the consecutive deadlines at which it was refused. */
  overloadedTimeouts: number | undefined
  state: CallState = 'waiting'
  /** While it is `held`: its group's part of the room, and since when its timeout has run. */
  hold: { readonly share: Share; since: number } | undefined
  /** When it is retried or hedged. */
  wakeAt = 0
  /**
   * Undefined until the cluster map is known. For a transaction, the route of the group that
   * coordinates it.
   */
  route: GroupRoute | undefined
  plan: Plan | undefined
  /** Encoded once, so that every retry sends the same bytes, unless `waiter` withdraws it. */
  body: Uint8Array | undefined
  /** The call has encoded `body` for one request over a link, whose reply ends its last use. */
  ownsBody = false
  /** The session and sequence number. Set when a mutation is first sent. */
  ticket: Ticket | undefined
  copies: SentRequest[] = []
  /** The first request of a strong get, if it went to a follower. Later ones go to the leader. */
  followerCopy: SentRequest | undefined
  /** The mutation may have been applied: a request was lost or had an unknown outcome. */
  inDoubt = false
  attempt = 0
  rejection: Reply | undefined
  /** After this time without a reply, the request is also sent to another node. */
  hedgeMs: number
  /** The replicas that have rejected this read since its last back-off. */
  rejectedBy = NO_NODES

  constructor({ operation, rule, options, done }: CallParts, now: number) {
    this.operation = operation
    this.rule = rule
    this.options = options
    this.done = done
    this.needsLeader = !('node' in operation) && consistencyOf(operation) === 'strong'
    this.startedAt = now
    this.deadline = now + options.timeoutMs
    this.cost = costOfCall(operation)
    this.body = rule.encode(operation)
    this.hedgeMs = this.needsLeader ? Math.max(HEDGE_MS, rule.hedgeMs) : rule.hedgeMs
  }

  get isMutation(): boolean {
    return this.rule.request === 'mutate'
  }

  /** A node that rejects large writes still accepts small ones. */
  get isLargeWrite(): boolean {
    return this.isMutation && commandBytes(this) >= LARGE_WRITE_BYTES
  }

  get mayApply(): boolean {
    return this.isMutation && (this.inDoubt || this.copies.length > 0)
  }

  get isUnneeded(): boolean {
    return this.options.isNeeded?.() === false && !this.mayApply
  }

  hasCopyAt(node: NodeId | undefined): boolean {
    return this.copies.some((copy) => copy.node === node)
  }

  restartTimeout(isLeaderBusy: boolean, now: number): void {
    if (this.options.keepsWaiting?.(isLeaderBusy)) this.deadline = now + this.options.timeoutMs
  }

  /** A held call has only waited its turn until the latest reply. A patient one gets that back. */
  creditWait(answeredAt: number): void {
    const { hold, options, state } = this
    if (state !== 'held' || !hold || answeredAt <= hold.since) return
    const waitedMs = answeredAt - hold.since
    hold.since = answeredAt
    options.onHeldProgress?.()
    if (!options.isPatient) return
    this.deadline += waitedMs
    options.onPostponed?.(this.deadline)
  }
}

/** The leader cache entry of one group. */
export class GroupRoute implements TimerEntry {
  readonly type = 'route'
  at = 0
  slot = -1
  readonly group: GroupId
  leader: NodeId | undefined
  /** While the leader is unknown, only this request is sent; other calls wait for its reply. */
  probe: SentRequest | undefined
  /** Consecutive failures to find the leader. */
  redirects = 0
  /** No request is sent to the leader before this time. */
  notBefore = 0
  /** Selects the member to try next while the leader is unknown. */
  cursor = 0
  /**
   * The highest applied index seen. Every mutation carries it, so none is sent until it is known.
   */
  knownApplied: number | undefined
  /** When a reply last had an applied index, at the earliest. */
  knownAt = 0
  appliedFetch: Fetch | undefined
  /** The highest applied index of any returned result. Session reads require at least this. */
  minApplied = 0
  observedExpiry: ObservedExpiry | undefined
  /** A node known to have applied `minApplied`. */
  minAppliedNode: NodeId | undefined
  /** For each follower that has rejected a strong get, when it may be sent another. */
  readonly avoidedUntil = new Map<NodeId, number>()
  /** The latency of the last strong get that was served. */
  strongGetMs = 0
  /** When all members were last dialled for follower reads. */
  dialledAt = Number.NEGATIVE_INFINITY
  readonly waiting = new Set<Call>()
  /** Transactions that involve this group and are waiting for its `knownApplied`. */
  readonly unencoded = new Set<Call>()

  constructor(group: GroupId) {
    this.group = group
  }
}

/**
 * A background request. With `route`, it fetches that group's applied index. Without `route`, it
 * fetches the cluster map.
 */
export class Fetch implements TimerEntry {
  readonly type = 'fetch'
  at = 0
  slot = -1
  readonly route: GroupRoute | undefined
  /** The requests in flight, oldest first. The first reply to any of them counts. */
  requests: readonly SentRequest[] = []
  /** Whether the latest attempt has sent a request that is still unanswered. */
  isWaiting = false
  /** No call needs the result yet, so the fetch is not retried. */
  isPrefetch = false
  attempt = 0

  constructor(route?: GroupRoute) {
    this.route = route
  }
}

/** How the router handles one kind of call. */
export interface CallRule<Kind extends CallKind> {
  readonly request: RequestKind
  /** Nodes limit scans apart from other requests. */
  readonly isScan?: true
  /** How long to wait for a reply before the request is also sent to another node. */
  readonly hedgeMs: number
  /** The group that serves the call, or one of its keys. A transaction has a plan instead. */
  readonly target: (call: CallOf<Kind>) => GroupId | Uint8Array
  /** Returns undefined for a command, which needs a sequence number before it is encoded. */
  readonly encode: (call: CallOf<Kind>) => Uint8Array | undefined
  /** Decodes an `ok` reply. Throws Malformed. */
  readonly decode: (answer: Answer<Kind>) => CallOutcome<Kind>
}

/** A reply to one of a call's requests. */
export interface Answer<Kind extends CallKind = CallKind> {
  readonly call: Call & { readonly operation: CallOf<Kind> }
  readonly route: GroupRoute
  readonly node: NodeId
  readonly reply: Reply
  readonly partitions: number
  /** Whether only the leader could have served the request. */
  readonly isForLeader: boolean
}

function commandBytes({ body, operation }: Call): number {
  if (body !== undefined) return body.length
  if ('operation' in operation) return operationBytes(operation.operation)
  return operation.kind === 'transact' ? sumOf(operation.writes, operationBytes) : 0
}

export function consistencyOf(operation: CallOperation): Consistency {
  return 'consistency' in operation ? operation.consistency : 'strong'
}

export function minAppliedOf(operation: CallOperation, route: GroupRoute): MinApplied {
  return minAppliedIn('minApplied' in operation ? operation.minApplied : undefined, route)
}

/** Without a session of the caller, `byGroup`, the minimum is what this client has seen. */
export function minAppliedIn(
  byGroup: ReadonlyMap<GroupId, MinApplied> | undefined,
  { group, minApplied, observedExpiry }: GroupRoute
): MinApplied {
  return byGroup === undefined
    ? { applied: minApplied, observedExpiry }
    : (byGroup.get(group) ?? NO_MINIMUM)
}

/** The failure of a call that has too little time left for a request. */
export function lateFailure(call: Call, now: number): Failure {
  if (now > call.startedAt || call.rejection !== undefined) return deadlineFailure(call, '')
  return withAdvice('timeout', 'the write was not sent, because no time was left for a reply')
}

export function deadlineFailure(call: Call, problem: string): Failure {
  const within = `within ${Math.round(call.options.timeoutMs)} ms`
  // A follower that has named the leader is not the reason why that one has not replied.
  const { code, leader } = call.rejection ?? {}
  if (code === 'not_leader' && call.copies.some(({ node }) => node === leader))
    call.rejection = undefined
  const last = describeLastError(call, problem)
  if (call.mayApply) return unknownOutcome(`no reply arrived ${within}${last}`)
  if (call.state === 'held') return NOT_ADMITTED
  if (call.rejection?.code === 'overloaded')
    return overloaded(`the request was not accepted ${within}${last}`, call.rejection)
  const isUnanswered = call.copies.length > 0 && call.rejection === undefined
  if (isUnanswered) return withAdvice('timeout', `no reply arrived ${within}`)
  return withAdvice('unavailable', `no node could serve the request ${within}${last}`)
}

export function rejectionFailure(call: Call, reply: Reply): Failure {
  const code =
    reply.code !== '' && reply.code in CODES ? (reply.code as Failure['code']) : 'internal'
  if (call.mayApply)
    return unknownOutcome(
      `the write was sent more than once: one attempt was rejected (${code}), another got no reply`
    )
  if (reply.code === 'replaced') return failure('wrong_cluster', reply.message)
  const message =
    code === reply.code ? CODES[code].advice : `the node rejected the request: ${reply.code}`
  const failed = failure(code, reply.message === '' ? message : reply.message)
  if (rejectionReasonOf(reply) === 'sealed') return { ...failed, isReadOnly: true }
  if (code === 'unauthenticated' && reply.body.length > 0)
    return { ...failed, replacement: new Uint8Array(reply.body) }
  return code === 'overloaded' ? overloaded(failed.message, reply) : failed
}

/** A synthetic reply to a request that was not sent. */
export function localRejection(code: Reply['code'], message: string, waitMs: number): Reply {
  return {
    id: 0,
    outcome: 'rejected',
    code,
    message,
    applied: 0,
    leader: '',
    epoch: 0,
    waitMs: Math.ceil(waitMs),
    body: NO_BYTES
  }
}

export function cancelFailure(call: Call): Failure {
  return interruption(call, call.isMutation ? CANCELLED : failure('timeout', CANCELLED.message))
}

/** Returns `failed`, unless the call is a write that may have been applied. */
export const interruption = (call: Call, failed: Failure): Failure =>
  call.mayApply ? unknownOutcome(failed.message) : failed

export function unknownOutcome(problem: string): Failure {
  const message = `${problem}. ${CODES.unknown_outcome.advice}`
  return { ...failure('unknown_outcome', message, 'unknown'), problem }
}

export function withAdvice(code: Failure['code'], reason: string): Failure {
  return failure(code, `${reason}. ${CODES[code].advice}`)
}

function describeLastError(call: Call, problem: string): string {
  const { rejection } = call
  if (rejection === undefined) return problem === '' ? '' : ` (${problem})`
  const { code, message } = rejection
  return ` (last error: ${code}${message === '' ? '' : `, ${message}`})`
}

function overloaded(message: string, { waitMs }: Reply): Failure {
  return { ...failure('overloaded', message), ...(waitMs > 0 && { retryAfterMs: waitMs }) }
}

import { sumOf } from '../../../base/platform/sum.ts'
import { NO_BYTES } from '../../../base/protocol/bytes.ts'
import { operationBytes } from '../../../base/protocol/commands/command.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import { LARGE_WRITE_BYTES } from '../../../base/protocol/limits.ts'
import { rejectionReasonOf } from '../../../base/protocol/links/rejection-reason.ts'
import type { Consistency, Reply, RequestKind } from '../../../base/protocol/links/request.ts'
import type { ObservedExpiry } from '../../../base/protocol/reads/read.ts'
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

/** An operation in progress. Each request sent for it, first or retry, is called a copy. */
export interface Call extends TimerEntry {
  readonly type: 'call'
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
  state: CallState
  /** While it is `held`: its group's part of the room, and since when its timeout has run. */
  hold: { readonly share: Share; since: number } | undefined
  /** When it is retried or hedged. */
  wakeAt: number
  /**
   * Undefined until the cluster map is known. For a transaction, the route of the group that
   * coordinates it.
   */
  route: GroupRoute | undefined
  plan: Plan | undefined
  /** Encoded once, so that every retry sends the same bytes, unless `waiter` withdraws it. */
  body: Uint8Array | undefined
  /** The session and sequence number. Set when a mutation is first sent. */
  ticket: Ticket | undefined
  copies: SentRequest[]
  /** The first request of a strong get, if it went to a follower. Later ones go to the leader. */
  followerCopy: SentRequest | undefined
  /** The mutation may have been applied: a request was lost or had an unknown outcome. */
  inDoubt: boolean
  attempt: number
  rejection: Reply | undefined
  /** After this time without a reply, the request is also sent to another node. */
  hedgeMs: number
  /** The replicas that have rejected this read since its last back-off. */
  rejectedBy: readonly NodeId[]
}

/** The leader cache entry of one group. */
export interface GroupRoute extends TimerEntry {
  readonly type: 'route'
  readonly group: GroupId
  leader: NodeId | undefined
  /** While the leader is unknown, only this request is sent; other calls wait for its reply. */
  probe: SentRequest | undefined
  /** Consecutive failures to find the leader. */
  redirects: number
  /** No request is sent to the leader before this time. */
  notBefore: number
  /** Selects the member to try next while the leader is unknown. */
  cursor: number
  /**
   * The highest applied index seen. Every mutation carries it, so none is sent until it is known.
   */
  knownApplied: number | undefined
  /** When a reply last had an applied index, at the earliest. */
  knownAt: number
  appliedFetch: Fetch | undefined
  /** The highest applied index of any returned result. Session reads require at least this. */
  minApplied: number
  observedExpiry: ObservedExpiry | undefined
  /** A node known to have applied `minApplied`. */
  minAppliedNode: NodeId | undefined
  /** For each follower that has rejected a strong get, when it may be sent another. */
  readonly avoidedUntil: Map<NodeId, number>
  /** The latency of the last strong get that was served. */
  strongGetMs: number
  /** When all members were last dialled for follower reads. */
  dialledAt: number
  readonly waiting: Set<Call>
  /** Transactions that involve this group and are waiting for its `knownApplied`. */
  readonly unencoded: Set<Call>
}

/**
 * A background request. With `route`, it fetches that group's applied index. Without `route`, it
 * fetches the cluster map.
 */
export interface Fetch extends TimerEntry {
  readonly type: 'fetch'
  readonly route: GroupRoute | undefined
  /** The requests in flight, oldest first. The first reply to any of them counts. */
  requests: readonly SentRequest[]
  /** Whether the latest attempt has sent a request that is still unanswered. */
  isWaiting: boolean
  /** No call needs the result yet, so the fetch is not retried. */
  isPrefetch: boolean
  attempt: number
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
  readonly decode: (
    reply: Reply,
    route: GroupRoute,
    call: Call,
    partitions: number
  ) => CallOutcome<Kind>
}

export function isMutation({ rule }: Call): boolean {
  return rule.request === 'mutate'
}

/** A node that rejects large writes still accepts small ones. */
export const isLargeWrite = (call: Call): boolean =>
  isMutation(call) && commandBytes(call) >= LARGE_WRITE_BYTES

/**
 * Whether the call is repeated after `overloaded`. A large write always is, because failing it
 * would only make an HTTP caller upload it again.
 */
export function retriesOverload(call: Call): boolean {
  return call.options.queues || (call.operation.kind === 'mutate' && isLargeWrite(call))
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

export function mayApply(call: Call): boolean {
  return isMutation(call) && (call.inDoubt || call.copies.length > 0)
}

export const isUnneeded = (call: Call): boolean =>
  call.options.isNeeded?.() === false && !mayApply(call)

export function restartTimeout(call: Call, isLeaderBusy: boolean, now: number): void {
  if (call.options.keepsWaiting?.(isLeaderBusy)) call.deadline = now + call.options.timeoutMs
}

/** A held call has only waited its turn until the latest reply. A patient one gets that time back. */
export function creditWait(call: Call, answeredAt: number): void {
  const { hold, options, state } = call
  if (state !== 'held' || !hold || answeredAt <= hold.since) return
  const waitedMs = answeredAt - hold.since
  hold.since = answeredAt
  options.onHeldProgress?.()
  if (!options.isPatient) return
  call.deadline += waitedMs
  options.onPostponed?.(call.deadline)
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
  if (mayApply(call)) return unknownOutcome(`no reply arrived ${within}${last}`)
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
  if (mayApply(call))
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
  return interruption(call, isMutation(call) ? CANCELLED : failure('timeout', CANCELLED.message))
}

/** Returns `failed`, unless the call is a write that may have been applied. */
export const interruption = (call: Call, failed: Failure): Failure =>
  mayApply(call) ? unknownOutcome(failed.message) : failed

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

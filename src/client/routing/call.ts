import type { Random } from '../../base/platform/random.ts'
import { encodeBackupQuery } from '../../base/protocol/backup/query.ts'
import { ByteWriter } from '../../base/protocol/bytes.ts'
import type { Operation } from '../../base/protocol/command.ts'
import { CODES, type Failure, failure } from '../../base/protocol/errors.ts'
import type { GroupId, NodeId } from '../../base/protocol/ids.ts'
import { writeLockEntryId, writeLockName } from '../../base/protocol/lock.ts'
import { encodeLockSetRequest } from '../../base/protocol/lock-set.ts'
import type { ObservedExpiry } from '../../base/protocol/read.ts'
import type { Consistency, Reply } from '../../base/protocol/request.ts'
import { encodeScan } from '../../base/protocol/scan.ts'
import { writeTransactionId } from '../../base/protocol/transaction.ts'
import type { Slot } from './semaphore.ts'
import type { Ticket } from './session.ts'
import type { TimerEntry } from './timer-queue.ts'
import type { Plan } from './transaction-plan.ts'
import type { CallOperation, CallOutcome, MinApplied, RequestOptions } from './types.ts'

const EMPTY = new Uint8Array(0)
const NO_MINIMUM: MinApplied = { applied: 0 }

/**
 * How long a request to the leader waits before it is also sent to another node. Follower reads use
 * READ_HEDGE_MS.
 */
const HEDGE_MS = 1_000
const READ_HEDGE_MS = 200
export const NO_NODES: readonly NodeId[] = []

export interface SentRequest {
  readonly id: number
  readonly node: NodeId
  /** The next hop: `node` itself, or a relay. */
  readonly link: NodeId
  readonly owner: Call | Fetch
  readonly sentAt: number
}

/**
 * A call is `waiting` while it lacks a map, an applied index, a link or a leader; `sent` while at
 * least one request is in flight; and in `backoff` until its retry at `resumeAt`.
 */
export type CallState = 'waiting' | 'sent' | 'backoff'

/** An operation in progress. Each request sent for it, first or retry, is called a copy. */
export interface Call extends TimerEntry {
  readonly type: 'call'
  readonly operation: CallOperation
  readonly done: (outcome: CallOutcome) => void
  readonly timeoutMs: number
  readonly deadline: number
  readonly trace: string
  readonly principal: string
  readonly admitted: boolean
  readonly queues: boolean
  state: CallState
  /** The call's slot in the concurrency limiter. Used only if `queues` is true. */
  limiterSlot: Slot | undefined
  /**
   * Undefined until the cluster map is known. For a transaction, the route of the group that
   * coordinates it.
   */
  route: GroupRoute | undefined
  plan: Plan | undefined
  /** Encoded once, so that every retry sends the same bytes. */
  body: Uint8Array | undefined
  /** The session and sequence number. Set when a mutation is first sent. */
  ticket: Ticket | undefined
  copies: SentRequest[]
  /** The mutation may have been applied: a request was lost or had an unknown outcome. */
  inDoubt: boolean
  attempt: number
  rejection: Reply | undefined
  resumeAt: number
  /** After this time without a reply, the request is also sent to another node. */
  hedgeMs: number
  hedgeAt: number
  /** Spreads follower reads over replicas with equal latency. */
  readonly randomOffset: number
  /** The replicas that have rejected this read since its last back-off. */
  rejectedBy: readonly NodeId[]
}

/** The leader cache entry of one group. */
export interface GroupRoute extends TimerEntry {
  readonly type: 'route'
  readonly group: GroupId
  leader: NodeId | undefined
  /** The cached leader is not responding, so a leader named by another node may be used instead. */
  isSuspect: boolean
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
  appliedFetch: Fetch | undefined
  /** The highest applied index of any returned result. Session reads require at least this. */
  minApplied: number
  observedExpiry: ObservedExpiry | undefined
  /** A node known to have applied `minApplied`. */
  minAppliedNode: NodeId | undefined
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
  attempt: number
}

/** The client throttles each of these kinds of request separately. */
export type LoadClass = 'get' | 'mutate' | 'scan'

export function loadClassOf({ kind }: Pick<CallOperation, 'kind'>): LoadClass {
  switch (kind) {
    case 'scan':
    case 'backup':
      return 'scan'
    case 'get':
    case 'outcome':
    case 'lock-view':
    case 'lock-set':
    case 'await-grant':
    case 'evaluate':
    case 'await-keys':
    case 'watch':
    case 'position':
    case 'prospect':
    case 'policy':
    case 'clients':
    case 'view':
    case 'inspect':
      return 'get'
    default:
      return 'mutate'
  }
}

export function isMutation({ operation }: Call): boolean {
  return loadClassOf(operation) === 'mutate'
}

export function consistencyOf(operation: CallOperation): Consistency {
  return operation.kind === 'get' || operation.kind === 'scan' ? operation.consistency : 'strong'
}

export function needsLeader({ operation }: Pick<Call, 'operation'>): boolean {
  return !namesNode(operation) && consistencyOf(operation) === 'strong'
}

function namesNode({ kind }: CallOperation): boolean {
  return kind === 'watch' || kind === 'clients' || kind === 'view' || kind === 'inspect'
}

export function minAppliedOf(
  operation: CallOperation,
  { group, minApplied, observedExpiry }: GroupRoute
): MinApplied {
  const byGroup = 'minApplied' in operation ? operation.minApplied : undefined
  return byGroup === undefined
    ? { applied: minApplied, observedExpiry }
    : (byGroup.get(group) ?? NO_MINIMUM)
}

export function keyOf(operation: Operation): Uint8Array | undefined {
  switch (operation.type) {
    case 'tick':
    case 'register-node':
      return undefined
    case 'claim':
      return operation.idempotency.key
    case 'once':
      return operation.operation.key
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
    case 'acquire':
    case 'release':
    case 'leave':
      return operation.key
    case 'renew':
    case 'expire':
    case 'checkpoint-locks':
      // The first lock's key is enough for routing, because all locks in the command are in one
      // group.
      return operation.entries[0]?.key
    default:
      return undefined
  }
}

/** Whether the call waits for a lock or a key, which can take any time even on a healthy node. */
export function isLongPoll({ operation }: Pick<Call, 'operation'>): boolean {
  return operation.kind === 'await-grant' || operation.kind === 'await-keys'
}

export function mayApply(call: Call): boolean {
  return isMutation(call) && (call.inDoubt || call.copies.length > 0)
}

export function deadlineFailure(call: Call, problem: string): Failure {
  const within = `within ${Math.round(call.timeoutMs)} ms`
  const last = describeLastError(call, problem)
  if (mayApply(call)) return unknownOutcome(`no reply arrived ${within}${last}`)
  if (call.rejection?.code === 'overloaded') {
    return {
      ...failure('overloaded', `the request was not accepted ${within}${last}`),
      ...retryAfter(call.rejection)
    }
  }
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
  const message =
    code === reply.code ? CODES[code].advice : `the node rejected the request: ${reply.code}`
  const failed = failure(code, reply.message === '' ? message : reply.message)
  return code === 'overloaded' ? { ...failed, ...retryAfter(reply) } : failed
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
    body: EMPTY
  }
}

export function throttledReply(waitMs: number): Reply {
  const message = `the node for this request is overloaded. ${CODES.overloaded.advice}`
  return localRejection('overloaded', message, waitMs)
}

/**
 * The failure of a cancelled call. It is `unknown_outcome` for a write that may have been applied.
 */
export function cancelFailure(call: Call): Failure {
  const reason = 'the call was cancelled'
  if (mayApply(call)) return unknownOutcome(reason)
  return failure(isMutation(call) ? 'unavailable' : 'timeout', reason)
}

export function unknownOutcome(reason: string): Failure {
  return failure('unknown_outcome', `${reason}. ${CODES.unknown_outcome.advice}`, 'unknown')
}

function withAdvice(code: 'timeout' | 'unavailable', reason: string): Failure {
  return failure(code, `${reason}. ${CODES[code].advice}`)
}

function describeLastError(call: Call, problem: string): string {
  const { rejection } = call
  if (rejection === undefined) return problem === '' ? '' : ` (${problem})`
  const { code, message } = rejection
  return ` (last error: ${code}${message === '' ? '' : `, ${message}`})`
}

function retryAfter(reply: Reply): { retryAfterMs?: number } {
  return reply.waitMs > 0 ? { retryAfterMs: reply.waitMs } : {}
}

export function newCall(
  operation: CallOperation,
  options: RequestOptions,
  done: Call['done'],
  { now, random }: { readonly now: number; readonly random: Random }
): Call {
  const isFollowerRead = !needsLeader({ operation })
  return {
    type: 'call',
    at: 0,
    slot: -1,
    operation,
    done,
    timeoutMs: options.timeoutMs,
    deadline: now + options.timeoutMs,
    trace: options.trace ?? '',
    principal: options.principal ?? '',
    admitted: options.admitted ?? false,
    queues: options.queues ?? false,
    state: 'waiting',
    limiterSlot: undefined,
    route: undefined,
    plan: undefined,
    body: bodyOf(operation),
    ticket: undefined,
    copies: [],
    inDoubt: false,
    attempt: 0,
    rejection: undefined,
    resumeAt: 0,
    hedgeMs: hedgeDelayOf(operation, options.timeoutMs),
    hedgeAt: 0,
    randomOffset: isFollowerRead ? random.below(0x1_0000) : 0,
    rejectedBy: NO_NODES
  }
}

function hedgeDelayOf(operation: CallOperation, timeoutMs: number): number {
  // Long polls and requests for a particular node are never hedged.
  if (namesNode(operation)) return timeoutMs
  if (isLongPoll({ operation })) return Number.POSITIVE_INFINITY
  // Scans use the longer delay even on followers. Under load, a page often takes longer than
  // READ_HEDGE_MS, and hedging would double the load.
  return needsLeader({ operation }) || operation.kind === 'scan' ? HEDGE_MS : READ_HEDGE_MS
}

/** Returns undefined for mutations, which need a sequence number before they are encoded. */
function bodyOf(operation: CallOperation): Uint8Array | undefined {
  switch (operation.kind) {
    case 'get':
      return operation.key
    case 'scan':
      return encodeScan(operation.scan)
    case 'backup':
      return encodeBackupQuery(operation.query)
    case 'lock-set':
      return encodeLockSetRequest(operation.request)
    case 'forward':
      return operation.command
    case 'evaluate':
    case 'await-keys':
    case 'inspect':
      return operation.body
    case 'watch':
      return operation.query
    case 'position':
    case 'prospect':
    case 'policy':
    case 'clients':
    case 'view':
      return EMPTY
    case 'outcome': {
      const writer = new ByteWriter(32)
      writeTransactionId(writer, operation.of)
      return writer.finish()
    }
    case 'lock-view': {
      const writer = new ByteWriter(operation.key.length + 8)
      writeLockName(writer, operation)
      return writer.finish()
    }
    case 'await-grant': {
      const writer = new ByteWriter(operation.key.length + 16)
      writeLockEntryId(writer, operation)
      return writer.finish()
    }
    default:
      return undefined
  }
}

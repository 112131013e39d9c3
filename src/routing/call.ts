import type { Random } from '../platform/random.ts'
import { ByteWriter } from '../protocol/bytes.ts'
import type { Operation } from '../protocol/command.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import { writeLockEntryId, writeLockName } from '../protocol/lock.ts'
import type { ObservedExpiry } from '../protocol/read.ts'
import type { Consistency, Reply } from '../protocol/request.ts'
import { encodeScan } from '../protocol/scan.ts'
import { writeTransactionId } from '../protocol/transaction.ts'
import type { Ticket } from './session.ts'
import type { TimerEntry } from './timer-queue.ts'
import type { Plan } from './transaction-plan.ts'
import type { CallOperation, ClientInput, MinApplied } from './types.ts'

/** A request sent on a link that stands, and not answered. */
export interface SentRequest {
  readonly id: number
  readonly node: NodeId
  /** The linked node that it was sent to: `node`, or one that sends it on. */
  readonly link: NodeId
  readonly owner: Call | Fetch
  readonly sentAt: number
}

/**
 * - `waiting`: would be sent if there were a way: a map, a basis, a link, a leader.
 * - `sent`: at least one copy is on its way.
 * - `resting`: refused; sent again at `resumeAt`.
 */
export type CallState = 'waiting' | 'sent' | 'resting'

/** A call without an answer. */
export interface Call extends TimerEntry {
  readonly type: 'call'
  readonly id: number
  readonly operation: CallOperation
  readonly timeoutMs: number
  readonly deadline: number
  readonly trace: string
  readonly principal: string
  /** It is not refused on this side any more. */
  readonly admitted: boolean
  readonly queues: boolean
  state: CallState
  /** Undefined until there is a map. Of a transaction: that of its anchor. */
  route: GroupRoute | undefined
  /** Of a transaction, once there is a map. */
  plan: Plan | undefined
  /** What every copy carries; made with the first one, never changed by a retry. */
  body: Uint8Array | undefined
  /** Of a mutation, from its first copy on. */
  ticket: Ticket | undefined
  copies: SentRequest[]
  /** A copy was handed over whose fate nobody tells us: only an answer can say what happened. */
  inDoubt: boolean
  /** Refusals so far. */
  attempt: number
  rejection: Reply | undefined
  resumeAt: number
  /** No answer by then: try another way. */
  hedgeMs: number
  hedgeAt: number
  /** Tells a read of any replica apart from others that could go to the same nodes. */
  readonly randomOffset: number
  /** Replicas that would not answer this read, since it last rested. */
  rejectedBy: readonly NodeId[]
}

/** What is known of the way to one group. */
export interface GroupRoute extends TimerEntry {
  readonly type: 'route'
  readonly group: GroupId
  /** A belief. */
  leader: NodeId | undefined
  /** The leader owes an answer for long: other opinions are welcome. */
  isSuspect: boolean
  /** While no leader is known only this copy asks for one; the others wait for what it learns. */
  probe: SentRequest | undefined
  /** Failed attempts to find the leader, in a row. */
  redirects: number
  /** Nothing is sent to the leader before. */
  notBefore: number
  /** Which member is asked next. */
  cursor: number
  /** The highest applied index heard of: the basis of what is sent next. */
  knownApplied: number | undefined
  appliedFetch: Fetch | undefined
  /** What this machine's callers have seen: the floor of its session reads. */
  minApplied: number
  /** See Floor; of this machine's callers, too. */
  observedExpiry: ObservedExpiry | undefined
  /** Who answered with that index: it is as far for sure. */
  minAppliedNode: NodeId | undefined
  /** When links to the members were last seen to, for reads of the nearest one. */
  dialledAt: number
  readonly waiting: Set<Call>
  /** Transactions that have a part here, and cannot be encoded before the basis is known. */
  readonly unencoded: Set<Call>
}

/** Fetches what calls need: the cluster map, or the basis of a group. */
export interface Fetch extends TimerEntry {
  readonly type: 'errand'
  readonly route: GroupRoute | undefined
  request: SentRequest | undefined
  attempt: number
}

/** What a call costs a node. */
export type LoadClass = 'get' | 'mutate' | 'scan'

export function loadClassOf({ kind }: Pick<CallOperation, 'kind'>): LoadClass {
  switch (kind) {
    case 'scan':
      return 'scan'
    case 'get':
    case 'outcome':
    case 'lock-view':
    case 'await-grant':
    case 'watch':
    case 'position':
    case 'prospect':
      return 'get'
    default:
      return 'mutate'
  }
}

export function isMutation({ operation }: Call): boolean {
  return loadClassOf(operation) === 'mutate'
}

const EMPTY = new Uint8Array(0)
const NO_MINIMUM: MinApplied = { applied: 0 }

/** What a read of keys promises; whatever else there is, the strongest. */
export function consistencyOf(operation: CallOperation): Consistency {
  return operation.kind === 'get' || operation.kind === 'scan' ? operation.consistency : 'strong'
}

/** Whether only the leader can answer. */
export function needsLeader({ operation }: Pick<Call, 'operation'>): boolean {
  return operation.kind !== 'watch' && consistencyOf(operation) === 'strong'
}

/** What no answer to a `session` read of this group may be older than. */
export function minAppliedOf(
  operation: CallOperation,
  { group, minApplied, observedExpiry }: GroupRoute
): MinApplied {
  const byGroup = 'minApplied' in operation ? operation.minApplied : undefined
  return byGroup === undefined
    ? { applied: minApplied, observedExpiry }
    : (byGroup.get(group) ?? NO_MINIMUM)
}

/** The key that places an operation; undefined for those that name their group. */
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
      // All places are of one group.
      return operation.entries[0]?.key
    default:
      return undefined
  }
}

/** Whether its answer may take as long as it likes: nobody is suspect for that. */
export function isLongPoll({ operation }: Call): boolean {
  return operation.kind === 'await-grant'
}

/** Whether a mutation may have been applied, or may still be. */
export function mayApply(call: Call): boolean {
  return isMutation(call) && (call.inDoubt || call.copies.length > 0)
}

/** The end of a call whose deadline passed. `situation`: what stood in the way, if known. */
export function deadlineFailure(call: Call, problem: string): Failure {
  // What is left for a call of a transaction is no whole number.
  const within = `within ${Math.round(call.timeoutMs)} ms`
  const last = describeLastError(call, problem)
  if (mayApply(call)) return unknownOutcome(`no answer ${within}${last}`)
  if (call.rejection?.code === 'overloaded') {
    return { ...failure('overloaded', `refused ${within}${last}`), ...retryAfter(call.rejection) }
  }
  const isUnanswered = call.copies.length > 0 && call.rejection === undefined
  if (isUnanswered) return withAdvice('timeout', `no answer ${within}`)
  return withAdvice('unavailable', `no node could serve it ${within}${last}`)
}

/** The end of a call that no repetition can help, by the refusal of one copy. */
export function rejectionFailure(call: Call, reply: Reply): Failure {
  const code =
    reply.code !== '' && reply.code in CODES ? (reply.code as Failure['code']) : 'internal'
  if (mayApply(call)) return unknownOutcome(`one copy was refused (${code}), another not answered`)
  const message = code === reply.code ? CODES[code].advice : `refused: ${reply.code}`
  const failed = failure(code, reply.message === '' ? message : reply.message)
  return code === 'overloaded' ? { ...failed, ...retryAfter(reply) } : failed
}

/** A request that did not leave this client. */
export function localOverload(message: string, waitMs: number): Reply {
  return {
    id: 0,
    outcome: 'rejected',
    code: 'overloaded',
    message,
    applied: 0,
    leader: '',
    epoch: 0,
    waitMs: Math.ceil(waitMs),
    body: EMPTY
  }
}

/** The refusal of a call that was not even sent: its node refused others like it a moment ago. */
export function throttledReply(waitMs: number): Reply {
  const message = `the node that serves this has too much to do. ${CODES.overloaded.advice}`
  return localOverload(message, waitMs)
}

/** The end of a call whose caller left. Of writes, `timeout` would leave open what happened. */
export function cancelFailure(call: Call): Failure {
  const reason = 'its caller stopped waiting'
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
  return ` (last: ${rejection.code}${rejection.message === '' ? '' : `, ${rejection.message}`})`
}

function retryAfter(reply: Reply): { retryAfterMs?: number } {
  return reply.waitMs > 0 ? { retryAfterMs: reply.waitMs } : {}
}

/** An answer owed for so long makes us ask elsewhere, too. */
const HEDGE_MS = 1_000
/** For a read that any replica answers: another one may be well. */
const READ_HEDGE_MS = 200
/** What waits for others is not answered sooner for being asked elsewhere. */
const NEVER = Number.POSITIVE_INFINITY
const NO_NODES: readonly NodeId[] = []

/** A call as it begins, before anybody looked for its way. */
export function newCall(
  input: ClientInput & { readonly type: 'call' },
  now: number,
  random: Random
): Call {
  const { operation } = input
  const isFollowerRead = !needsLeader({ operation })
  return {
    type: 'call',
    at: 0,
    slot: -1,
    id: input.call,
    operation,
    timeoutMs: input.timeoutMs,
    deadline: now + input.timeoutMs,
    trace: input.trace ?? '',
    principal: input.principal ?? '',
    admitted: input.admitted ?? false,
    queues: input.queues ?? false,
    state: 'waiting',
    route: undefined,
    plan: undefined,
    body: bodyOf(operation),
    ticket: undefined,
    copies: [],
    inDoubt: false,
    attempt: 0,
    rejection: undefined,
    resumeAt: 0,
    hedgeMs: hedgeDelayOf(operation, input.timeoutMs),
    hedgeAt: 0,
    randomOffset: isFollowerRead ? random.below(0x1_0000) : 0,
    rejectedBy: NO_NODES
  }
}

function hedgeDelayOf(operation: CallOperation, timeoutMs: number): number {
  // Nobody else is asked the same.
  if (operation.kind === 'watch') return timeoutMs
  if (operation.kind === 'await-grant') return NEVER
  return needsLeader({ operation }) ? HEDGE_MS : READ_HEDGE_MS
}

/** Undefined: it gets a number first. */
function bodyOf(operation: CallOperation): Uint8Array | undefined {
  switch (operation.kind) {
    case 'get':
      return operation.key
    case 'scan':
      return encodeScan(operation.scan)
    case 'forward':
      return operation.command
    case 'watch':
      return operation.query
    case 'position':
    case 'prospect':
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

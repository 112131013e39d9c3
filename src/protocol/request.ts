import { Malformed } from './bytes.ts'
import { CODES, type Code, type RoutingCode } from './errors.ts'
import { encodeFrame, FRAME } from './frame.ts'
import type { ClusterId, GroupId, NodeId } from './ids.ts'
import { TIMEOUT_MS_MAX } from './limits.ts'
import { asArray, asChoice, asHexId, asInteger, asText, asTuple } from './msgpack.ts'

export type Consistency = 'strong' | 'session' | 'eventual'

/**
 * - `get`: body is the key.
 * - `mutate`: body is an encoded Command, which the leader appends as it came.
 * - `basis`: asks any replica for its applied index (see Command.basis); no quorum behind it.
 * - `outcome`: body is a transaction's session and seq, see writeTransactionId; the leader of its
 *   anchor answers with a Result: `pending`, `ended`, or `gone` when it knows nothing of it.
 * - `lock`: body is the name of a lock, see writeLockName; its leader answers with a LockView.
 * - `await-grant`: body is a place in the queue of a lock, see writeLockPlace; answered with a
 *   Result when it is over: `granted` or `lost`.
 * - `scan`: body is an encoded ScanRequest; answered like `get`, with a ScanPage.
 * - `watch`: body is an encoded WatchQuestion, which may be about other groups than that of the
 *   request; any node answers with what its replicas can tell.
 * - `position`: asks the leader for the number that the last command took of the group's counter,
 *   as a strong read.
 * - `prospect`: asks the leader of the system group, as a strong read, for the cluster as it is and
 *   where its groups are going: see Prospect.
 * - `map`: asks for the cluster map and the leaders the node knows of; any node answers.
 */
export type RequestKind =
  | 'get'
  | 'mutate'
  | 'basis'
  | 'map'
  | 'outcome'
  | 'lock'
  | 'await-grant'
  | 'scan'
  | 'watch'
  | 'position'
  | 'prospect'

/** What a router asks a node, over a client link or a node link alike. */
export interface Request {
  /** Unique among the requests of this sender on this link. */
  readonly id: number
  readonly kind: RequestKind
  readonly clusterId: ClusterId
  readonly group: GroupId
  /** Of the map the sender routed by. */
  readonly epoch: number
  /** Milliseconds the sender still waits, counted from its sending. */
  readonly timeoutMs: number
  /** With `get` and `scan`. */
  readonly consistency: Consistency
  /** With `session` reads: the index the replica must have applied. */
  readonly minApplied: number
  /** Who asks; empty: anybody the link admits. */
  readonly principal: string
  /** Follows one request through the logs of all nodes; may be empty. */
  readonly trace: string
  readonly body: Uint8Array
}

/**
 * - `ok`: done. Body: for `get`, see encodeRead; for `scan`, encodeScanPage; for `mutate`, a
 *   Result; for `map`, see ClusterView; for `watch` and `position`, watch.ts; for the others, see
 *   RequestKind.
 * - `rejected`: this copy surely did nothing and never will.
 * - `unknown`: this copy was handed to the log and its fate is not known here.
 */
export type ReplyOutcome = 'ok' | 'rejected' | 'unknown'

export interface Reply {
  readonly id: number
  readonly outcome: ReplyOutcome
  /** Empty when `ok`. */
  readonly code: Code | RoutingCode | ''
  readonly message: string
  /**
   * An applied index of the group at the answering replica, at or after the effect; 0: none. With
   * `overloaded`, 0 means that the node refused before it asked a replica.
   */
  readonly applied: number
  /** With `not_leader`: who leads, as far as known; else empty. */
  readonly leader: NodeId
  /** Of the answering node's map. */
  readonly epoch: number
  /** With `overloaded`: milliseconds to wait before the next try; with a read: its staleness. */
  readonly waitMs: number
  readonly body: Uint8Array
}

/** Closed unions travel as their index here: append, never reorder. */
const KINDS: readonly RequestKind[] = [
  'get',
  'mutate',
  'basis',
  'map',
  'outcome',
  'lock',
  'await-grant',
  'scan',
  'watch',
  'position',
  'prospect'
]
const CONSISTENCIES: readonly Consistency[] = ['strong', 'session', 'eventual']
const OUTCOMES: readonly ReplyOutcome[] = ['ok', 'rejected', 'unknown']

const ROUTING_CODES: Readonly<Record<RoutingCode, true>> = {
  not_leader: true,
  wrong_epoch: true,
  session_expired: true,
  stale_request: true
}

type AnyCode = Code | RoutingCode | ''

/** `instead`: what a reader gets whose version is below `since`. */
interface NewerCode {
  readonly since: number
  readonly fallback: Code
}

/**
 * Codes that version 1 does not know: its clients close the link at one. Each new code of
 * failure.ts that travels in replies is listed here.
 */
const NEWER_CODES: { readonly [code in AnyCode]?: NewerCode } = {}

const GROUP_MAX = 0xffff_ffff
const CODE_LENGTH_MAX = 64
const MESSAGE_LENGTH_MAX = 4_096
const PRINCIPAL_LENGTH_MAX = 256
const TRACE_LENGTH_MAX = 128
const NODE_ID_LENGTH_MAX = 128

const REQUEST_FIELDS = 11
/** Readers of version 1 take these and no more. */
const REPLY_FIELDS = 9
const REPLY_FIELDS_MAX = 64

/**
 * Head: [1, id, kind, clusterId, group, epoch, timeoutMs, consistency, minApplied, principal,
 * trace]. `clusterId` is empty in a client's first `map` request: it learns the id from the answer.
 */
export function encodeRequest(request: Request): readonly Uint8Array[] {
  return encodeFrame(headOf(request), request.body.length === 0 ? [] : [request.body])
}

/**
 * Head: [19, node, id, kind, …], as in a request. The receiver sends the request on to `node`, and
 * the reply back. From a node it is what a client asked for, and `node` is the receiver: it goes no
 * further.
 */
export function encodeRelay(node: NodeId, request: Request): readonly Uint8Array[] {
  const [, ...fields] = headOf(request)
  const head = [FRAME.relay, node, ...fields]
  return encodeFrame(head, request.body.length === 0 ? [] : [request.body])
}

/** Throws Malformed. */
export function decodeRelay(
  head: readonly unknown[],
  body: Uint8Array
): { readonly node: NodeId; readonly request: Request } {
  const [, node, ...fields] = asTuple(head, REQUEST_FIELDS + 1)
  return {
    node: asText(node, NODE_ID_LENGTH_MAX),
    request: decodeRequest([FRAME.request, ...fields], body)
  }
}

function headOf(request: Request): readonly unknown[] {
  return [
    FRAME.request,
    request.id,
    KINDS.indexOf(request.kind),
    request.clusterId,
    request.group,
    request.epoch,
    request.timeoutMs,
    CONSISTENCIES.indexOf(request.consistency),
    request.minApplied,
    request.principal,
    request.trace
  ]
}

/** Throws Malformed. What the body must be for each kind is checked by whoever reads it. */
export function decodeRequest(head: readonly unknown[], body: Uint8Array): Request {
  const [kind, ...fields] = asTuple(head, REQUEST_FIELDS)
  if (kind !== FRAME.request) throw new Malformed('not a request')
  const clusterId = fields[2]
  return {
    id: asInteger(fields[0]),
    kind: asChoice(fields[1], KINDS),
    clusterId: clusterId === '' ? '' : asHexId(clusterId),
    group: asInteger(fields[3], 0, GROUP_MAX),
    epoch: asInteger(fields[4]),
    timeoutMs: asInteger(fields[5], 0, TIMEOUT_MS_MAX),
    consistency: asChoice(fields[6], CONSISTENCIES),
    minApplied: asInteger(fields[7]),
    principal: asText(fields[8], PRINCIPAL_LENGTH_MAX),
    trace: asText(fields[9], TRACE_LENGTH_MAX),
    body
  }
}

/** The code that a reader of `version` gets for `code`. */
export function codeFor(code: AnyCode, version: number, newer = NEWER_CODES): AnyCode {
  const info = newer[code]
  return info === undefined || version >= info.since ? code : info.fallback
}

/**
 * Head: [2, id, outcome, code, message, applied, leader, epoch, waitMs, …]. `version` is that of
 * the reader's hello. A field that is added goes to the end, and only to versions that read it.
 */
export function encodeReply(reply: Reply, version: number): readonly Uint8Array[] {
  const head = [
    FRAME.reply,
    reply.id,
    OUTCOMES.indexOf(reply.outcome),
    codeFor(reply.code, version),
    reply.message.slice(0, MESSAGE_LENGTH_MAX),
    reply.applied,
    reply.leader,
    reply.epoch,
    reply.waitMs
  ]
  return encodeFrame(head, reply.body.length === 0 ? [] : [reply.body])
}

/** Throws Malformed. Fields that a newer sender adds are ignored. */
export function decodeReply(head: readonly unknown[], body: Uint8Array): Reply {
  const [kind, ...fields] = asArray(head, REPLY_FIELDS_MAX, REPLY_FIELDS)
  if (kind !== FRAME.reply) throw new Malformed('not a reply')
  const outcome = asChoice(fields[1], OUTCOMES)
  const code = asCode(fields[2])
  if ((outcome === 'ok') !== (code === '')) throw new Malformed('outcome and code disagree')
  return {
    id: asInteger(fields[0]),
    outcome,
    code,
    message: asText(fields[3], MESSAGE_LENGTH_MAX),
    applied: asInteger(fields[4]),
    leader: asText(fields[5], NODE_ID_LENGTH_MAX),
    epoch: asInteger(fields[6]),
    waitMs: asInteger(fields[7]),
    body
  }
}

/**
 * Head: [3, id]. The sender no longer waits for that request: it gets no answer, and is dropped if
 * it has done nothing yet. An effect is not undone.
 */
export function encodeCancel(id: number): readonly Uint8Array[] {
  return encodeFrame([FRAME.cancel, id])
}

/** The id of the request that is given up. Throws Malformed. */
export function decodeCancel(head: readonly unknown[], body: Uint8Array): number {
  const [kind, id] = asTuple(head, 2)
  if (kind !== FRAME.cancel || body.length > 0) throw new Malformed('not a cancel')
  return asInteger(id)
}

function asCode(value: unknown): AnyCode {
  const text = asText(value, CODE_LENGTH_MAX)
  if (text === '' || Object.hasOwn(CODES, text) || Object.hasOwn(ROUTING_CODES, text)) {
    return text as AnyCode
  }
  throw new Malformed('unknown code')
}

import { Malformed } from './bytes.ts'
import { CODES, type Code, type RoutingCode } from './errors.ts'
import { encodeFrame, FRAME } from './frame.ts'
import type { ClusterId, GroupId, NodeId } from './ids.ts'
import { TIMEOUT_MS_MAX } from './limits.ts'
import { asArray, asChoice, asHexId, asInteger, asText, asTuple } from './msgpack.ts'

export type Consistency = 'strong' | 'session' | 'eventual'

/**
 * Each kind with its request body → response body. The names are also metric label values.
 * - `get`: key → see encodeRead.
 * - `mutate`: Command, which the leader appends unchanged → Result.
 * - `basis`: fetches the applied index of any replica, for `Command.knownApplied`.
 * - `map`: nothing → ClusterView, from any node.
 * - `outcome`: TransactionId → Result (`pending`, `ended` or `gone`), from the anchor's leader.
 * - `lock`: LockName → LockView.
 * - `await-grant`: LockEntryId of a waiter → Result (`granted` or `lost`) when the wait ends.
 * - `lock-set`: LockSetRequest → LockSetStatus or nothing, from the leader.
 * - `scan`: ScanRequest → ScanPage.
 * - `scans`: PageRequest[] → PageReply[], for several groups of one node.
 * - `watch`: WatchQuery, which may cover several groups → WatchPage[], from any node.
 * - `position`: nothing → the group's counter, as a strong read.
 * - `prospect`: nothing → PlacementStatus, as a strong read of the system group.
 * - `evaluate`: a Redis query that writes nothing → its answer (client/redis/messages.ts).
 * - `await-keys`: like `evaluate`, for a blocking Redis command. The reply may take seconds.
 * - `policy`: nothing → ClusterMap with its policy, as a strong read of the system group.
 * - `clients`: nothing → ClientReport, from any node.
 * - `backup`: BackupQuery → BackupReply, from the leader.
 * - `inspect`: Query → its report (interfaces/inspection/queries.ts), from any node to any node.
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
  | 'scans'
  | 'watch'
  | 'position'
  | 'backup'
  | 'evaluate'
  | 'await-keys'
  | 'prospect'
  | 'policy'
  | 'clients'
  | 'inspect'
  | 'lock-set'

/** A request from a router to a node, on a client link or a link between nodes. */
export interface Request {
  /** Unique among the requests of this sender on this link. */
  readonly id: number
  readonly kind: RequestKind
  readonly clusterId: ClusterId
  readonly group: GroupId
  /** The epoch of the sender's cluster map. */
  readonly epoch: number
  /** The sender's remaining timeout when it sent the request. */
  readonly timeoutMs: number
  /** Used only by `get`, `scan` and `scans`. */
  readonly consistency: Consistency
  /** With `session` reads: the index the replica must have applied. */
  readonly minApplied: number
  /**
   * The user on whose behalf a node sends the request, or empty. Ignored in requests from clients.
   */
  readonly principal: string
  /** A trace id that appears in the logs of all nodes; may be empty. */
  readonly trace: string
  readonly body: Uint8Array
}

/**
 * - `ok`: the request was served. RequestKind lists the response bodies.
 * - `rejected`: this attempt had no effect and never will.
 * - `unknown`: this attempt was proposed, but the node does not know whether it was committed.
 */
type ReplyOutcome = 'ok' | 'rejected' | 'unknown'

export interface Reply {
  readonly id: number
  readonly outcome: ReplyOutcome
  /** Empty when `ok`. */
  readonly code: Code | RoutingCode | ''
  readonly message: string
  /**
   * The replica's applied index after it handled the request, or 0 if unknown. In an `overloaded`
   * reply, 0 means that the request was rejected before it reached a replica.
   */
  readonly applied: number
  /** With `not_leader`: the leader, if known. Otherwise empty. */
  readonly leader: NodeId
  /** The epoch of the answering node's cluster map. */
  readonly epoch: number
  /**
   * In an `overloaded` reply, this is how long to wait before a retry.
   * In the reply to a read, it is how stale the result may be.
   */
  readonly waitMs: number
  readonly body: Uint8Array
}

/** Wire tags; they must never change. */
const KINDS: Readonly<Record<RequestKind, number>> = {
  get: 0,
  mutate: 1,
  basis: 2,
  map: 3,
  outcome: 4,
  lock: 5,
  'await-grant': 6,
  scan: 7,
  watch: 8,
  position: 9,
  prospect: 10,
  evaluate: 11,
  'await-keys': 12,
  policy: 13,
  clients: 14,
  backup: 15,
  scans: 16,
  inspect: 17,
  'lock-set': 28
}
const KINDS_BY_TAG: ReadonlyMap<unknown, RequestKind> = new Map(
  (Object.keys(KINDS) as RequestKind[]).map((kind) => [KINDS[kind], kind])
)
/** These values are encoded as their index, so never reorder them. */
const CONSISTENCIES: readonly Consistency[] = ['strong', 'session', 'eventual']
const OUTCOMES: readonly ReplyOutcome[] = ['ok', 'rejected', 'unknown']

const ROUTING_CODES: Readonly<Record<RoutingCode, true>> = {
  not_leader: true,
  wrong_epoch: true,
  session_expired: true,
  stale_request: true
}

type AnyCode = Code | RoutingCode | ''

/** An error code added in version `since`. Older receivers get `fallback` instead. */
interface NewerCode {
  readonly since: number
  readonly fallback: Code
}

/** List codes added after version 1 here, because old clients disconnect on unknown codes. */
const NEWER_CODES: { readonly [code in AnyCode]?: NewerCode } = {}

const GROUP_MAX = 0xffff_ffff
const CODE_LENGTH_MAX = 64
const MESSAGE_LENGTH_MAX = 4_096
const PRINCIPAL_LENGTH_MAX = 256
const TRACE_LENGTH_MAX = 128
const NODE_ID_LENGTH_MAX = 128

const REQUEST_FIELDS = 11
/**
 * The number of fields in a reply head. Receivers of protocol version 1 reject any other number.
 */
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
 * Asks the receiver to forward a request to `node` and return the reply. Head: [kind, node, id, …],
 * with the same fields as a request after `node`. The kind says who made the request, because nodes
 * may do more than clients.
 */
export function encodeRelay(
  node: NodeId,
  request: Request,
  isByNode = false
): readonly Uint8Array[] {
  const [, ...fields] = headOf(request)
  const head = [isByNode ? FRAME.nodeRelay : FRAME.relay, node, ...fields]
  return encodeFrame(head, request.body.length === 0 ? [] : [request.body])
}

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
    KINDS[request.kind],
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

/** Throws Malformed. The body is not validated here. */
export function decodeRequest(head: readonly unknown[], body: Uint8Array): Request {
  const [kind, ...fields] = asTuple(head, REQUEST_FIELDS)
  if (kind !== FRAME.request) throw new Malformed('expected a request frame')
  const clusterId = fields[2]
  return {
    id: asInteger(fields[0]),
    kind: asKind(fields[1]),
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

export function codeFor(code: AnyCode, version: number, newer = NEWER_CODES): AnyCode {
  const info = newer[code]
  return info === undefined || version >= info.since ? code : info.fallback
}

/**
 * Head: [2, id, outcome, code, message, applied, leader, epoch, waitMs]. `version` is the
 * receiver's protocol version. Append new fields only for versions that can read them.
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
  if (kind !== FRAME.reply) throw new Malformed('expected a reply frame')
  const outcome = asChoice(fields[1], OUTCOMES)
  const code = asCode(fields[2])
  if ((outcome === 'ok') !== (code === ''))
    throw new Malformed(`a reply with outcome ${outcome} cannot have the code "${code}"`)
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
 * Head: [3, id]. A cancelled request gets no reply and is dropped unless it has already taken
 * effect. Cancelling never undoes a write.
 */
export function encodeCancel(id: number): readonly Uint8Array[] {
  return encodeFrame([FRAME.cancel, id])
}

/** Returns the id of the cancelled request. Throws Malformed. */
export function decodeCancel(head: readonly unknown[], body: Uint8Array): number {
  const [kind, id] = asTuple(head, 2)
  if (kind !== FRAME.cancel || body.length > 0) throw new Malformed('invalid cancel frame')
  return asInteger(id)
}

function asKind(value: unknown): RequestKind {
  const kind = KINDS_BY_TAG.get(value)
  if (kind === undefined) throw new Malformed('unknown kind of request')
  return kind
}

function asCode(value: unknown): AnyCode {
  const text = asText(value, CODE_LENGTH_MAX)
  if (text === '' || Object.hasOwn(CODES, text) || Object.hasOwn(ROUTING_CODES, text)) {
    return text as AnyCode
  }
  throw new Malformed(`unknown error code ${JSON.stringify(text)}`)
}

import { Malformed, toFigure } from '../bytes.ts'
import { asArray, asChoice, asHexId, asInteger, asText, asTuple } from '../encoding/msgpack.ts'
import { CODES, type Code, type RoutingCode } from '../errors.ts'
import type { Stamp } from '../history/stamp.ts'
import type { ClusterId, GroupId, NodeId } from '../ids.ts'
import { PRINCIPAL_LENGTH_MAX, TIMEOUT_MS_MAX } from '../limits.ts'
import { encodeFrame, FRAME } from './frame.ts'

export type Consistency = 'strong' | 'session' | 'eventual'

/**
 * Who may send a request or an operation: any `client` with the permission, or only a `node`. What
 * is `trusted` is open to clients only as long as the cluster does not check permissions.
 */
export type Sender = 'client' | 'trusted' | 'node'

interface RequestRule {
  /** It must never change. */
  readonly tag: number
  readonly sender: Sender
  /** A `node` serves the requests that are not for a single replica. */
  readonly server: 'replica' | 'node'
  /** The admission limit that applies. */
  readonly limit: 'reads' | 'scans' | 'mutations' | 'none'
  /** Whether it may wait for an event, so that a late reply is normal. */
  readonly isLongPoll: boolean
}

const REPLICA = { sender: 'client', server: 'replica', limit: 'none', isLongPoll: false } as const
const NODE = { ...REPLICA, server: 'node' } as const

/** Each kind with its request body → response body. The names are also metric label values. */
export const REQUESTS = {
  /** Key → see encodeRead. */
  get: { ...REPLICA, tag: 0, limit: 'reads' },
  /** Keys of one log → their records at one moment, from the leader; see encodeReads. */
  'get-many': { ...REPLICA, tag: 18, limit: 'reads' },
  /** LogRead → LogReply. With scans, their limit applies. */
  'log-read': { ...REPLICA, tag: 43, limit: 'reads' },
  /** Command → Result. See also OPERATIONS. */
  mutate: { ...REPLICA, tag: 1, limit: 'mutations' },
  /** Fetches the applied index of any replica, for `Command.knownApplied`. */
  basis: { ...REPLICA, tag: 2 },
  /** Nothing → ClusterView. */
  map: { ...NODE, tag: 3 },
  /** TransactionId → Result (`pending`, `ended` or `gone`), from the anchor's leader. */
  outcome: { ...REPLICA, tag: 4 },
  /** LockName → LockView. */
  lock: { ...REPLICA, tag: 5 },
  /** LockEntryId of a waiter → Result (`granted` or `lost`) when the wait ends. */
  'await-grant': { ...REPLICA, tag: 6, isLongPoll: true },
  /** ScanRequest → ScanPage. */
  scan: { ...REPLICA, tag: 7, limit: 'scans' },
  /** WatchQuery, which may cover several groups → WatchPage[]. */
  watch: { ...NODE, tag: 8, isLongPoll: true },
  /** Nothing → the group's counter, as a strong read. */
  position: { ...REPLICA, tag: 9 },
  /** Nothing → HistoryRange, as a strong read. */
  'history-range': { ...REPLICA, tag: 35 },
  /** Nothing → HistoryStatus, as a strong read. */
  'history-status': { ...REPLICA, tag: 40 },
  /** Nothing → PlacementStatus, as a strong read of the system group. */
  prospect: { ...REPLICA, tag: 10 },
  /** A Redis query that writes nothing → its answer (client/redis/messages.ts). */
  evaluate: { ...REPLICA, tag: 11, limit: 'reads' },
  /** Like `evaluate`, for a blocking Redis command. */
  'await-keys': { ...REPLICA, tag: 12, sender: 'trusted', isLongPoll: true },
  /** Nothing → ClusterMap with its policy, as a strong read of the system group. */
  policy: { ...REPLICA, tag: 13 },
  /** Nothing → ClientReport. */
  clients: { ...NODE, tag: 14 },
  /** BackupQuery → BackupReply, from the leader. */
  backup: { ...REPLICA, tag: 15 },
  /** PageRequest[] → PageReply[], for several groups of one node. */
  scans: { ...NODE, tag: 16, limit: 'scans' },
  /** MergedScanRequest → MergedScanReply, for several groups of one node. */
  'merged-scan': { ...NODE, tag: 24, limit: 'scans' },
  /** Query → its report (interfaces/inspection/queries.ts). */
  inspect: { ...NODE, tag: 17, sender: 'node' },
  /** Nothing → PartitionBytes, for the partitions that the node leads. */
  sizes: { ...NODE, tag: 30, limit: 'scans' },
  /** Nothing → UsageReport. */
  usage: { ...NODE, tag: 32 },
  /** Nothing → PartitionReport[]. */
  'partition-usage': { ...NODE, tag: 41, limit: 'scans' },
  /** Nothing → NodeQueueReport. */
  queues: { ...NODE, tag: 42, limit: 'scans' },
  /** Retired. A node of 0.6.0 sends it until it learns that the cluster has version 7. */
  steps: { ...REPLICA, tag: 29, sender: 'node' },
  /** JobRequest → the ids of jobs, from the leader. */
  'await-jobs': { ...REPLICA, tag: 31, isLongPoll: true },
  /** PessimisticLockRequest → PessimisticLockStatus or nothing, from the leader. */
  /** For pessimistic locks. The name is a released label of metrics. */
  'lock-set': { ...REPLICA, tag: 28, isLongPoll: true }
} as const satisfies Record<string, RequestRule>

export type RequestKind = keyof typeof REQUESTS
export type RequestKindWith<Facts> = {
  [Kind in RequestKind]: (typeof REQUESTS)[Kind] extends Facts ? Kind : never
}[RequestKind]

/** The long polls that clients keep open for as long as nothing happens. */
export const waitsIdly = (kind: RequestKind): boolean =>
  kind === 'watch' || kind === 'await-grant' || kind === 'await-jobs'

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
  /** Used only by `get` and the scans. */
  readonly consistency: Consistency
  /** With a strong read: a follower may serve it, so `ok` does not mean that the node leads. */
  readonly allowsFollower?: true | undefined
  /**
   * With a strong `get` or scan: the `Priority.id` of the transaction that reads. It still sees the
   * keys whose expiry waits for its locks.
   */
  readonly holder?: number | undefined
  /** With `session` reads: the index the replica must have applied. */
  readonly minApplied: number
  /**
   * The user on whose behalf a node sends the request, or empty. Ignored in requests from clients.
   */
  readonly principal: string
  /** A trace id that appears in the logs of all nodes; may be empty. */
  readonly trace: string
  /** The highest stamp that the sender knows. */
  readonly stamp?: Stamp | undefined
  readonly body: Uint8Array
}

/**
 * - `ok`: the request was served. REQUESTS lists the response bodies.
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
   * The replica's applied index after it handled the request, or 0 if unknown. In a rejection, it
   * encodes the reason; read it with `rejectionReasonOf`.
   */
  readonly applied: number
  /** With `not_leader`: the leader, if known. Otherwise empty. */
  readonly leader: NodeId
  /** The epoch of the answering node's cluster map. */
  readonly epoch: number
  /**
   * - `overloaded`: how long to wait before a retry.
   * - An `eventual` read: how stale the result may be.
   * - A strong `get` that a busy leader has served: for how long to use its followers too.
   */
  readonly waitMs: number
  /** The highest stamp that the node knows; only while history is on, and with a vote. */
  readonly stamp?: Stamp | undefined
  readonly body: Uint8Array
}

const KINDS_BY_TAG: ReadonlyMap<unknown, RequestKind> = new Map(
  (Object.keys(REQUESTS) as RequestKind[]).map((kind) => [REQUESTS[kind].tag, kind])
)
/** These values are encoded as their index, so never reorder them. */
const CONSISTENCIES: readonly Consistency[] = ['strong', 'session', 'eventual']
/** Follows the indexes of CONSISTENCIES, and means `strong` with `allowsFollower`. */
const STRONG_AT_FOLLOWER = 3
/** Means `strong` with a `holder`, which takes the place of `minApplied`. */
const STRONG_AS_HOLDER = 4
const OUTCOMES: readonly ReplyOutcome[] = ['ok', 'rejected', 'unknown']

const ROUTING_CODES: Readonly<Record<RoutingCode, true>> = {
  not_leader: true,
  wrong_epoch: true,
  session_expired: true,
  stale_request: true,
  replaced: true
}

type AnyCode = Code | RoutingCode | ''

const GROUP_MAX = 0xffff_ffff
const CODE_LENGTH_MAX = 64
const MESSAGE_LENGTH_MAX = 4_096
const TRACE_LENGTH_MAX = 128
export const NODE_ID_LENGTH_MAX = 128

/** A stamp may follow them. */
const REQUEST_FIELDS = 11
/** A reader ignores the fields of a reply that it does not know. */
const REPLY_FIELDS = 9
const REPLY_FIELDS_MAX = 64

/**
 * Head: [1, id, kind, clusterId, group, epoch, timeoutMs, consistency, minApplied, principal,
 * trace, any stamp]. `clusterId` is empty in a client's first `map` request: it learns the id from
 * the answer.
 */
export function encodeRequest(request: Request, stamp = request.stamp): readonly Uint8Array[] {
  return encodeFrame(headOf(request, stamp), request.body.length === 0 ? [] : [request.body])
}

/**
 * Asks the receiver to forward a request to `node` and return the reply. Head: [kind, node, id, …],
 * with the same fields as a request after `node`. The kind says who made the request, because nodes
 * may do more than clients.
 */
export function encodeRelay(
  node: NodeId,
  request: Request,
  isByNode = false,
  stamp = request.stamp
): readonly Uint8Array[] {
  const [, ...fields] = headOf(request, stamp)
  const head = [isByNode ? FRAME.nodeRelay : FRAME.relay, node, ...fields]
  return encodeFrame(head, request.body.length === 0 ? [] : [request.body])
}

export function decodeRelay(
  head: readonly unknown[],
  body: Uint8Array
): { readonly node: NodeId; readonly request: Request } {
  const [, node, ...fields] = asArray(head, REQUEST_FIELDS + 2, REQUEST_FIELDS + 1)
  return {
    node: asText(node, NODE_ID_LENGTH_MAX),
    request: decodeRequest([FRAME.request, ...fields], body)
  }
}

function headOf(request: Request, stamp: Stamp | undefined): readonly unknown[] {
  const head = [
    FRAME.request,
    request.id,
    REQUESTS[request.kind].tag,
    request.clusterId,
    request.group,
    request.epoch,
    request.timeoutMs,
    consistencyTagOf(request),
    request.holder ?? request.minApplied,
    request.principal,
    request.trace
  ]
  if (stamp) head.push(stamp)
  return head
}

/** The kinds of request that may have `allowsFollower`. */
export const FOLLOWER_READS = new Set<RequestKind>([
  'get',
  'get-many',
  'log-read',
  'scan',
  'scans',
  'merged-scan'
])

function consistencyTagOf({ holder, allowsFollower, consistency }: Request): number {
  if (holder !== undefined) return STRONG_AS_HOLDER
  return allowsFollower ? STRONG_AT_FOLLOWER : CONSISTENCIES.indexOf(consistency)
}

/** Throws Malformed. The body is not validated here. */
export function decodeRequest(head: readonly unknown[], body: Uint8Array): Request {
  const fields = asArray(head, REQUEST_FIELDS + 1, REQUEST_FIELDS)
  if (fields[0] !== FRAME.request) throw new Malformed('expected a request frame')
  const clusterId = fields[3]
  const kind = asKind(fields[2])
  const allowsFollower = fields[7] === STRONG_AT_FOLLOWER && FOLLOWER_READS.has(kind)
  const hasHolder = fields[7] === STRONG_AS_HOLDER
  return {
    id: asInteger(fields[1]),
    kind,
    clusterId: clusterId === '' ? '' : asHexId(clusterId),
    group: asInteger(fields[4], 0, GROUP_MAX),
    epoch: asInteger(fields[5]),
    timeoutMs: asInteger(fields[6], 0, TIMEOUT_MS_MAX),
    consistency: allowsFollower || hasHolder ? 'strong' : asChoice(fields[7], CONSISTENCIES),
    allowsFollower: allowsFollower || undefined,
    holder: hasHolder ? asInteger(fields[8]) : undefined,
    minApplied: hasHolder ? 0 : asInteger(fields[8]),
    principal: asText(fields[9], PRINCIPAL_LENGTH_MAX),
    trace: asText(fields[10], TRACE_LENGTH_MAX),
    stamp: asOptionalStamp(fields[11]),
    body
  }
}

/**
 * Head: [2, id, outcome, code, message, applied, leader, epoch, waitMs, any stamp].
 */
export function encodeReply(reply: Reply, stamp = reply.stamp): readonly Uint8Array[] {
  const head = [
    FRAME.reply,
    reply.id,
    OUTCOMES.indexOf(reply.outcome),
    reply.code,
    reply.message.slice(0, MESSAGE_LENGTH_MAX),
    reply.applied,
    reply.leader,
    reply.epoch,
    toFigure(Math.ceil(reply.waitMs))
  ]
  if (stamp) head.push(stamp)
  return encodeFrame(head, reply.body.length === 0 ? [] : [reply.body])
}

/** Throws Malformed. Fields that a newer sender adds are ignored. */
export function decodeReply(head: readonly unknown[], body: Uint8Array): Reply {
  const fields = asArray(head, REPLY_FIELDS_MAX, REPLY_FIELDS)
  if (fields[0] !== FRAME.reply) throw new Malformed('expected a reply frame')
  const outcome = asChoice(fields[2], OUTCOMES)
  const code = asCode(fields[3])
  if ((outcome === 'ok') !== (code === ''))
    throw new Malformed(`a reply with outcome ${outcome} cannot have the code "${code}"`)
  return {
    id: asInteger(fields[1]),
    outcome,
    code,
    message: asText(fields[4], MESSAGE_LENGTH_MAX),
    applied: asInteger(fields[5]),
    leader: asText(fields[6], NODE_ID_LENGTH_MAX),
    epoch: asInteger(fields[7]),
    waitMs: asInteger(fields[8]),
    stamp: asOptionalStamp(fields[9]),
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

function asOptionalStamp(value: unknown): Stamp | undefined {
  return value === undefined ? undefined : asInteger(value)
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

import type { Random } from '../../base/platform/random.ts'
import { decodeBackupReply, encodeBackupQuery } from '../../base/protocol/backup/query.ts'
import { ByteWriter } from '../../base/protocol/bytes.ts'
import { decodePlacementStatus } from '../../base/protocol/cluster-operation.ts'
import type { Operation } from '../../base/protocol/command.ts'
import { encodeKeys } from '../../base/protocol/get-many.ts'
import { type GroupId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { decodeLockView, writeLockEntryId, writeLockName } from '../../base/protocol/lock.ts'
import { decodeLockSetStatus, encodeLockSetRequest } from '../../base/protocol/lock-set.ts'
import { encodeMergedScan } from '../../base/protocol/merged-scan.ts'
import { keyOf } from '../../base/protocol/operations.ts'
import { decodePartitionBytes } from '../../base/protocol/partition-sizes.ts'
import { decodeJobIds, encodeJobRequest } from '../../base/protocol/queue.ts'
import type { Reply, RequestKind } from '../../base/protocol/request.ts'
import { encodeScan } from '../../base/protocol/scan.ts'
import { decodeStepReplies, encodeSteps } from '../../base/protocol/step-batch.ts'
import { writeTransactionId } from '../../base/protocol/transaction.ts'
import { decodePosition, decodeWatchResponse } from '../../base/protocol/watch.ts'
import { type Call, type CallRule, consistencyOf, type GroupRoute, NO_NODES } from './call.ts'
import {
  decodeResult,
  readClaim,
  readGet,
  readGetMany,
  readLock,
  readMergedScan,
  readMutation,
  readScan,
  readTransaction,
  readWaitEnd
} from './reply.ts'
import type { CallKind, CallOperation, RequestOptions } from './types.ts'

/**
 * No call to a leader is hedged sooner. It matches the election timeout, not the link: a hedge that
 * comes too early costs only a small request, and the first one stays valid.
 */
const HEDGE_MS = 1_000
/** On a longer link, this costs a second read, and the earlier reply counts. */
const FOLLOWER_GET_HEDGE_MS = 200
/** For long polls, and for calls that name their node. */
const NEVER = Number.POSITIVE_INFINITY
const EMPTY = new Uint8Array(0)

const ownGroup = ({ group }: { readonly group: GroupId }): GroupId => group
const ownKey = ({ key }: { readonly key: Uint8Array }): Uint8Array => key
const ownBody = ({ body }: { readonly body: Uint8Array }): Uint8Array => body

const COMMAND = {
  request: 'mutate',
  load: 'mutate',
  hedgeMs: HEDGE_MS,
  target: (call: { readonly operation: Operation; readonly group?: GroupId }) =>
    call.group ?? keyOf(call.operation) ?? SYSTEM_GROUP,
  encode: () => undefined
} as const

/** The usual rule of a read. Without further fields, it asks the system group and has no body. */
function read(request: RequestKind, hedgeMs = HEDGE_MS) {
  return { request, load: 'get', hedgeMs, target: () => SYSTEM_GROUP, encode: () => EMPTY } as const
}

export const CALLS: { readonly [Kind in CallKind]: CallRule<Kind> } = {
  get: { ...read('get', FOLLOWER_GET_HEDGE_MS), target: ownKey, encode: ownKey, decode: readGet },
  'get-many': {
    ...read('get-many'),
    target: ({ keys }) => keys[0] ?? SYSTEM_GROUP,
    encode: ({ keys }) => encodeKeys(keys),
    decode: readGetMany
  },
  // Scans use the longer delay even on followers. Under load, a page often takes longer than a get
  // may, and hedging would double the load.
  scan: {
    ...read('scan'),
    load: 'scan',
    target: ownGroup,
    encode: ({ scan }) => encodeScan(scan),
    decode: readScan
  },
  'merged-scan': {
    ...read('merged-scan'),
    load: 'scan',
    target: ({ groups }) => groups[0]?.group ?? SYSTEM_GROUP,
    encode: encodeMergedScan,
    decode: readMergedScan
  },
  mutate: { ...COMMAND, decode: readMutation },
  claim: { ...COMMAND, decode: readClaim },
  transact: { ...COMMAND, target: () => SYSTEM_GROUP, decode: readTransaction },
  forward: {
    ...COMMAND,
    target: ownGroup,
    encode: ({ command }) => command,
    decode: decoded('forward', (body) => ({ result: decodeResult(body) }))
  },
  steps: {
    ...read('steps'),
    target: ownGroup,
    encode: ({ steps }) => encodeSteps(steps),
    decode: decoded('steps', (body) => ({ replies: decodeStepReplies(body) }))
  },
  outcome: {
    ...read('outcome'),
    target: ({ of }) => of.anchor,
    encode: ({ of }) => encoded(writeTransactionId, of, 32),
    decode: decoded('outcome', (body) => ({ result: decodeResult(body) }))
  },
  'mutate-lock': { ...COMMAND, decode: readLock },
  'lock-view': {
    ...read('lock'),
    target: ownKey,
    encode: (lock) => encoded(writeLockName, lock, lock.key.length + 8),
    decode: decoded('lock-view', (body) => ({ view: decodeLockView(body) }))
  },
  'await-grant': {
    ...read('await-grant', NEVER),
    target: ownKey,
    encode: (entry) => encoded(writeLockEntryId, entry, entry.key.length + 16),
    decode: decoded('await-grant', (body) => ({ result: readWaitEnd(body) }))
  },
  'await-jobs': {
    ...read('await-jobs', NEVER),
    target: ({ prefix }) => prefix,
    encode: encodeJobRequest,
    decode: decoded('await-jobs', (body) => ({ ids: decodeJobIds(body) }))
  },
  'lock-set': {
    ...read('lock-set'),
    target: ownGroup,
    encode: ({ request }) => encodeLockSetRequest(request),
    decode: decoded('lock-set', (body) => ({
      status: body.length === 0 ? undefined : decodeLockSetStatus(body)
    }))
  },
  watch: {
    ...read('watch', NEVER),
    target: ownGroup,
    encode: ({ query }) => query,
    decode: ({ body }) => ({ ok: true, kind: 'watch', pages: decodeWatchResponse(body) })
  },
  position: {
    ...read('position'),
    target: ownGroup,
    decode: decoded('position', (body) => ({ position: decodePosition(body) }))
  },
  backup: {
    ...read('backup'),
    load: 'scan',
    target: ownGroup,
    encode: ({ query }) => encodeBackupQuery(query),
    decode: decoded('backup', (body) => ({ reply: decodeBackupReply(body) }))
  },
  prospect: {
    ...read('prospect'),
    decode: decoded('prospect', (body) => ({ placement: decodePlacementStatus(body) }))
  },
  evaluate: { ...read('evaluate'), target: ownGroup, encode: ownBody, decode: raw('evaluate') },
  'evaluate-write': { ...COMMAND, decode: raw('evaluate') },
  'await-keys': {
    ...read('await-keys', NEVER),
    target: ownGroup,
    encode: ownBody,
    decode: raw('evaluate')
  },
  policy: { ...read('policy'), decode: raw('policy') },
  clients: { ...read('clients', NEVER), decode: raw('clients') },
  usage: { ...read('usage', NEVER), decode: raw('usage') },
  sizes: {
    ...read('sizes', NEVER),
    decode: decoded('sizes', (body) => ({ sizes: decodePartitionBytes(body) }))
  },
  view: { ...read('map', NEVER), decode: raw('view') },
  inspect: { ...read('inspect', NEVER), encode: ownBody, decode: raw('inspect') }
}

function encoded<T>(write: (writer: ByteWriter, value: T) => void, value: T, bytes: number) {
  const writer = new ByteWriter(bytes)
  write(writer, value)
  return writer.finish()
}

function decoded<Kind extends CallKind, Fields>(kind: Kind, decode: (body: Uint8Array) => Fields) {
  return ({ body, applied }: Reply, { group }: GroupRoute) =>
    ({ ok: true, kind, group, applied, ...decode(body) }) as const
}

function raw<Kind extends CallKind>(kind: Kind) {
  return ({ body, applied }: Reply, { group }: GroupRoute) =>
    ({ ok: true, kind, body, group, applied }) as const
}

export function newCall(
  operation: CallOperation,
  options: RequestOptions,
  done: Call['done'],
  { now, random }: { readonly now: number; readonly random: Random }
): Call {
  const rule = CALLS[operation.kind] as CallRule<CallKind>
  const needsLeader = !('node' in operation) && consistencyOf(operation) === 'strong'
  return {
    type: 'call',
    at: 0,
    slot: -1,
    operation,
    rule,
    needsLeader,
    done,
    timeoutMs: options.timeoutMs,
    deadline: now + options.timeoutMs,
    trace: options.trace ?? '',
    principal: options.principal ?? '',
    admitted: options.admitted ?? false,
    queues: options.queues ?? false,
    keepsWaiting: options.keepsWaiting,
    waiter: options.waiter,
    isOverdue: false,
    overloadedTimeouts: 0,
    state: 'waiting',
    limiterSlot: undefined,
    route: undefined,
    plan: undefined,
    body: rule.encode(operation),
    ticket: undefined,
    copies: [],
    followerCopy: undefined,
    inDoubt: false,
    attempt: 0,
    rejection: undefined,
    resumeAt: 0,
    hedgeMs: needsLeader ? Math.max(HEDGE_MS, rule.hedgeMs) : rule.hedgeMs,
    hedgeAt: 0,
    randomOffset: needsLeader ? 0 : random.below(0x1_0000),
    rejectedBy: NO_NODES
  }
}

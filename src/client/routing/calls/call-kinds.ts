import type { Random } from '../../../base/platform/random.ts'
import { decodeSources, encodeSourcesQuery } from '../../../base/protocol/backup/query.ts'
import { encodeKeys } from '../../../base/protocol/get-many.ts'
import { decodeHistoryRange } from '../../../base/protocol/history-range.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { decodeLockView, writeLockEntryId, writeLockName } from '../../../base/protocol/lock.ts'
import { encodeMergedScan } from '../../../base/protocol/merged-scan.ts'
import {
  decodePessimisticLockStatus,
  encodePessimisticLockRequest
} from '../../../base/protocol/pessimistic-lock.ts'
import { decodeJobIds, encodeJobRequest } from '../../../base/protocol/queue.ts'
import { encodeScan } from '../../../base/protocol/scan.ts'
import { decodePosition, decodeWatchResponse } from '../../../base/protocol/watch.ts'
import { type Call, type CallRule, consistencyOf, NO_NODES } from './call.ts'
import {
  COMMAND,
  decoded,
  encoded,
  HEDGE_MS,
  NEVER,
  ownBody,
  ownGroup,
  ownKey,
  raw,
  read
} from './call-rules.ts'
import { INTERNAL_CALLS } from './internal-calls.ts'
import { bulkBytesOf } from './lanes.ts'
import {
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

/** On a longer link, this costs a second read, and the earlier reply counts. */
const FOLLOWER_GET_HEDGE_MS = 200

export const CALLS: { readonly [Kind in CallKind]: CallRule<Kind> } = {
  ...INTERNAL_CALLS,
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
  transact: { ...COMMAND, target: () => SYSTEM_GROUP, decode: readTransaction },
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
  'await-map': { ...read('map'), decode: raw('await-map') },
  'lock-set': {
    ...read('lock-set'),
    target: ownGroup,
    encode: ({ request }) => encodePessimisticLockRequest(request),
    decode: decoded('lock-set', (body) => ({
      status: body.length === 0 ? undefined : decodePessimisticLockStatus(body)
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
  'history-range': {
    ...read('history-range'),
    target: ownGroup,
    decode: decoded('history-range', (body) => ({ range: decodeHistoryRange(body) }))
  },
  'restore-sources': {
    ...read('backup'),
    target: ownGroup,
    encode: encodeSourcesQuery,
    decode: decoded('restore-sources', (body) => ({ clusters: decodeSources(body) }))
  },
  evaluate: { ...read('evaluate'), target: ownGroup, encode: ownBody, decode: raw('evaluate') }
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
    options,
    timeoutMs: options.timeoutMs,
    deadline: now + options.timeoutMs,
    extensions: 0,
    restarts: 0,
    trace: options.trace ?? '',
    principal: options.principal ?? '',
    admitted: options.admitted ?? false,
    queues: options.queues ?? false,
    lane: options.lane ?? 'plain',
    bulkBytes: bulkBytesOf(operation, options.lane),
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
    followed: undefined,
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

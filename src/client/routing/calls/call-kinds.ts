import { decodeSources, encodeSourcesQuery } from '../../../base/protocol/backup/query.ts'
import { LOCK_ENTRY_ID, LOCK_NAME, LOCK_VIEW } from '../../../base/protocol/commands/lock.ts'
import { LOG_READ } from '../../../base/protocol/commit/log-read.ts'
import {
  PESSIMISTIC_LOCK_REQUEST,
  PESSIMISTIC_LOCK_STATUS
} from '../../../base/protocol/commit/pessimistic-lock.ts'
import { HISTORY_RANGE } from '../../../base/protocol/history/range.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { JOB_IDS, JOB_REQUEST } from '../../../base/protocol/queue/jobs.ts'
import { encodeMergedScan } from '../../../base/protocol/reads/merged-scan.ts'
import { SCAN_REQUEST } from '../../../base/protocol/reads/scan.ts'
import { decodeWatchResponse, POSITION } from '../../../base/protocol/reads/watch.ts'
import { type CallRule, NEVER } from './call.ts'
import { COMMAND, field, raw, read } from './call-rules.ts'
import { INTERNAL_CALLS } from './internal-calls.ts'
import {
  readCleared,
  readGet,
  readLock,
  readLogReply,
  readMergedScan,
  readMutation,
  readScan,
  readTransaction,
  readWaitEnd,
  readWriteBatch
} from './reply.ts'
import type { CallKind } from './types.ts'

/** On a longer link, this costs a second read, and the earlier reply counts. */
const FOLLOWER_GET_HEDGE_MS = 200

export const CALLS: { readonly [Kind in CallKind]: CallRule<Kind> } = {
  ...INTERNAL_CALLS,
  get: { ...read('get', FOLLOWER_GET_HEDGE_MS), encode: ({ key }) => key, decode: readGet },
  'log-read': {
    ...read('log-read'),
    encode: LOG_READ.encode,
    decode: readLogReply
  },
  // Scans use the longer delay even on followers. Under load, a page often takes longer than a get
  // may, and hedging would double the load.
  scan: {
    ...read('scan'),
    isScan: true,
    encode: ({ scan }) => SCAN_REQUEST.encode(scan),
    decode: readScan
  },
  'merged-scan': {
    ...read('merged-scan'),
    isScan: true,
    target: ({ groups }) => groups[0]?.group ?? SYSTEM_GROUP,
    encode: encodeMergedScan,
    decode: readMergedScan
  },
  mutate: { ...COMMAND, decode: readMutation },
  'write-batch': { ...COMMAND, decode: readWriteBatch },
  clear: { ...COMMAND, decode: field('result', readCleared) },
  transact: { ...COMMAND, target: () => SYSTEM_GROUP, decode: readTransaction },
  'mutate-lock': { ...COMMAND, decode: readLock },
  'lock-view': {
    ...read('lock'),
    encode: LOCK_NAME.encode,
    decode: field('view', LOCK_VIEW.decode)
  },
  'await-grant': {
    ...read('await-grant', NEVER),
    encode: LOCK_ENTRY_ID.encode,
    decode: field('result', readWaitEnd)
  },
  'await-jobs': {
    ...read('await-jobs', NEVER),
    target: ({ prefix }) => prefix,
    encode: JOB_REQUEST.encode,
    decode: field('ids', JOB_IDS.decode)
  },
  'await-map': { ...read('map'), decode: raw },
  'lock-set': {
    ...read('lock-set'),
    encode: ({ request }) => PESSIMISTIC_LOCK_REQUEST.encode(request),
    decode: field('status', (body) =>
      body.length === 0 ? undefined : PESSIMISTIC_LOCK_STATUS.decode(body)
    )
  },
  watch: {
    ...read('watch', NEVER),
    encode: ({ query }) => query,
    decode: ({ reply }) => ({ ok: true, kind: 'watch', pages: decodeWatchResponse(reply.body) })
  },
  position: { ...read('position'), decode: field('position', POSITION.decode) },
  'history-range': { ...read('history-range'), decode: field('range', HISTORY_RANGE.decode) },
  'restore-sources': {
    ...read('backup'),
    encode: encodeSourcesQuery,
    decode: field('clusters', decodeSources)
  },
  evaluate: { ...read('evaluate'), decode: raw }
}

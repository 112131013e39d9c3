import { decodeBackupReply } from '../../base/protocol/backup/query.ts'
import { ByteReader, Malformed } from '../../base/protocol/bytes.ts'
import { decodePlacementStatus } from '../../base/protocol/cluster-operation.ts'
import { failure } from '../../base/protocol/errors.ts'
import {
  decodeLockView,
  type Granted,
  LOCK_RESULT,
  type LockResult,
  type Lost
} from '../../base/protocol/lock.ts'
import { decodeLockSetStatus, type LockSetStatus } from '../../base/protocol/lock-set.ts'
import { decodeRead, isKnownExpired, type ObservedExpiry } from '../../base/protocol/read.ts'
import type { Reply } from '../../base/protocol/request.ts'
import {
  type KeyResult,
  type Result,
  readResult,
  readStoredResult
} from '../../base/protocol/result.ts'
import { decodeScanPage } from '../../base/protocol/scan.ts'
import type { TransactionRef } from '../../base/protocol/transaction.ts'
import { decodePosition, decodeWatchResponse } from '../../base/protocol/watch.ts'
import { type Call, consistencyOf, type GroupRoute, minAppliedOf } from './call.ts'
import { resultsOf } from './transaction-plan.ts'
import type { CallOutcome, ObservedGroup } from './types.ts'

/** Decodes an `ok` reply. Throws Malformed. */
export function decodeOutcome(
  call: Call,
  route: GroupRoute,
  reply: Reply,
  partitions: number
): CallOutcome {
  const { group } = route
  const { applied, body } = reply
  const { operation } = call
  switch (operation.kind) {
    case 'get':
      return readGet(call, route, reply)
    case 'scan':
      return readScan(call, route, reply)
    case 'mutate':
      return operation.operation.type === 'evaluate'
        ? { ok: true, kind: 'evaluate', body, group, applied }
        : readMutation(route, reply, partitions)
    case 'transact':
      return readTransaction(call, route, reply, partitions)
    case 'forward':
    case 'outcome':
      return readForwarded(operation.kind, group, reply)
    case 'lock':
      return readLock(decodeWhole(body, readResult), group, applied)
    case 'lock-view':
      return { ok: true, kind: 'lock-view', view: decodeLockView(body), group, applied }
    case 'lock-set':
      return { ok: true, kind: 'lock-set', status: readLockSet(body), group, applied }
    case 'await-grant':
      return { ok: true, kind: 'await-grant', result: readWaitEnd(body), group, applied }
    case 'evaluate':
    case 'await-keys':
      return { ok: true, kind: 'evaluate', body, group, applied }
    case 'watch':
      return { ok: true, kind: 'watch', pages: decodeWatchResponse(body) }
    case 'backup':
      return { ok: true, kind: 'backup', reply: decodeBackupReply(body), group, applied }
    case 'position':
      return { ok: true, kind: 'position', position: decodePosition(body), group, applied }
    case 'prospect':
      return { ok: true, kind: 'prospect', placement: decodePlacementStatus(body), group, applied }
    default:
      // The callers of the remaining kinds decode the body themselves.
      return { ok: true, kind: operation.kind, body, group, applied }
  }
}

function readForwarded(kind: 'forward' | 'outcome', group: number, reply: Reply): CallOutcome {
  const result = decodeWhole(reply.body, readResult)
  return { ok: true, kind, result, group, applied: reply.applied }
}

function readMutation(
  { group }: GroupRoute,
  { applied, body }: Reply,
  partitions: number
): CallOutcome {
  const result = decodeWhole(body, readStoredResult)
  if (result.type === 'known')
    return { ok: true, kind: 'stored', result, group, applied, partitions }
  return { ok: true, kind: 'mutate', result, group, applied }
}

function readLock(result: Result, group: number, applied: number): CallOutcome {
  if (isLockResult(result)) return { ok: true, kind: 'lock', result, group, applied }
  if (result.type !== 'refused')
    throw new Malformed(`unexpected result of a lock operation: ${result.type}`)
  return { ok: false, failure: failure('invalid_argument', result.reason) }
}

const readLockSet = (body: Uint8Array): LockSetStatus | undefined =>
  body.length === 0 ? undefined : decodeLockSetStatus(body)

function isLockResult(result: Result): result is LockResult {
  return Object.hasOwn(LOCK_RESULT, result.type)
}

function readWaitEnd(body: Uint8Array): Granted | Lost {
  const result = decodeWhole(body, readResult)
  if (result.type === 'granted' || result.type === 'lost') return result
  throw new Malformed(`unexpected result of a lock wait: ${result.type}`)
}

function readGet(call: Call, route: GroupRoute, { applied, body, waitMs }: Reply): CallOutcome {
  const { group } = route
  const stalenessMs = consistencyOf(call.operation) === 'eventual' ? waitMs : 0
  const { record, observedExpiry, absentSince } = decodeRead(body)
  const observed = observedExpiryOf(call, route)
  const isExpired =
    record !== undefined && observed !== undefined && isKnownExpired(record, observed)
  const visible = isExpired ? undefined : record
  const absence = absentSince === undefined ? {} : { absentSince }
  return {
    ok: true,
    kind: 'get',
    record: visible,
    group,
    applied,
    observedExpiry,
    stalenessMs,
    ...absence
  }
}

function readScan(call: Call, route: GroupRoute, { applied, body, waitMs }: Reply): CallOutcome {
  const { group } = route
  const stalenessMs = consistencyOf(call.operation) === 'eventual' ? waitMs : 0
  const page = decodeScanPage(body)
  const observed = observedExpiryOf(call, route)
  const { observedExpiry } = page
  const entries =
    observed === undefined
      ? page.entries
      : page.entries.filter((entry) => !isKnownExpired(entry, observed))
  return {
    ok: true,
    kind: 'scan',
    page: { ...page, entries },
    group,
    applied,
    observedExpiry,
    stalenessMs
  }
}

/**
 * For a `session` read, the expiries already seen. The caller hides those keys if a lagging replica
 * still returns them.
 */
function observedExpiryOf({ operation }: Call, route: GroupRoute): ObservedExpiry | undefined {
  return consistencyOf(operation) === 'session'
    ? minAppliedOf(operation, route).observedExpiry
    : undefined
}

function readTransaction(
  call: Call,
  route: GroupRoute,
  { applied, body }: Reply,
  partitions: number
): CallOutcome {
  const id = transactionOf(call)
  const result: Result = decodeWhole(body, readResult)
  if (id === undefined || call.plan === undefined)
    throw new Malformed('a reply arrived for a transaction that was not sent')
  const anchor = { group: route.group, applied }
  switch (result.type) {
    case 'transacted': {
      const results: readonly KeyResult[] | undefined = resultsOf(call.plan, result.votes)
      if (results === undefined) throw new Malformed('the votes do not match the transaction')
      const decision = { type: 'committed', results } as const
      const groups = result.votes.map((vote): ObservedGroup => {
        const index = vote.group === anchor.group ? Math.max(vote.applied, applied) : vote.applied
        return { group: vote.group, applied: index }
      })
      return { ok: true, kind: 'transact', id, decision, groups }
    }
    case 'aborted':
      return { ok: true, kind: 'transact', id, decision: result, groups: [anchor] }
    case 'known':
    case 'not-run':
      return { ok: true, kind: 'stored', result, ...anchor, partitions }
    case 'refused':
      return { ok: false, failure: failure('invalid_argument', result.reason) }
    default:
      throw new Malformed(`unexpected result of a transaction: ${result.type}`)
  }
}

/** The id of the transaction; undefined if the call is not one or has not been sent. */
export function transactionOf({ operation, ticket, route }: Call): TransactionRef | undefined {
  if (operation.kind !== 'transact' || ticket === undefined || route === undefined) return undefined
  return { session: ticket.session.id, seq: ticket.seq, anchor: route.group }
}

function decodeWhole<T>(body: Uint8Array, read: (reader: ByteReader) => T): T {
  const reader = new ByteReader(body)
  const result = read(reader)
  reader.end()
  return result
}

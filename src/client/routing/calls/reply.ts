import { Malformed } from '../../../base/protocol/bytes.ts'
import {
  type Granted,
  LOCK_RESULTS,
  type LockResult,
  type Lost
} from '../../../base/protocol/commands/lock.ts'
import {
  type ClearResult,
  type KeyResult,
  RESULT,
  type Result,
  STORED_RESULT
} from '../../../base/protocol/commands/result.ts'
import { LOG_REPLY } from '../../../base/protocol/commit/log-read.ts'
import type { TransactionRef } from '../../../base/protocol/commit/transaction.ts'
import { failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { EncodedRead } from '../../../base/protocol/reads/get-many.ts'
import { decodeMergedReply } from '../../../base/protocol/reads/merged-scan.ts'
import {
  decodeRead,
  isKnownExpired,
  type ObservedExpiry
} from '../../../base/protocol/reads/read.ts'
import { SCAN_PAGE, type ScanEntry } from '../../../base/protocol/reads/scan.ts'
import { type Answer, type Call, consistencyOf, type GroupRoute, minAppliedOf } from './call.ts'
import { causeOf, groupOf, resultsOf } from './transaction-plan.ts'
import type { CallOutcome, ObservedGroup, ScannedGroup } from './types.ts'

export const decodeResult = (body: Uint8Array): Result => RESULT.decode(body)

export function readMutation({ reply, route }: Answer): CallOutcome<'mutate'> {
  const result = STORED_RESULT.decode(reply.body)
  if (result.type === 'known' || result.type === 'anchored')
    throw new Malformed('a write got the result of a transaction')
  return { ok: true, kind: 'mutate', result, group: route.group, applied: reply.applied }
}

export function readWriteBatch({ reply, route, call }: Answer<'write-batch'>) {
  const { writes } = call.operation.operation
  const { applied, body } = reply
  const batched = decodeResult(body)
  if (batched.type !== 'batched' || batched.results.length !== writes.length)
    throw new Malformed('the results do not match the batch')
  const outcomes = writes.map((write, i) => {
    const own = batched.results[i]
    return write && own && ({ ok: true, kind: 'mutate', group: write.group, ...own } as const)
  })
  return { ok: true, kind: 'write-batch', group: route.group, applied, outcomes } as const
}

export function readCleared(body: Uint8Array): ClearResult {
  const result = decodeResult(body)
  if (result.type === 'cleared') return result
  throw new Malformed(`unexpected result of a clear: ${result.type}`)
}

export function readClaim({ reply, route, partitions }: Answer): CallOutcome<'claim'> {
  const result = STORED_RESULT.decode(reply.body)
  const served = { ok: true, kind: 'mutate', group: route.group, applied: reply.applied } as const
  if (result.type === 'known') return { ...served, kind: 'stored', result, partitions }
  if (result.type !== 'anchored') return { ...served, result }
  return { ...served, result: { type: 'done' }, anchor: result.anchor }
}

export function readLock({ reply: { applied, body }, route }: Answer): CallOutcome<'mutate-lock'> {
  const result = decodeResult(body)
  if (result.type === 'refused') return refused(result.reason)
  if (!isLockResult(result))
    throw new Malformed(`unexpected result of a lock operation: ${result.type}`)
  return { ok: true, kind: 'mutate-lock', result, group: route.group, applied }
}

const refused = (why: string) => ({ ok: false, failure: failure('invalid_argument', why) }) as const

function isLockResult(result: Result): result is LockResult {
  return Object.hasOwn(LOCK_RESULTS, result.type)
}

export function readWaitEnd(body: Uint8Array): Granted | Lost {
  const result = decodeResult(body)
  if (result.type === 'granted' || result.type === 'lost') return result
  throw new Malformed(`unexpected result of a lock wait: ${result.type}`)
}

export function readGet({ reply, route, call }: Answer): CallOutcome<'get'> {
  const { applied, body, waitMs } = reply
  const { group } = route
  const stalenessMs = consistencyOf(call.operation) === 'eventual' ? waitMs : 0
  const { record, observedExpiry, absentSince } = decodeRead(body)
  const observed = observedExpiryOf(call, route)
  const isExpired =
    record !== undefined && observed !== undefined && isKnownExpired(record, observed)
  return {
    ok: true,
    kind: 'get',
    record: isExpired ? undefined : record,
    hiddenForMs: isExpired ? record.expiresInMs : undefined,
    group,
    applied,
    observedExpiry,
    stalenessMs,
    absentSince
  }
}

const decodeKeyRead = ({ group, applied, read }: EncodedRead) => ({
  group,
  applied,
  record: decodeRead(read).record
})

export function readLogReply({ reply, route }: Answer): CallOutcome<'log-read'> {
  const read = LOG_REPLY.decode(reply.body)
  const reads = read.reads.map((one) => one && decodeKeyRead(one))
  return { ok: true, kind: 'log-read', group: route.group, applied: reply.applied, ...read, reads }
}

export function readScan({ reply, route, call }: Answer): CallOutcome<'scan'> {
  const { applied, waitMs, body } = reply
  const whole = SCAN_PAGE.decode(body)
  const seen = observedExpiryOf(call, route)
  const entries = seen && whole.entries.filter((entry) => !isKnownExpired(entry, seen))
  const page = entries ? { ...whole, entries } : whole
  const stalenessMs = consistencyOf(call.operation) === 'eventual' ? waitMs : 0
  const { observedExpiry } = page
  return { ok: true, kind: 'scan', page, group: route.group, applied, observedExpiry, stalenessMs }
}

export function readMergedScan({ reply, call: { operation }, partitions }: Answer<'merged-scan'>) {
  const { served, entries, next } = decodeMergedReply(operation, reply.body)
  const groups: ScannedGroup[] = []
  const unserved: GroupId[] = []
  const seenExpiries = new Map<GroupId, ObservedExpiry>()
  let stalenessMs = 0
  for (const [i, { group, observedExpiry: seen }] of operation.groups.entries()) {
    const one = served[i]
    if (one === undefined) unserved.push(group)
    else groups.push({ group, applied: one.applied, observedExpiry: one.observedExpiry })
    if (seen !== undefined) seenExpiries.set(group, seen)
    if (operation.consistency === 'eventual') stalenessMs = Math.max(stalenessMs, one?.waitMs ?? 0)
  }
  const isShown = (entry: ScanEntry): boolean => {
    const seen = seenExpiries.get(groupOf(entry.key, partitions))
    return seen === undefined || !isKnownExpired(entry, seen)
  }
  const page = { entries: seenExpiries.size === 0 ? entries : entries.filter(isShown), next }
  return { ok: true, kind: 'merged-scan', page, groups, unserved, stalenessMs, partitions } as const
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

export function readTransaction(answer: Answer): CallOutcome<'transact'> {
  const { reply, route, call, partitions } = answer
  const { applied, body } = reply
  const id = transactionOf(call)
  const result = decodeResult(body)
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
    case 'aborted': {
      const decision = { type: 'aborted', why: causeOf(call.plan, result.why) } as const
      return { ok: true, kind: 'transact', id, decision, groups: [anchor] }
    }
    case 'known':
    case 'not-run':
      return { ok: true, kind: 'stored', result, ...anchor, partitions }
    case 'refused':
      return refused(result.reason)
    default:
      throw new Malformed(`unexpected result of a transaction: ${result.type}`)
  }
}

/** The id of the transaction; undefined if the call is not one or has not been sent. */
export function transactionOf({ operation, ticket, route }: Call): TransactionRef | undefined {
  if (operation.kind !== 'transact' || ticket === undefined || route === undefined) return undefined
  return { session: ticket.session.id, seq: ticket.seq, anchor: route.group }
}

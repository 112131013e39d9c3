import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, inParallel } from '../../../base/platform/coroutine.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import { logsOfGroups } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Verdict } from '../../../base/protocol/commit/log-read.ts'
import { absenceCheck, rangeCheckSize } from '../../../base/protocol/commit/range-check.ts'
import {
  isDigestRange,
  isStampedRange,
  type WorkCheck
} from '../../../base/protocol/commit/transaction.ts'
import type { OrFailure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { groupsIn, hasPartition } from '../../../base/protocol/keys/partition-set.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import { inRequests, type Origin } from './log-reads.ts'
import { mapWithLogReads, readAll } from './read-keys.ts'
import type { TransactionRetries } from './transaction-retries.ts'
import type { ReadKey, ReadSet } from './transaction-steps.ts'

const REQUESTS_IN_FLIGHT_MAX = 64

/** A check, and the state of the log that the read behind it has shown, if that is known. */
export type ReadCheck = WorkCheck & { readonly origin?: Origin | undefined }

type Judged = Coroutine<OrFailure<{ readonly verdict: Verdict }>>

export interface Reads {
  readonly keys: ReadSet
  readonly scanned: readonly ReadCheck[]
}

/**
 * Whether the reads show one moment. They do if none has changed by the time that its log is asked,
 * because all were then current when the last was made. So within one log, the last need no check.
 */
export function* checkSnapshot(loop: TransactionRetries, { keys, scanned }: Reads): Judged {
  if (keys.size <= 1 && scanned.length === 0) return { ok: true, verdict: 'current' }
  const latest = latestOf([...keys.values(), ...scanned])
  if (latest === undefined) return yield* checkReads(loop, { keys, scanned })
  const isEarlier = ({ origin }: ReadKey | ReadCheck) => origin?.stamp !== latest
  const earlierKeys = new Map(keys.entries().filter(([, read]) => isEarlier(read)))
  return yield* checkReads(loop, { keys: earlierKeys, scanned: scanned.filter(isEarlier) })
}

/** The highest stamp, if all reads show exact states of one log. Others may show a later moment. */
function latestOf(reads: readonly (ReadKey | ReadCheck)[]): number | undefined {
  const first = reads[0]?.origin
  let latest = 0
  for (const { origin } of reads) {
    if (first === undefined || !origin?.isExact) return undefined
    if (origin !== first && !equalBytes(origin.partitions, first.partitions)) return undefined
    latest = Math.max(latest, origin.stamp)
  }
  return latest
}

/** Whether nothing has changed since it was read. It asks each log once, and stores nothing. */
export function* checkReads(loop: TransactionRetries, { keys, scanned }: Reads): Judged {
  const map = mapWithLogReads(loop.context)
  if (scanned.some(isDigestRange)) return { ok: true, verdict: 'unknown' }
  if (map === undefined) return yield* readAgain(loop, keys)
  return yield* askLeaders(loop, map, [...keys.values().flatMap(checksOfKey), ...scanned])
}

/** The checks must be revisions and stamped ranges. */
export function* askLeaders(
  loop: TransactionRetries,
  map: ClusterMap,
  checks: readonly WorkCheck[]
): Judged {
  const logs = logsOfGroups(map)
  const byLog = Map.groupBy(checks, (check) => logs[groupOfCheck(check, map)])
  const requests = [...byLog.values()].flatMap((own) => inRequests(own, sizeOf))
  const ask = (own: readonly WorkCheck[]) =>
    loop.logs.send(groupOfCheck(own[0] as WorkCheck, map), { checks: own })
  if (requests.length > 0) probe('operations: a transaction checks its reads')
  const objection = yield* inParallel(requests, REQUESTS_IN_FLIGHT_MAX, ask, (outcome) =>
    outcome.ok && outcome.verdict === 'current' ? undefined : outcome
  )
  return objection ?? { ok: true, verdict: 'current' }
}

function checksOfKey({ key, record, group, origin }: ReadKey): readonly WorkCheck[] {
  const check = { type: 'revision', key, revision: record?.revision ?? 0 } as const
  if (record !== undefined) return [check]
  const stamp = origin && hasPartition(origin.partitions, group) ? origin.stamp : 0
  return [check, absenceCheck(key, group, stamp)]
}

function groupOfCheck(check: WorkCheck, { settings }: ClusterMap): GroupId {
  if (check.type !== 'range') return groupOf(check.key, settings.partitions)
  return isStampedRange(check) ? (groupsIn(check.partitions)[0] as GroupId) : check.group
}

const sizeOf = (check: WorkCheck): number =>
  check.type === 'range' ? rangeCheckSize(check) : check.key.length

/** The leaders of version 7 check no reads, and a commit fails at a barrier or on a full disk. */
function* readAgain(loop: TransactionRetries, first: ReadSet): Judged {
  const keys = Array.from(first.values(), ({ key }) => key)
  const second = yield* readAll(loop, { keys, consistency: 'strong' })
  if (!second.ok) return second
  if (!hasSameRevisions(first, second.reads)) return { ok: true, verdict: 'moved' }
  return { ok: true, verdict: isUnchanged(first, second.reads) ? 'current' : 'unknown' }
}

/**
 * Whether no key changed between two rounds of reads. Revisions never repeat, so comparing them
 * suffices for existing keys. A missing key must have been absent since the first round.
 */
function isUnchanged(first: ReadSet, second: ReadSet): boolean {
  for (const [name, { record, applied }] of first) {
    const { absentSince = Number.POSITIVE_INFINITY } = second.get(name) ?? {}
    if (record === undefined && absentSince > applied) return false
  }
  return hasSameRevisions(first, second)
}

/**
 * Whether each key has the same revision in both read sets. Unlike `isUnchanged`, does not detect a
 * key that was created and deleted between the reads.
 */
export function hasSameRevisions(first: ReadSet, second: ReadSet): boolean {
  return [...first].every(([name, { record }]) => {
    const now = second.get(name)
    return now !== undefined && now.record?.revision === record?.revision
  })
}

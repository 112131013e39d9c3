import { type Coroutine, sleep } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type Failure, failure, type OrFailure } from '../../../base/protocol/errors.ts'
import {
  type Corrected,
  clusterTimeOf,
  dateOfMoment,
  dateOfStamp
} from '../../../base/protocol/history/dates.ts'
import { momentAt, timeOfMoment } from '../../../base/protocol/history/moment.ts'
import type { HistoryRange } from '../../../base/protocol/history/range.ts'
import { STAMP_LEAD_MS_MAX, type Stamp } from '../../../base/protocol/history/stamp.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { CallContext } from '../call-context.ts'
import { ambiguityOf } from './ambiguous-dates.ts'
import { allGroups, callAll } from './call-all.ts'
import { type At, parseMomentCursor } from './moment-cursor.ts'

type RangeContext = Pick<CallContext, 'call' | 'timers'>

interface RangeQuery {
  readonly map: ClusterMap
  /** The timeout of each request. */
  readonly timeoutMs: number
  /** Defaults to all partitions. */
  readonly groups?: readonly GroupId[]
  /** The moment that the caller wants to read. Defaults to the present. */
  readonly at?: At | undefined
}

type RangeOutcome = OrFailure<{ readonly range: HistoryRange }>
export type MomentOutcome = OrFailure<{ readonly range: HistoryRange; readonly stamp: Stamp }>

export const STAMPS_AHEAD = 'ambiguous, because clocks were set back, so use a cursor'

const RETRY_MS = 100
const RETRIES_MAX = 20
/** A time that is at most this far ahead may be the present by the caller's clock. */
const CLOCK_LEAD_MS_MAX = 1_000

/**
 * Reads which moments the partitions have in common. It waits briefly for a history that was just
 * turned on, and for a time that is about to pass.
 */
export function* fetchRange(
  context: RangeContext,
  { map, timeoutMs, at, groups = allGroups(map.settings.partitions) }: RangeQuery
): Coroutine<RangeOutcome> {
  const calls = groups.map((group) => ({ kind: 'history-range', group }) as const)
  for (let retries = 0; ; retries++) {
    const all = yield* callAll<'history-range'>(context, calls, timeoutMs)
    if (!all.ok) return all
    const range = commonRange(all.results.map((result) => result.range))
    if (retries === RETRIES_MAX || !isEarly(range, at)) return { ok: true, range }
    yield* sleep(context.timers, RETRY_MS)
  }
}

/** Finds the stamp of `query.at`, and fails unless the history has that moment. */
export function* findMoment(context: RangeContext, query: RangeQuery): Coroutine<MomentOutcome> {
  let outcome = yield* fetchRange(context, query)
  if (outcome.ok && !outcome.range.isEnabled) {
    // Only the system group is sure to know of a history that was just turned on.
    const groups = [SYSTEM_GROUP, ...(query.groups ?? allGroups(query.map.settings.partitions))]
    outcome = yield* fetchRange(context, { ...query, groups })
  }
  if (!outcome.ok) return outcome
  const stamp = stampIn(outcome.range, query)
  return typeof stamp === 'number' ? { ...outcome, stamp } : { ok: false, failure: stamp }
}

function commonRange(ranges: readonly HistoryRange[]): HistoryRange {
  const highest = (field: 'oldest' | 'now' | 'time'): number =>
    Math.max(0, ...ranges.map((range) => range[field]))
  let corrected: Corrected = {}
  for (const range of ranges) if (correctedAt(range) > correctedAt(corrected)) corrected = range
  return {
    oldest: highest('oldest'),
    now: highest('now'),
    time: highest('time'),
    isEnabled: ranges.some(({ isEnabled }) => isEnabled),
    clockCorrections: corrected.clockCorrections,
    unrecordedOffsetMs: ranges.find((it) => it.unrecordedOffsetMs !== undefined)?.unrecordedOffsetMs
  }
}

const correctedAt = ({ clockCorrections }: Corrected): number => clockCorrections?.at(-1)?.at ?? 0

function isEarly(range: HistoryRange, at: At | undefined): boolean {
  const { isEnabled, oldest, now } = range
  const leadMs = at instanceof Date ? at.getTime() - dateOfMoment(range, now) : 0
  return isEnabled && (oldest === Infinity || (leadMs > 0 && leadMs <= CLOCK_LEAD_MS_MAX))
}

function stampIn(range: HistoryRange, { map, at }: RangeQuery): Stamp | Failure {
  const { oldest, now, isEnabled } = range
  if (!isEnabled)
    return refusal('history is off; "keymesh cluster set history 24h" keeps future changes')
  if (oldest === Infinity)
    return failure('compacted', 'a partition has no history now; see "keymesh status"')
  if (at === undefined) return now
  const cursor = at instanceof Date ? undefined : parseMomentCursor(at)
  const stamp = at instanceof Date ? momentAt(clusterTimeOf(range, at.getTime())) : cursor?.stamp
  if (stamp === undefined || (cursor && !map.clusterId.startsWith(cursor.cluster)))
    return refusal('the cursor belongs to another cluster')
  const date = cursor ? dateOfMoment(range, stamp) : Number(at)
  const explain = (problem: string): string =>
    `${isoTime(date)} is ${problem}; ${describeRange(range)}`
  const reason = at instanceof Date && ambiguityOf(at.getTime(), range)
  if (reason)
    return refusal(explain(`ambiguous, because ${reason}; use a cursor, or a duration such as 10m`))
  if (stamp < oldest) return failure('compacted', explain('too old'))
  // A cursor may come from a partition whose clock is ahead of those that were asked.
  if (timeOfMoment(stamp) > timeOfMoment(now) + (cursor ? STAMP_LEAD_MS_MAX : 0))
    return refusal(explain('in the future'))
  return !cursor && areStampsAhead(range) ? refusal(explain(STAMPS_AHEAD)) : stamp
}

/** Changes then appear later than they were made, so only a cursor names a moment. */
export const areStampsAhead = ({ now, time }: HistoryRange): boolean =>
  timeOfMoment(now) > time + STAMP_LEAD_MS_MAX

/** The range must have an oldest moment. */
export const describeRange = (range: HistoryRange): string =>
  `the history reaches from ${isoTime(dateOfStamp(range, range.oldest) + 1)} ` +
  `to ${isoTime(dateOfMoment(range, range.now))}`

const refusal = (message: string): Failure => failure('invalid_argument', message)
const isoTime = (time: number): string => new Date(time).toISOString()

import type { Cancel } from '../../../base/platform/clock.ts'
import type { ClusterMap } from '../../../base/protocol/cluster-map.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { HistoryRange } from '../../../base/protocol/history-range.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { momentAt, timeOfMoment } from '../../../base/protocol/moment.ts'
import { STAMP_LEAD_MS_MAX, type Stamp, timeOfStamp } from '../../../base/protocol/stamp.ts'
import type { CallOutcome } from '../../routing/types.ts'
import type { CallContext } from '../call-context.ts'
import { allGroups, callAll, cancellable } from './call-all.ts'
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

type Outcome<T> = ({ readonly ok: true } & T) | { readonly ok: false; readonly failure: Failure }
export type RangeOutcome = Outcome<{ readonly range: HistoryRange }>
export type MomentOutcome = Outcome<{ readonly range: HistoryRange; readonly stamp: Stamp }>

const RETRY_MS = 100
const RETRIES_MAX = 20
/** A time that is at most this far ahead may be the present by the caller's clock. */
const CLOCK_LEAD_MS_MAX = 1_000

/**
 * Reads which moments the partitions have in common. It waits briefly for a history that was just
 * turned on, and for a time that is about to pass. `done` is called once, also after cancellation.
 */
export function readHistoryRange(
  context: RangeContext,
  { map, timeoutMs, at, groups = allGroups(map.settings.partitions) }: RangeQuery,
  done: (outcome: RangeOutcome) => void
): Cancel {
  const calls = groups.map((group) => ({ kind: 'history-range', group }) as const)
  const { cancel, end, add } = cancellable(done)
  let retries = 0
  const read = (): void => add(callAll<'history-range'>(context, calls, timeoutMs, onOutcomes))
  const onOutcomes = (outcomes: readonly CallOutcome<'history-range'>[]): void => {
    const outcome = commonRange(outcomes)
    if (!outcome.ok || retries++ === RETRIES_MAX || !isEarly(outcome.range, at)) end(outcome)
    else add(context.timers.after(RETRY_MS, read))
  }
  read()
  return cancel
}

/** Finds the stamp of `query.at`, and fails unless the history has that moment. */
export function resolveMoment(
  context: RangeContext,
  query: RangeQuery,
  done: (outcome: MomentOutcome) => void
): Cancel {
  const { cancel, end, add } = cancellable(done)
  const resolve = (outcome: RangeOutcome): void => {
    if (!outcome.ok) return end(outcome)
    const stamp = stampIn(outcome.range, query)
    end(typeof stamp === 'number' ? { ...outcome, stamp } : { ok: false, failure: stamp })
  }
  const onRange = (outcome: RangeOutcome): void => {
    if (!outcome.ok || outcome.range.isEnabled) return resolve(outcome)
    // Only the system group is sure to know of a history that was just turned on.
    const groups = [SYSTEM_GROUP, ...(query.groups ?? allGroups(query.map.settings.partitions))]
    add(readHistoryRange(context, { ...query, groups }, resolve))
  }
  add(readHistoryRange(context, query, onRange))
  return cancel
}

function commonRange(outcomes: readonly CallOutcome<'history-range'>[]): RangeOutcome {
  const range = { oldest: 0, now: 0, time: 0, isEnabled: false }
  for (const outcome of outcomes) {
    if (!outcome.ok) return outcome
    for (const field of ['oldest', 'now', 'time'] as const)
      range[field] = Math.max(range[field], outcome.range[field])
    range.isEnabled ||= outcome.range.isEnabled
  }
  return { ok: true, range }
}

function isEarly({ isEnabled, oldest, now }: HistoryRange, at: At | undefined): boolean {
  const leadMs = at instanceof Date ? at.getTime() - timeOfMoment(now) : 0
  return isEnabled && (oldest === Infinity || (leadMs > 0 && leadMs <= CLOCK_LEAD_MS_MAX))
}

function stampIn(range: HistoryRange, { map, at }: RangeQuery): Stamp | Failure {
  const { oldest, now, time, isEnabled } = range
  if (!isEnabled)
    return refusal('history is off; "keymesh cluster set history 24h" keeps future changes')
  if (oldest === Infinity)
    return failure('compacted', 'a partition has no history now; see "keymesh status"')
  if (at === undefined) return now
  const cursor = at instanceof Date ? undefined : parseMomentCursor(at)
  const stamp = at instanceof Date ? momentAt(at.getTime()) : cursor?.stamp
  if (stamp === undefined || (cursor && !map.clusterId.startsWith(cursor.cluster)))
    return refusal('the cursor belongs to another cluster')
  const explain = (problem: string): string =>
    `${isoTime(cursor ? timeOfMoment(stamp) : Number(at))} is ${problem}; ${describeRange(range)}`
  if (stamp < oldest) return failure('compacted', explain('too old'))
  // A cursor may come from a partition whose clock is ahead of those that were asked.
  if (timeOfMoment(stamp) > timeOfMoment(now) + (cursor ? STAMP_LEAD_MS_MAX : 0))
    return refusal(explain('in the future'))
  if (!cursor && timeOfMoment(now) > time + STAMP_LEAD_MS_MAX)
    return refusal(explain('ambiguous, because clocks were set back, so use a cursor'))
  return stamp
}

/** The range must have an oldest moment. */
export const describeRange = ({ oldest, now }: HistoryRange): string =>
  `the history reaches from ${isoTime(timeOfStamp(oldest) + 1)} to ${isoTime(timeOfMoment(now))}`

const refusal = (message: string): Failure => failure('invalid_argument', message)
const isoTime = (time: number): string => new Date(time).toISOString()

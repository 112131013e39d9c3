import { formatRoundedDuration } from '../../../base/platform/units.ts'
import {
  CLOCK_CORRECTIONS_MAX,
  clockOffsetOf,
  clusterTimeOf,
  dateOf,
  describeOffset,
  isSameOffset
} from '../../../base/protocol/history/dates.ts'
import type { HistoryRange } from '../../../base/protocol/history/range.ts'
import { timeOfStamp } from '../../../base/protocol/history/stamp.ts'

/** Returns why wall clocks that were set may have given `date` another meaning, or undefined. */
export function ambiguityOf(date: number, range: HistoryRange): string | undefined {
  const { unrecordedOffsetMs } = range
  if (unrecordedOffsetMs === undefined) return correctionAround(date, range)
  const offset = describeOffset(unrecordedOffsetMs)
  return `cluster time is ${offset}, which the cluster has yet to record`
}

/**
 * Nobody knows whether the user read `date` from a clock that was right, or from one that was
 * corrected later. So it is ambiguous if, by either clock, it names a moment of the history at
 * which the clocks had another offset than they have now.
 */
function correctionAround(date: number, range: HistoryRange): string | undefined {
  const { clockCorrections: corrections = [] } = range
  const time = clusterTimeOf(range, date)
  for (const [i, { at: end, offsetMs: next }] of [...corrections.entries()].reverse()) {
    const { at: start, offsetMs } = corrections[i - 1] ?? { at: 0, offsetMs: 0 }
    const first = Math.max(start, timeOfStamp(range.oldest))
    const isInPeriod = (one: number): boolean => first <= one && one < end
    const when = new Date(dateOf(range, end)).toISOString()
    // Still earlier corrections may have been dropped, so the offset before this one is unknown.
    if (i === 0 && corrections.length === CLOCK_CORRECTIONS_MAX)
      return isInPeriod(time) ? `the clocks were set at ${when}, and often since` : undefined
    if (isSameOffset(offsetMs, clockOffsetOf(range))) continue
    if (isInPeriod(time) || isInPeriod(date - offsetMs))
      return `the clocks were set ${describeStep(next - offsetMs)} at ${when}`
  }
  return undefined
}

const describeStep = (ms: number): string =>
  `${ms < 0 ? 'back' : 'forward'} by ${formatRoundedDuration(Math.abs(ms))}`

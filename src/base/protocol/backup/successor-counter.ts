import { invalid } from '../errors.ts'
import { NUMBERS_PER_CLUSTER } from '../limits.ts'
import { RESTORED_COUNTER_MAX } from './operation.ts'

/*
 * A restored, promoted or recovered cluster must exceed the revisions and fencing tokens of all its
 * predecessors, including those that its data knows nothing of. Only the clocks of the nodes order
 * them. So each starts at a number that grows with the date, faster than any partition can count.
 * It must not jump ahead of that number, or a later cluster from an older backup would start below
 * it.
 */

/** An upper bound on how much a partition's counter can grow in one millisecond. */
const NUMBERS_PER_MS = 1_024
/** The start of the year 2026. */
const CLOCK_ORIGIN_MS = 1_767_225_600_000
const MARGIN = 1_000 * NUMBERS_PER_MS
/**
 * Version 0.4.0 or a wrong clock may have left a counter ahead of the date. The margin then grows
 * by this share of the lead, for the numbers that went to locks and so appear in no archive.
 */
const LEAD_SHARE = 1 / 1_024
/** Locks use up fewer numbers in this time than a successor skips. */
export const COUNTER_MS = 10_000

const counterAt = (date: number): number => Math.max(0, date - CLOCK_ORIGIN_MS) * NUMBERS_PER_MS

/** If so, a successor exceeds the counter only if it knows a recent value of it. */
export const isAheadOfDate = (counter: number, date: number): boolean =>
  counter > Math.max(counterAt(date), NUMBERS_PER_CLUSTER)

/**
 * `known` is a counter of the predecessor, and its date in Unix ms. The caller skips `reserved`
 * numbers at once, which are taken from below the date if they fit there. Throws KeyMeshError.
 */
export function successorCounter(
  known: { readonly counter: number; readonly time: number },
  now: number,
  reserved = 0
): number {
  const byDate = counterAt(Math.max(now, known.time))
  const base = Math.max(known.counter, 2 * NUMBERS_PER_CLUSTER)
  const elapsed = (now - known.time) * NUMBERS_PER_MS
  // A clock that is behind hides how much time has passed.
  const growth = elapsed >= 0 ? elapsed : Math.min(-elapsed, NUMBERS_PER_CLUSTER)
  const margin = MARGIN + Math.max(0, base - byDate) * LEAD_SHARE
  const counter = Math.floor(Math.max(byDate - reserved, base + growth + margin))
  if (counter <= RESTORED_COUNTER_MAX) return counter
  throw invalid(
    `revisions would start at ${counter}; the maximum is ${RESTORED_COUNTER_MAX}. Check the ` +
      'clocks of the nodes'
  )
}

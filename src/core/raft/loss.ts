import { LOG_NUMBER_MAX } from '../../base/protocol/limits.ts'
import type { Index, Loss, Term } from './types.ts'

/*
 * A replica whose stored log was damaged may have made promises that it no longer remembers. It
 * keeps them by three rules (compare Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
 * Storage", FAST 2018):
 *
 * 1. It grants a vote, also its own, only to a log that is as up to date as the one it has lost.
 * 2. It begins a new term. A leader that has its acknowledgements would not send the entries again.
 * 3. If it may have lost a term or a vote, it first asks every other member for its term, and does
 *    nothing else meanwhile; see term-recovery.ts.
 */

/** The `lastIndex` of a loss whose extent is unknown. */
export const UNKNOWN_INDEX: Index = LOG_NUMBER_MAX

/** Any record of the replica may be lost. */
export const UNKNOWN_LOSS: Loss = { isTermLost: true, lastIndex: UNKNOWN_INDEX, lastTerm: 0 }

/** Whether a log that ends at this entry is as up to date as the lost one (paper 5.4.1). */
export function covers(loss: Loss | undefined, lastIndex: Index, lastTerm: Term): boolean {
  if (loss === undefined) return true
  if (loss.isTermLost) return false
  return lastTerm > loss.lastTerm || (lastTerm === loss.lastTerm && lastIndex >= loss.lastIndex)
}

/**
 * What is left of `loss` for a replica with this log. Nothing up to the commit index is needed,
 * because the lost entries there either were the committed ones or can never be committed.
 */
export function lossBeyond(
  loss: Loss | undefined,
  { lastIndex, lastTerm, commit }: { lastIndex: Index; lastTerm: Term; commit: Index }
): Loss | undefined {
  if (loss === undefined || (loss.isTermLost && loss.lastIndex === UNKNOWN_INDEX)) return loss
  const isCovered = covers({ ...loss, isTermLost: false }, lastIndex, lastTerm)
  if (!isCovered && commit < loss.lastIndex) return loss
  return loss.isTermLost ? { isTermLost: true, lastIndex: 0, lastTerm: 0 } : undefined
}

/** A loss that only those logs cover which cover both. */
export function combineLosses(a: Loss | undefined, b: Loss | undefined): Loss | undefined {
  if (a === undefined || b === undefined) return a ?? b
  const isTermLost = a.isTermLost || b.isTermLost
  if (a.lastIndex === UNKNOWN_INDEX || b.lastIndex === UNKNOWN_INDEX)
    return { isTermLost, lastIndex: UNKNOWN_INDEX, lastTerm: Math.max(a.lastTerm, b.lastTerm) }
  const later = covers({ ...a, isTermLost: false }, b.lastIndex, b.lastTerm) ? b : a
  return { ...later, isTermLost }
}

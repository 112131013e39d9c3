/**
 * The place of a change in the order of all changes of a cluster: cluster time in microseconds,
 * kept as a hybrid logical clock (docs/contributing/internals.md). It is 0 before cluster version
 * 4.
 */
export type Stamp = number

/** Passes stamps on from replies to later requests. */
export interface StampCarrier {
  /** The stamp for the next message, or 0 for none. */
  readonly outgoing: Stamp
  observe(stamp: Stamp): void
}

/** A client's stamp counts only up to this far above cluster time. */
export const STAMP_LEAD_MS_MAX = 5_000

const STAMPS_PER_MS = 1_000
/** In the year 2248. A clock that shows a later time must leave stamps for further entries. */
const TIME_MAX = 2 ** 43

/** The first stamp of a time in Unix ms. */
export const stampAt = (time: number): Stamp => Math.min(time, TIME_MAX) * STAMPS_PER_MS

export const stampAfter = (stamp: Stamp): Stamp => Math.min(stamp + 1, Number.MAX_SAFE_INTEGER)

/** In whole Unix ms. */
export const timeOfStamp = (stamp: Stamp): number => Math.floor(stamp / STAMPS_PER_MS)

import { type Stamp, stampAt, timeOfStamp } from './stamp.ts'

// A moment consists of all changes up to a stamp.

/** The moment at which a Unix ms begins. It has none of the changes made during that ms. */
export const momentAt = (time: number): Stamp => stampAt(time) - 1

/** The inverse of `momentAt`, rounded down. */
export const timeOfMoment = (stamp: Stamp): number => timeOfStamp(stamp + 1)

export const MOMENT_DROPPED =
  'the history was trimmed past the moment while that was being opened; choose a later one'

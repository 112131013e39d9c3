import { formatRoundedDuration } from '../../platform/units.ts'
import { list, signed, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { timeOfMoment } from './moment.ts'
import { type Stamp, timeOfStamp } from './stamp.ts'

// Cluster time measures durations, so it does not follow wall clocks that are set. A date is what
// the wall clocks show, in Unix ms: cluster time plus an offset. Everything that is stored or sent
// between nodes has cluster time, and is converted here when a user gives or gets it.

/** The wall clocks of a majority were set. */
export type ClockCorrection = ValueOf<typeof CLOCK_CORRECTION>
const CLOCK_CORRECTION = struct({
  /** The cluster time at which the correction was recorded. */
  at: varint,
  /** The date minus cluster time, from then on. */
  offsetMs: signed
})

/** The cluster map, or the range of the history. */
export interface Corrected {
  /** The latest corrections, oldest first. Never empty. Before the first, the offset was 0. */
  readonly clockCorrections?: readonly ClockCorrection[] | undefined
}

/** Offsets that differ by at most this much count as equal. Cluster time makes up the rest. */
export const DATE_TOLERANCE_MS = 1_000
export const CLOCK_CORRECTIONS_MAX = 32

/** Pass undefined while there is no cluster map. */
export const clockOffsetOf = (cluster: Corrected | undefined): number =>
  cluster?.clockCorrections?.at(-1)?.offsetMs ?? 0

/** Uses the latest offset for earlier times too, because the clocks were wrong before it. */
export const dateOf = (cluster: Corrected | undefined, time: number): number =>
  time + clockOffsetOf(cluster)

/** For expiry times. A date that names a moment of the history needs `resolveMoment`. */
export const clusterTimeOf = (cluster: Corrected | undefined, date: number): number =>
  date - clockOffsetOf(cluster)

export const dateOfStamp = (cluster: Corrected | undefined, stamp: Stamp): number =>
  dateOf(cluster, timeOfStamp(stamp))

export const dateOfMoment = (cluster: Corrected | undefined, stamp: Stamp): number =>
  dateOf(cluster, timeOfMoment(stamp))

/** Keeps the result storable, however far it is in the past or the future. */
export const shiftedExpiry = (expiresAt: number, byMs: number): number =>
  Math.min(Math.max(1, expiresAt + byMs), Number.MAX_SAFE_INTEGER)

export const isSameOffset = (a: number, b: number): boolean => Math.abs(a - b) <= DATE_TOLERANCE_MS

/** Returns text such as "20m behind the wall clocks", of which cluster time is the subject. */
export function describeOffset(offsetMs: number): string {
  if (isSameOffset(offsetMs, 0)) return 'in step with the wall clocks'
  const direction = offsetMs < 0 ? 'ahead of' : 'behind'
  return `${formatRoundedDuration(Math.abs(offsetMs))} ${direction} the wall clocks`
}

export function withCorrection<T extends Corrected>(
  cluster: T,
  { at, offsetMs }: ClockCorrection
): T {
  const { clockCorrections: earlier = [] } = cluster
  const latest = { at: Math.max(at, earlier.at(-1)?.at ?? 0), offsetMs }
  return { ...cluster, clockCorrections: [...earlier, latest].slice(-CLOCK_CORRECTIONS_MAX) }
}

export const CLOCK_CORRECTIONS = list(CLOCK_CORRECTIONS_MAX, CLOCK_CORRECTION)

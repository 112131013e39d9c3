import { SKEW_MS_MAX } from '../../../base/protocol/timing.ts'

/**
 * The range in which a clock lies, as offsets from the local monotonic clock. The offsets stay
 * valid while time passes, except for drift.
 */
export interface ClockRange {
  readonly earliest: number
  readonly latest: number
}

export const exactly = (offset: number): ClockRange => ({ earliest: offset, latest: offset })

/**
 * The range of the median of `clocks`, which must not be empty. With an even count the lower middle
 * clock is used, because expiring keys late is safer than early.
 */
export function medianOf(clocks: readonly ClockRange[]): ClockRange {
  return rankedOf(clocks, (clocks.length - 1) >> 1)
}

/** Returns the median if it agrees with at least half of `clocks` and with `countMin` of them. */
export function agreedMedianOf(
  clocks: readonly ClockRange[],
  countMin = 1
): ClockRange | undefined {
  const median = medianOf(clocks)
  const { length } = clocks.filter((clock) => agree(clock, median))
  return length * 2 >= clocks.length && length >= countMin ? median : undefined
}

export function agree(a: ClockRange, b: ClockRange): boolean {
  return Math.max(a.earliest - b.latest, b.earliest - a.latest) <= SKEW_MS_MAX
}

/** The range of the clock that has `rank` earlier ones. */
export function rankedOf(clocks: readonly ClockRange[], rank: number): ClockRange {
  const pick = (offsets: number[]): number => offsets.sort((a, b) => a - b)[rank] as number
  return {
    earliest: pick(clocks.map(({ earliest }) => earliest)),
    latest: pick(clocks.map(({ latest }) => latest))
  }
}

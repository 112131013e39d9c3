import { ByteReader, ByteWriter } from './bytes.ts'
import {
  type Corrected,
  clockOffsetOf,
  isSameOffset,
  readCorrections,
  writeCorrections
} from './dates.ts'
import { timeOfMoment } from './moment.ts'
import { STAMP_LEAD_MS_MAX, type Stamp } from './stamp.ts'

/** The moments that can be read, in one partition or in several. */
export interface HistoryRange extends Corrected {
  /** Infinity while changes are not recorded. */
  readonly oldest: Stamp
  /** The present. In the range of all partitions, no acknowledged write has a higher stamp. */
  readonly now: Stamp
  /** Cluster time, in Unix ms. */
  readonly time: number
  /** The cluster's setting, which partitions follow after a short delay. */
  readonly isEnabled: boolean
  /** The wall clocks minus cluster time, if that is not the offset of the last correction. */
  readonly unrecordedOffsetMs?: number | undefined
}

const FLAGS = { enabled: 1, corrected: 2, unrecorded: 4, all: 7 } as const

/**
 * Layout: flags u8 · now, time varints · [corrections] · [unrecordedOffsetMs signed] · [oldest
 * varint]. Readers before version 5 know only the first flag.
 */
export function encodeHistoryRange(range: HistoryRange): Uint8Array {
  const { oldest, now, time, isEnabled, clockCorrections, unrecordedOffsetMs } = range
  const flags =
    (isEnabled ? FLAGS.enabled : 0) |
    (clockCorrections === undefined ? 0 : FLAGS.corrected) |
    (unrecordedOffsetMs === undefined ? 0 : FLAGS.unrecorded)
  const writer = new ByteWriter().u8(flags).varint(now).varint(time)
  if (clockCorrections !== undefined) writeCorrections(writer, range)
  if (unrecordedOffsetMs !== undefined) writer.signed(unrecordedOffsetMs)
  return (oldest === Infinity ? writer : writer.varint(oldest)).finish()
}

/** Throws Malformed. */
export function decodeHistoryRange(bytes: Uint8Array): HistoryRange {
  const reader = new ByteReader(bytes)
  const flags = reader.flags(FLAGS.all)
  const has = (flag: number): boolean => (flags & flag) !== 0
  return {
    isEnabled: has(FLAGS.enabled),
    now: reader.varint(),
    time: reader.varint(),
    ...(has(FLAGS.corrected) && readCorrections(reader)),
    ...(has(FLAGS.unrecorded) && { unrecordedOffsetMs: reader.signed() }),
    oldest: reader.remaining === 0 ? Infinity : reader.varint()
  }
}

/**
 * The range for a client before version 5. It takes a date for cluster time, and would restore the
 * wrong moment. But it refuses all dates while the stamps are far ahead of `time`.
 */
export function withoutOffset(range: HistoryRange): HistoryRange {
  const { oldest, now, time, isEnabled, unrecordedOffsetMs = clockOffsetOf(range) } = range
  if (isSameOffset(unrecordedOffsetMs, 0)) return { oldest, now, time, isEnabled }
  const farBehind = Math.max(0, timeOfMoment(now) - STAMP_LEAD_MS_MAX - 1)
  return { oldest, now, time: Math.min(time, farBehind), isEnabled }
}

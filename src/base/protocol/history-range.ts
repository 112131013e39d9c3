import { ByteReader, ByteWriter } from './bytes.ts'
import type { Stamp } from './stamp.ts'

/** The moments that can be read, in one partition or in several. */
export interface HistoryRange {
  /** Infinity while changes are not recorded. */
  readonly oldest: Stamp
  /** The present. In the range of all partitions, no acknowledged write has a higher stamp. */
  readonly now: Stamp
  /** Cluster time, in Unix ms. */
  readonly time: number
  /** The cluster's setting, which partitions follow after a short delay. */
  readonly isEnabled: boolean
}

/** Layout: isEnabled u8 · now, time varints · [oldest varint]. */
export function encodeHistoryRange({ oldest, now, time, isEnabled }: HistoryRange): Uint8Array {
  const writer = new ByteWriter().u8(isEnabled ? 1 : 0)
  writer.varint(now).varint(time)
  return (oldest === Infinity ? writer : writer.varint(oldest)).finish()
}

/** Throws Malformed. */
export function decodeHistoryRange(bytes: Uint8Array): HistoryRange {
  const reader = new ByteReader(bytes)
  return {
    isEnabled: reader.boolean(),
    now: reader.varint(),
    time: reader.varint(),
    oldest: reader.remaining === 0 ? Infinity : reader.varint()
  }
}

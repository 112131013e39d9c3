import { ByteReader, ByteWriter } from './bytes.ts'
import type { Stamp } from './stamp.ts'

/** What an operator may know about the history of one partition, or of all. */
export interface HistoryStatus {
  /** The version of the settings in effect; see HistoryVersion. */
  readonly version: number
  readonly bytes: number
  /** Infinity while changes are not recorded. */
  readonly oldest: Stamp
}

/** Layout: version, bytes varints · [oldest varint]. */
export function encodeHistoryStatus({ version, bytes, oldest }: HistoryStatus): Uint8Array {
  const writer = new ByteWriter().varint(version).figure(bytes)
  return (oldest === Infinity ? writer : writer.varint(oldest)).finish()
}

/** Throws Malformed. */
export function decodeHistoryStatus(body: Uint8Array): HistoryStatus {
  const reader = new ByteReader(body)
  const [version, bytes] = [reader.varint(), reader.varint()]
  return { version, bytes, oldest: reader.remaining === 0 ? Infinity : reader.varint() }
}

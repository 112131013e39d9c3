import { sha256 } from '@noble/hashes/sha2.js'
import { type ByteReader, ByteWriter, Malformed } from './bytes.ts'
import type { GroupId } from './ids.ts'
import { BOUND_BYTES_MAX, type KeySpan, type ScanEntry } from './scan.ts'

/** The maximum number of keys that one transaction may scan. The commit reads them all again. */
export const SCANNED_KEYS_MAX = 10_000
/**
 * The maximum number of range checks per transaction. A scan needs one for each partition that it
 * reads.
 */
export const RANGE_CHECKS_MAX = 4_096
const DIGEST_BYTES = 32

/**
 * The condition that `group` has the same keys and revisions in the span as when it was scanned.
 * The state machine cannot read ranges, so it only stores a range intent. The transaction
 * coordinator then scans the span again and compares the result with `count` and `digest`.
 */
export interface RangeCheck extends KeySpan {
  readonly type: 'range'
  readonly group: GroupId
  readonly count: number
  readonly digest: Uint8Array
}

export type KeyRevision = Pick<ScanEntry, 'key' | 'revision'>

/** `entries` must be in ascending key order. */
export function rangeDigest(entries: readonly KeyRevision[]): Uint8Array {
  const writer = new ByteWriter(64)
  for (const { key, revision } of entries) writer.bytes(key).varint(revision)
  return sha256(writer.finish())
}

/** An upper bound of the encoded size. */
export function rangeCheckSize({ start, end }: KeySpan): number {
  return start.length + (end?.length ?? 0) + DIGEST_BYTES + 16
}

/** Layout: span · group, count varints · digest 32 bytes. */
export function writeRangeCheck(writer: ByteWriter, check: RangeCheck): void {
  writeSpan(writer, check).varint(check.group).varint(check.count).raw(check.digest)
}

export function readRangeCheck(reader: ByteReader): RangeCheck {
  const span = readSpan(reader)
  const group = reader.varint()
  const count = reader.varint()
  if (count > SCANNED_KEYS_MAX) throw new Malformed(`too many keys in a range check: ${count}`)
  return { type: 'range', ...span, group, count, digest: reader.raw(DIGEST_BYTES) }
}

/** Layout: start · 1 and end, or 0. */
export function writeSpan(writer: ByteWriter, { start, end }: KeySpan): ByteWriter {
  writer.bytes(start)
  return end === undefined ? writer.u8(0) : writer.u8(1).bytes(end)
}

export function readSpan(reader: ByteReader): KeySpan {
  const start = reader.bytes(BOUND_BYTES_MAX)
  return { start, end: reader.boolean() ? reader.bytes(BOUND_BYTES_MAX) : undefined }
}

import { sha256 } from '@noble/hashes/sha2.js'
import { ByteWriter, NO_BYTES } from '../bytes.ts'
import { constant, raw, type ValueOf, varint, within } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { PARTITION_SET } from '../keys/partition-set.ts'
import { KEY_SPAN, type KeySpan, type ScanEntry } from '../reads/scan.ts'

/** The maximum number of keys that one transaction may scan. A commit may read them all again. */
export const SCANNED_KEYS_MAX = 10_000
/**
 * The maximum number of range checks per transaction. With digests, a scan needs one for each
 * partition that it reads.
 */
export const RANGE_CHECKS_MAX = 4_096
const DIGEST_BYTES = 32
/** Most partitions have no key in a short range. A page without transactions drops SHA-256. */
const EMPTY_DIGEST = /* @__PURE__ */ sha256(NO_BYTES)

export type RangeCheck = StampedRange | DigestRange

/**
 * The condition that no key of the span has changed in these partitions since their log had this
 * stamp. The log's leader checks it, and the state machine only stores its range intent.
 */
export type StampedRange = ValueOf<typeof STAMPED_RANGE>
export const STAMPED_RANGE = struct({ type: constant('range') }, KEY_SPAN, {
  partitions: PARTITION_SET,
  stamp: varint
})

/**
 * The condition that `group` has the same keys and revisions in the span as when it was scanned. It
 * needs no memory of the leader, but a round of its own: with all range intents stored, the
 * coordinator scans the span again and compares the result with `count` and `digest`.
 */
export type DigestRange = ValueOf<typeof DIGEST_RANGE> & {
  /** An index after which no key may have been created in the span. */
  readonly noCreationAfter?: number
}
export const DIGEST_RANGE = struct({ type: constant('range') }, KEY_SPAN, {
  group: varint,
  count: within(varint, [0, SCANNED_KEYS_MAX], (n) => `too many keys in a range check: ${n}`),
  digest: raw(DIGEST_BYTES)
})

export type KeyRevision = Pick<ScanEntry, 'key' | 'revision'>

/** `entries` must be in ascending key order. */
export function rangeDigest(entries: readonly KeyRevision[]): Uint8Array {
  if (entries.length === 0) return EMPTY_DIGEST
  const writer = new ByteWriter(64)
  for (const { key, revision } of entries) writer.bytes(key).varint(revision)
  return sha256(writer.finish())
}

/** What a range check counts toward the size limit of a transaction. */
export function rangeCheckSize({ start, end }: KeySpan): number {
  return start.length + (end?.length ?? 0) + DIGEST_BYTES + 16
}

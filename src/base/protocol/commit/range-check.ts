import { sha256 } from '@noble/hashes/sha2.js'
import { ByteWriter, NO_BYTES } from '../bytes.ts'
import { constant, raw, type ValueOf, varint, within } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { KEY_SPAN, type KeySpan, type ScanEntry } from '../reads/scan.ts'

/** The maximum number of keys that one transaction may scan. The commit reads them all again. */
export const SCANNED_KEYS_MAX = 10_000
/**
 * The maximum number of range checks per transaction. A scan needs one for each partition that it
 * reads.
 */
export const RANGE_CHECKS_MAX = 4_096
const DIGEST_BYTES = 32
/** Most partitions have no key in a short range. A page without transactions drops SHA-256. */
const EMPTY_DIGEST = /* @__PURE__ */ sha256(NO_BYTES)

/**
 * The condition that `group` has the same keys and revisions in the span as when it was scanned.
 * The state machine cannot read ranges, so it only stores a range intent. The transaction
 * coordinator then scans the span again and compares the result with `count` and `digest`.
 */
export type RangeCheck = ValueOf<typeof RANGE_CHECK> & {
  /** An index after which no key may have been created in the span. */
  readonly noCreationAfter?: number
}
export const RANGE_CHECK = struct({ type: constant('range') }, KEY_SPAN, {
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

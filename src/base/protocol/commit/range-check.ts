import { constant, raw, type ValueOf, varint, within } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import type { Stamp } from '../history/stamp.ts'
import type { GroupId } from '../ids.ts'
import { PARTITION_SET, partitionSetOf } from '../keys/partition-set.ts'
import { KEY_SPAN, type KeySpan, keyAfter, type ScanEntry } from '../reads/scan.ts'

/** The maximum number of keys that one transaction may scan. A commit may read them all again. */
export const SCANNED_KEYS_MAX = 10_000
/**
 * The maximum number of range checks per transaction. A scan that is repeated needs one for each
 * partition that it reads.
 */
export const RANGE_CHECKS_MAX = 4_096
const DIGEST_BYTES = 32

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

/** An absent key has no revision, so only a range shows that it was not created and deleted. */
export function absenceCheck(key: Uint8Array, group: GroupId, stamp: Stamp): StampedRange {
  return {
    type: 'range',
    start: key,
    end: keyAfter(key),
    partitions: partitionSetOf([group]),
    stamp
  }
}

/** Only version 7 proposes this check, but old entries have it. See version-7-digest.ts. */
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

/** What a range check counts toward the size limit of a transaction. */
export function rangeCheckSize({ start, end }: KeySpan): number {
  return start.length + (end?.length ?? 0) + DIGEST_BYTES + 16
}

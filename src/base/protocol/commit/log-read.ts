import { totalBytes } from '../bytes.ts'
import {
  boolean,
  checked,
  choice,
  list,
  maybe,
  u8,
  type ValueOf,
  varint,
  within
} from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { KEY } from '../keys/operation.ts'
import { groupsIn, PARTITION_SET } from '../keys/partition-set.ts'
import { TRANSACTION_GROUPS_MAX, TRANSACTION_OPERATIONS_MAX } from '../limits.ts'
import { ENCODED_READ, MANY_KEY_BYTES_MAX } from '../reads/get-many.ts'
import { SCAN_PAGE, SCAN_REQUEST } from '../reads/scan.ts'
import { BATCH_PAGES_MAX } from '../reads/scan-batch.ts'
import { isStampedRange, WORK_CHECK } from './transaction.ts'

// A transaction reads each log with one request per turn (docs/contributing/internals.md).

export const LOG_READS_SINCE = 8
export const LOG_SCANS_MAX = 16

/** One page of a span, merged from these partitions. See MergedScanRequest for `share`. */
export type LogScan = ValueOf<typeof LOG_SCAN>
const LOG_SCAN = checked(
  struct({ partitions: PARTITION_SET, share: varint, scan: SCAN_REQUEST }),
  ({ partitions, share, scan }) => {
    const { length } = groupsIn(partitions)
    if (length < 1 || length > BATCH_PAGES_MAX)
      return `the scan has ${length} partitions; expected 1 to ${BATCH_PAGES_MAX}`
    const isValid = share >= 1 && share <= scan.entriesMax
    return !isValid && `the share is ${share} entries; expected 1 to ${scan.entriesMax}`
  }
)

const READ_CHECK = checked(
  WORK_CHECK,
  (check) =>
    check.type !== 'revision' && !isStampedRange(check) && 'a read can check only earlier reads'
)

export type LogRead = ValueOf<typeof LOG_READ>
export const LOG_READ = struct({
  /** Their number is the first byte, which admission reads. */
  scans: list(
    within(
      u8,
      [0, LOG_SCANS_MAX],
      (n) => `the read has ${n} scans; the maximum is ${LOG_SCANS_MAX}`
    ),
    LOG_SCAN
  ),
  keys: checked(list(TRANSACTION_OPERATIONS_MAX, KEY), (keys) => {
    const total = totalBytes(keys)
    return (
      total > MANY_KEY_BYTES_MAX &&
      `the keys have ${total} bytes; the maximum is ${MANY_KEY_BYTES_MAX}`
    )
  }),
  /** Earlier reads, on which the leader gives one verdict. */
  checks: list(TRANSACTION_OPERATIONS_MAX, READ_CHECK)
})

/**
 * - `current`: nothing has changed since it was read.
 * - `moved`: something has probably changed.
 * - `unknown`: only a commit of the reads can tell.
 */
export type Verdict = ValueOf<typeof VERDICT>
const VERDICT = choice(['current', 'moved', 'unknown'], 'unknown verdict')

export type LogReply = ValueOf<typeof LOG_REPLY>
export const LOG_REPLY = struct({
  /** Those of the log. `stamp` says nothing about others. */
  partitions: PARTITION_SET,
  /** The keys and pages show the log at this stamp or later. */
  stamp: varint,
  /** Whether all show it at this stamp, and no transaction is about to write to the pages. */
  isAtomic: boolean,
  /** For the first keys, as far as they fit. A key without a read needs a `get` of its own. */
  reads: list(TRANSACTION_OPERATIONS_MAX, maybe(ENCODED_READ)),
  /** Likewise, a scan without a page needs a request of its own. */
  pages: list(LOG_SCANS_MAX, maybe(SCAN_PAGE)),
  /** The scanned partitions, for later `session` reads. */
  scanned: list(LOG_SCANS_MAX * TRANSACTION_GROUPS_MAX, struct({ group: varint, applied: varint })),
  verdict: VERDICT
})

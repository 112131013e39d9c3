import { equalBytes } from '../../../base/protocol/bytes.ts'
import { SCAN_BYTES_MAX, SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import {
  type KeyRevision,
  type RangeCheck,
  rangeDigest
} from '../../../base/protocol/range-check.ts'
import type { AbortReason } from '../../../base/protocol/result.ts'
import { PAGES_IN_FLIGHT_MAX, type ScanContext } from '../scans/scan.ts'

type Done = (why?: AbortReason) => void

interface Verification extends Pick<ScanContext, 'call' | 'clock'> {
  /** On the monotonic clock. */
  readonly deadline: number
}

/**
 * Scans the ranges that a transaction has read again, to check that they are unchanged. Calls
 * `done` once, with a reason if a range has changed or cannot be read. The scans do not see the
 * transaction's own pending writes.
 */
export function verifyRanges(
  verification: Verification,
  checks: readonly RangeCheck[],
  done: Done
): void {
  let started = 0
  let remaining = checks.length
  const startNext = (): void => {
    const check = checks[started++]
    if (check === undefined || remaining === 0) return
    verifyRange(verification, check, (why) => {
      if (remaining === 0) return
      remaining = why === undefined ? remaining - 1 : 0
      if (remaining === 0) done(why)
      else startNext()
    })
  }
  if (remaining === 0) done()
  while (started < Math.min(checks.length, PAGES_IN_FLIGHT_MAX)) startNext()
}

function verifyRange(verification: Verification, check: RangeCheck, done: Done): void {
  const { call, clock, deadline } = verification
  const { group, end, count, digest } = check
  const found: KeyRevision[] = []
  const readFrom = (start: Uint8Array, pageSize: number): void => {
    const entriesMax = Math.min(SCAN_ENTRIES_MAX, pageSize)
    const scan = {
      start,
      end,
      reverse: false,
      keysOnly: true,
      entriesMax,
      bytesMax: SCAN_BYTES_MAX
    }
    const options = { timeoutMs: Math.max(1, deadline - clock.monotonic()), admitted: true }
    call({ kind: 'scan', group, scan, consistency: 'strong' }, options, (outcome) => {
      if (!outcome.ok) {
        done(outcome.failure.code === 'overloaded' ? 'overloaded' : 'ended')
        return
      }
      const { entries, next } = outcome.page
      found.push(...entries)
      if (found.length > count) done('moved')
      else if (next === undefined)
        done(equalBytes(rangeDigest(found), digest) ? undefined : 'moved')
      else if (clock.monotonic() >= deadline) done('ended')
      // Request a larger page each time, because deleted and expired keys can fill a whole page.
      else readFrom(next, 8 * entriesMax)
    })
  }
  readFrom(check.start, count + 1)
}

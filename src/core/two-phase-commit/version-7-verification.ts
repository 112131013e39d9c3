import { type Coroutine, inParallel, spawn } from '../../base/platform/coroutine.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { AbortReason } from '../../base/protocol/commands/result.ts'
import { ANY_HOLDER } from '../../base/protocol/commit/pessimistic-lock.ts'
import type { DigestRange, KeyRevision } from '../../base/protocol/commit/range-check.ts'
import { rangeDigest } from '../../base/protocol/commit/version-7-digest.ts'
import { SCAN_BYTES_MAX, SCAN_ENTRIES_MAX } from '../../base/protocol/limits.ts'
import type { BaseContext } from '../../client/operations/base-context.ts'
import { request } from '../../client/operations/requests.ts'
import { PAGES_IN_FLIGHT_MAX } from '../../client/operations/scans/scan.ts'

/** Returns a reason unless the ranges are unchanged. */
type Verdict = Coroutine<AbortReason | undefined>

interface Verification extends Pick<BaseContext, 'call' | 'clock'> {
  /** On the monotonic clock. */
  readonly deadline: number
}

/** Without a holder, a scan would wait for the transaction itself at a key whose TTL has ended. */
const READ = { consistency: 'strong', holder: ANY_HOLDER } as const
const KEYS_ONLY = { reverse: false, keysOnly: true, bytesMax: SCAN_BYTES_MAX } as const

/**
 * Scans the ranges that a transaction has read again, to check that they are unchanged. Calls
 * `done` once, with a reason if a range has changed or cannot be read. The scans do not see the
 * transaction's own pending writes. A possible creation after `noCreationAfter` gives `ended`.
 */
export function verifyRanges(
  verification: Verification,
  checks: readonly DigestRange[],
  done: (why?: AbortReason) => void
): void {
  const verify = (check: DigestRange): Verdict => verifyRange(verification, check)
  spawn(
    inParallel(checks, PAGES_IN_FLIGHT_MAX, verify, (why) => why),
    done
  )
}

const matches = ({ count, digest }: DigestRange, found: readonly KeyRevision[]): boolean =>
  found.length === count && equalBytes(rangeDigest(found), digest)

function* verifyRange(verification: Verification, check: DigestRange): Verdict {
  const { clock, deadline } = verification
  const { group, end, count, noCreationAfter } = check
  const asksForCreation = noCreationAfter !== undefined
  const found: KeyRevision[] = []
  // Request a larger page each time, because deleted and expired keys can fill a whole page.
  for (let start = check.start, pageSize = count + 1; ; pageSize *= 8) {
    const entriesMax = Math.min(SCAN_ENTRIES_MAX, pageSize)
    const scan = { start, end, ...KEYS_ONLY, asksForCreation, entriesMax }
    const operation = { kind: 'scan', group, scan, ...READ } as const
    const timeoutMs = Math.max(1, deadline - clock.monotonic())
    const outcome = yield* request(verification, operation, { timeoutMs })
    if (!outcome.ok) return outcome.failure.code === 'overloaded' ? 'overloaded' : 'ended'
    const { entries, next } = outcome.page
    found.push(...entries)
    if (next === undefined ? !matches(check, found) : found.length > count) return 'moved'
    if (outcome.applied > (noCreationAfter ?? Infinity)) return 'ended'
    if (next === undefined) return undefined
    if (clock.monotonic() >= deadline) return 'ended'
    start = next
  }
}

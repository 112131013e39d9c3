import { type Coroutine, inParallel, spawn } from '../../base/platform/coroutine.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { AbortReason } from '../../base/protocol/commands/result.ts'
import { ANY_HOLDER } from '../../base/protocol/commit/pessimistic-lock.ts'
import {
  type DigestRange,
  type KeyRevision,
  rangeDigest
} from '../../base/protocol/commit/range-check.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { SCAN_BYTES_MAX, SCAN_ENTRIES_MAX } from '../../base/protocol/limits.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import type { BaseContext } from '../../client/operations/base-context.ts'
import { request } from '../../client/operations/requests.ts'
import {
  entriesFor,
  MERGED_LIMIT_MAX,
  PAGES_IN_FLIGHT_MAX
} from '../../client/operations/scans/scan.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import type { CallOutcome, MergedSet, RequestOptions } from '../../client/routing/calls/types.ts'
import { pagesOfGroups } from '../../client/routing/merged-scans.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'

/** Returns a reason unless the ranges are unchanged. */
type Verdict = Coroutine<AbortReason | undefined>

interface Verification extends Pick<BaseContext, 'call' | 'clock'> {
  /** On the monotonic clock. */
  readonly deadline: number
  /** Lets one request verify a short range in many groups. */
  readonly mergeableGroups: RequestRouter['mergeableGroups']
}

/** The checks of one span whose groups a node can read together. */
interface MergedChecks {
  readonly set: MergedSet
  readonly span: KeySpan
  readonly checks: ReadonlyMap<GroupId, DigestRange>
}

type Task = DigestRange | MergedChecks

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
  const tasks = tasksOf(verification, checks)
  const defer = (check: DigestRange): void => void tasks.push(check)
  const verify = (task: Task): Verdict =>
    'set' in task ? verifyMerged(verification, task, defer) : verifyRange(verification, task)
  const verdict = inParallel(tasks, PAGES_IN_FLIGHT_MAX, verify, (why) => why)
  spawn(verdict, done)
}

function tasksOf({ mergeableGroups }: Verification, checks: readonly DigestRange[]): Task[] {
  const alone = new Set(checks)
  const merged: MergedChecks[] = []
  const mergeable = checks.filter(({ noCreationAfter }) => noCreationAfter === undefined)
  for (const ofSpan of Map.groupBy(mergeable, nameOfSpan).values()) {
    const byGroup = new Map(ofSpan.map((check) => [check.group, check]))
    const { start, end } = ofSpan[0] as DigestRange
    for (const set of mergeableGroups({ groups: [...byGroup.keys()], consistency: 'strong' })) {
      const own = set.groups.map(({ group }) => byGroup.get(group) as DigestRange)
      const count = own.reduce((sum, check) => sum + check.count, 0)
      if (count >= MERGED_LIMIT_MAX) continue
      merged.push({ set, span: { start, end }, checks: byGroup })
      for (const check of own) alone.delete(check)
    }
  }
  return [...merged, ...alone]
}

const nameOfSpan = ({ start, end }: KeySpan): string =>
  JSON.stringify([nameOfKey(start), end && nameOfKey(end)])

/** Calls `defer` for each check that one merged page cannot decide. */
function* verifyMerged(
  verification: Verification,
  { set, span, checks }: MergedChecks,
  defer: (check: DigestRange) => void
): Verdict {
  const scan = { ...span, ...KEYS_ONLY, entriesMax: MERGED_LIMIT_MAX }
  const share = entriesFor(MERGED_LIMIT_MAX, set.groups.length)
  const operation = { kind: 'merged-scan', ...set, scan, share, ...READ } as const
  const outcome = yield* request(verification, operation, optionsOf(verification))
  if (!outcome.ok) return reasonOf(outcome)
  for (const group of outcome.unserved) defer(checks.get(group) as DigestRange)
  for (const { group, page } of pagesOfGroups(outcome)) {
    const check = checks.get(group) as DigestRange
    if (page.next !== undefined) defer(check)
    else if (!matches(check, page.entries)) return 'moved'
  }
  return undefined
}

const optionsOf = ({ clock, deadline }: Verification): RequestOptions => ({
  timeoutMs: Math.max(1, deadline - clock.monotonic())
})

const reasonOf = ({ failure }: CallOutcome & { readonly ok: false }): AbortReason =>
  failure.code === 'overloaded' ? 'overloaded' : 'ended'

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
    const outcome = yield* request(verification, operation, optionsOf(verification))
    if (!outcome.ok) return reasonOf(outcome)
    const { entries, next } = outcome.page
    found.push(...entries)
    if (next === undefined ? !matches(check, found) : found.length > count) return 'moved'
    if (outcome.applied > (noCreationAfter ?? Infinity)) return 'ended'
    if (next === undefined) return undefined
    if (clock.monotonic() >= deadline) return 'ended'
    start = next
  }
}

import { equalBytes } from '../../../base/protocol/bytes.ts'
import { ANY_HOLDER } from '../../../base/protocol/commit/pessimistic-lock.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import type { Consistency } from '../../../base/protocol/links/request.ts'
import { keyAfter, type ScanEntry, type ScanRequest } from '../../../base/protocol/reads/scan.ts'
import { FlushedKeys } from '../../state/redis/databases.ts'
import { isAtFollower } from '../follower-reads.ts'
import { type ExpiryHold, heldExpiryOf } from '../partition/expiry-holds.ts'
import type { ReadView } from '../partition/read-view.ts'
import type { Replica } from '../replica.ts'
import type { Responder } from '../replies.ts'

/** What decides whether a scan shows a stored record of a group. */
export interface ReadTime {
  /** See `ReadView.time`. */
  readonly time: number
  /** The group clock, which may be ahead of `time`. */
  readonly now: number
  readonly flushed: FlushedKeys
  /** If the scan has waited: a time since its arrival. Keys that were alive then may be shown. */
  readonly askedAt?: number | undefined
  /** At a follower: only the leader can tell whether a key that expires by this time is alive. */
  readonly undecidedUntil?: number | undefined
  readonly holds?: readonly ExpiryHold[]
  readonly holder?: number | undefined
}

export interface ScanReader extends Pick<Responder, 'holder' | 'allowsFollower'> {
  readonly consistency: Consistency
}

/**
 * An `expiring` key has expired by the clock, but no log entry has recorded that time yet, or a
 * transaction holds the key.
 */
type Visibility = 'shown' | 'hidden' | 'expiring'

export type LeaseMark = Pick<ScanEntry, 'isLeased'>

export const UNMARKED: LeaseMark = {}
/** The time of a raw scan, at which no key is expired or flushed. */
const NOTHING_HIDDEN: ReadTime = { time: 0, now: 0, flushed: new FlushedKeys() }
const NO_VALUE = new Uint8Array(0)

export function readTimeOf(
  replica: Replica,
  { time }: ReadView,
  { isRaw }: ScanRequest,
  reader: ScanReader
): ReadTime {
  if (isRaw) return NOTHING_HIDDEN
  const { state, clock, expiryHolds } = replica
  const undecidedUntil = isAtFollower(replica, reader) ? clock.upperBound() : undefined
  const now = reader.consistency === 'strong' && !undecidedUntil ? clock.now() : clock.peek()
  const { flushed } = state.databases
  return { time, now, undecidedUntil, flushed, holds: expiryHolds.all, holder: reader.holder }
}

/** Like `readTimeOf`, for a record without a TTL. It saves reading the clocks. */
export function readTimeWithoutTtl({ state }: Replica, { isRaw }: ScanRequest): ReadTime {
  return isRaw ? NOTHING_HIDDEN : { time: 0, now: 0, flushed: state.databases.flushed }
}

/** A key that a transaction holds does not expire after `heldSince`. */
export function visibilityOf(
  key: Uint8Array,
  { revision, expiresAt }: KeyRecord,
  { time, now, askedAt = now, undecidedUntil = 0, flushed, holds, holder }: ReadTime,
  heldSince?: number
): Visibility {
  if (flushed.has(key, revision)) return 'hidden'
  if (expiresAt === undefined) return 'shown'
  if (expiresAt <= undecidedUntil) return 'expiring'
  const isPast = (heldSince ?? time) >= expiresAt
  if (!isPast && askedAt < expiresAt) return 'shown'
  const held = holds?.length ? heldExpiryOf(holds, key, expiresAt, holder) : undefined
  if (held !== undefined) return held === 'show' || askedAt < expiresAt ? 'shown' : 'expiring'
  if (isPast) return 'hidden'
  return holder === ANY_HOLDER && heldSince !== undefined ? 'shown' : 'expiring'
}

export function entryOf(
  key: Uint8Array,
  { value, revision, expiresAt, attributes, lease }: KeyRecord,
  request: ScanRequest,
  now: number
): ScanEntry {
  const entry = { key, value: request.keysOnly ? NO_VALUE : value, revision }
  if (expiresAt === undefined && attributes === undefined && lease === undefined) return entry
  const expiry =
    expiresAt === undefined ? {} : { expiresInMs: Math.max(1, expiresAt - now), expiresAt }
  const more = attributes === undefined ? {} : { attributes }
  return { ...entry, ...expiry, ...more, ...markOf(lease, request) }
}

export function markOf(lease: number | undefined, { marksLeases }: ScanRequest): LeaseMark {
  return marksLeases && lease !== undefined ? { isLeased: true } : UNMARKED
}

/** The index for the reply to a page that was read at `applied`. */
export function replyIndexOf({ log }: Replica, request: ScanRequest, applied: number): number {
  const { asksForCreation, start, end } = request
  const isOneKey = asksForCreation && end !== undefined && equalBytes(end, keyAfter(start))
  return (isOneKey ? log.states.recentWrites?.absentSince(start) : undefined) ?? applied
}

import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { EXPIRY_SPAN, readExpiryKey } from '../../state/rows/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { Replica } from '../replica.ts'
import type { Step, SweepJob } from './sweeper.ts'

const PAGE_KEYS = 128
/** A sweep starts with a short page, so that many groups with few expired keys run together. */
const FIRST_PAGE_KEYS = 32
/**
 * The sweep limits are relaxed for overdue keys: one that expired n * OVERDUE_MS ago counts as 1/n
 * of a key. Sweeping thus speeds up until it matches the rate of expiry.
 */
const OVERDUE_MS = 60_000
const SPEEDUP_MAX = 8
const KEY_BYTES_MAX = 64 * 1024

interface ExpiredKeys {
  readonly keys: readonly Uint8Array[]
  /** The group time at which the next sweep is due. */
  readonly next: number
  /** Whether expired keys were skipped because transactions hold them. */
  readonly hasHeldKeys: boolean
  /** The row of the expiry index at which the sweep continues, if it stopped at a size limit. */
  readonly resumeFrom: Uint8Array | undefined
}

/** Deletes expired keys. Reads treat an expired key as absent whether or not it was swept. */
export const EXPIRED_KEYS: SweepJob = {
  rowsInFlightMax: 256,
  rowsPerTick: 256,
  begin(replica) {
    const { expiries, barriers } = replica.state
    if (barriers.isSealed) return undefined
    if (replica.group === SYSTEM_GROUP || replica.clock.peek() < expiries.soonest) return undefined
    // Reset the earliest expiry time before the read. Doing so afterwards would overwrite a TTL
    // that was set during the read.
    expiries.soonest = Number.POSITIVE_INFINITY
    return sweepKeys(replica, undefined)
  },
  onFailure: ({ state }) => state.expiries.schedule(0)
}

/** A sweep continues after held keys, so that those of stuck transactions cannot block the rest. */
const sweepKeys = (replica: Replica, from: Uint8Array | undefined): Step => ({
  range: { ...EXPIRY_SPAN, gte: from ?? EXPIRY_SPAN.gte },
  limit: from === undefined ? FIRST_PAGE_KEYS : PAGE_KEYS,
  plan(page) {
    const { state } = replica
    const now = replica.clock.peek()
    const due = findExpired(page, replica, now)
    const { keys, resumeFrom } = due
    const hasHeldKeys = due.hasHeldKeys || from !== undefined
    state.expiries.schedule(hasHeldKeys ? 0 : due.next)
    const rows = Math.ceil(keys.length / speedupFor(page, now))
    return {
      deletion: rows === 0 ? undefined : { operation: { type: 'sweep', keys }, rows },
      next: resumeFrom === undefined ? [] : [sweepKeys(replica, resumeFrom)],
      backsOff: hasHeldKeys && resumeFrom === undefined
    }
  }
})

function speedupFor({ entries: [first] }: RangePage, now: number): number {
  const ageMs = first === undefined ? 0 : now - readExpiryKey(first[0]).expiresAt
  return Math.min(SPEEDUP_MAX, Math.max(1, ageMs / OVERDUE_MS))
}

function findExpired(
  { entries, next }: RangePage,
  { state: { transactions }, expiryHolds }: Replica,
  now: number
): ExpiredKeys {
  const keys: Uint8Array[] = []
  let bytes = 0
  let hasHeldKeys = false
  for (const [row] of entries) {
    const { expiresAt, key } = readExpiryKey(row)
    if (expiresAt > now) return { keys, next: expiresAt, hasHeldKeys, resumeFrom: undefined }
    bytes += key.length
    if (keys.length > 0 && bytes > KEY_BYTES_MAX)
      return { keys, next: now, hasHeldKeys, resumeFrom: row }
    if (transactions.holderOf(key) === undefined && !expiryHolds.keeps(key, expiresAt))
      keys.push(key)
    else hasHeldKeys = true
  }
  const soonest = next === undefined ? Number.POSITIVE_INFINITY : now
  return { keys, next: soonest, hasHeldKeys, resumeFrom: next }
}

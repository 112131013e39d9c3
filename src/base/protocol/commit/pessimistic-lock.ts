import { layout, list, type ValueOf, varint, within } from '../encoding/layout.ts'
import { bit, flagsByte, ifBit, ifTag, mark, struct } from '../encoding/struct.ts'
import { type UnionOf, union, variant } from '../encoding/union.ts'
import { KEY } from '../keys/operation.ts'
import { LOG_NUMBER_MAX } from '../limits.ts'
import { KEY_SPAN, type KeySpan } from '../reads/scan.ts'

/** The most keys and ranges in one pessimistic lock. A transaction may have several in a log. */
export const PESSIMISTIC_LOCK_ITEMS_MAX = 1_024
/**
 * A pessimistic lock that is not renewed for this long is dropped. Renewals do not wait for
 * replies, so a long link does not widen their gaps.
 */
export const PESSIMISTIC_LOCK_TTL_MS = 2_000

/** Before this cluster version, a leader may apply a set only to the partition that it is sent to. */
export const LOG_LOCKS_SINCE = 8

/** As `Request.holder`, it reads the held keys of all transactions, also of prepared ones. */
export const ANY_HOLDER = 0

/** Orders conflicting transactions: the lower `time` goes first, and then the lower `id`. */
export type Priority = ValueOf<typeof TRANSACTION_PRIORITY>
export const TRANSACTION_PRIORITY = struct({
  /** The group time at which the transaction first had to wait. All its attempts keep it. */
  time: within(varint, [0, LOG_NUMBER_MAX], (time) => `time ${time} is too large`),
  /** Random; identifies the transaction. */
  id: varint
})

export const comparePriorities = (a: Priority, b: Priority): number =>
  a.time - b.time || a.id - b.id

/** Covers a set of keys and ranges of one transaction in one log. Ranges are always shared. */
export interface PessimisticLock {
  readonly shared: readonly Uint8Array[]
  readonly exclusive: readonly Uint8Array[]
  readonly spans: readonly KeySpan[]
}

const KEYS = list(PESSIMISTIC_LOCK_ITEMS_MAX, KEY)

/** The three lists share one maximum. */
const PESSIMISTIC_LOCK = layout<PessimisticLock>({
  ...struct({ shared: KEYS, exclusive: KEYS, spans: list(PESSIMISTIC_LOCK_ITEMS_MAX, KEY_SPAN) }),
  read(reader) {
    const shared = KEYS.read(reader)
    const exclusive = reader.list(PESSIMISTIC_LOCK_ITEMS_MAX - shared.length, KEY.read)
    const left = PESSIMISTIC_LOCK_ITEMS_MAX - shared.length - exclusive.length
    return { shared, exclusive, spans: reader.list(left, KEY_SPAN.read) }
  }
})

const HOLDS_EXPIRY = 3

const REQUESTS = {
  acquire: variant(
    0,
    {
      /** Makes the expiry of its keys wait too. The transaction's reads then need a `holder`. */
      holdsExpiry: ifTag(HOLDS_EXPIRY, mark),
      /** With a `time` of 0, the leader assigns one. */
      priority: TRANSACTION_PRIORITY,
      /** Numbers the sets of the transaction. Repeating a request continues its wait. */
      number: varint
    },
    PESSIMISTIC_LOCK
  ),
  renew: variant(1, { id: varint }),
  release: variant(2, { id: varint })
}

/** `renew` and `release` apply to all sets of the transaction in the log. */
export type PessimisticLockRequest = UnionOf<typeof REQUESTS>
export type PessimisticLockAcquire = Extract<PessimisticLockRequest, { type: 'acquire' }>
export const PESSIMISTIC_LOCK_REQUEST = union(
  'type',
  REQUESTS,
  () => 'unknown type of a request for locks'
)

/** The reply to `acquire`. The other requests have an empty reply. */
export type PessimisticLockStatus = ValueOf<typeof PESSIMISTIC_LOCK_STATUS>
export const PESSIMISTIC_LOCK_STATUS = struct({ time: varint }, flagsByte(), {
  isGranted: bit(1),
  /** Whether the set had to wait for another transaction. */
  isContended: bit(2),
  /** Ignored. A node of 0.6.0 sets it while the set waits for a logged lock. */
  mustWaitAlone: ifBit(4, mark)
})

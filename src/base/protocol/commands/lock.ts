import { boolean, figure, list, text, type ValueOf, varint, within } from '../encoding/layout.ts'
import {
  bit,
  flagsByte,
  ifBit,
  ifFields,
  mark,
  rule,
  struct,
  trailing
} from '../encoding/struct.ts'
import { type UnionOf, union, variant } from '../encoding/union.ts'
import { KEY, readKey } from '../keys/operation.ts'
import {
  LOCK_BATCH_MAX,
  LOCK_OWNER_BYTES_MAX,
  LOCK_TTL_MS_MAX,
  LOCK_TTL_MS_MIN,
  PRINCIPAL_LENGTH_MAX,
  SEMAPHORE_LIMIT_MAX
} from '../limits.ts'
import type { Codec } from './operation-codec.ts'

const TTL_MS = within(
  varint,
  [LOCK_TTL_MS_MIN, LOCK_TTL_MS_MAX],
  (ms) => `the lock ttl is ${ms} ms; it must be ${LOCK_TTL_MS_MIN} to ${LOCK_TTL_MS_MAX} ms`
)

export const SEMAPHORE_LIMIT = within(
  varint,
  [1, SEMAPHORE_LIMIT_MAX],
  (limit) => `the limit of the lock is ${limit}; it must be 1 to ${SEMAPHORE_LIMIT_MAX}`
)

const BATCH_LENGTH = within(
  varint,
  [1, LOCK_BATCH_MAX],
  (length) => `the command has ${length} lock entries; expected 1 to ${LOCK_BATCH_MAX}`
)

/** Identifies a lock. Each key has two: one for the lock API, and an internal one. */
export type LockName = ValueOf<typeof LOCK_NAME>
export const LOCK_NAME = struct(flagsByte(), {
  /** True for a transaction's pessimistic lock, which blocks other writers of the key. */
  isInternal: bit(1),
  key: KEY
})

/**
 * Identifies a lock holder by its fencing token, or a waiter by its ticket. Tokens and tickets are
 * taken from the group's revision counter, so they are unique and increasing.
 */
export type LockEntryId = ValueOf<typeof LOCK_ENTRY_ID>
export const LOCK_ENTRY_ID = struct(LOCK_NAME, { number: varint })

export interface LockEnd {
  /**
   * The cluster time at which a holder loses the lock even if its TTL lasts longer. A node sets it
   * to the expiry of a visitor's token.
   */
  readonly endsAt?: number | undefined
}

export type Renewal = ValueOf<typeof RENEWAL>
const RENEWAL = struct(LOCK_ENTRY_ID, {
  /** If absent, the entry keeps its TTL. */
  ttlMs: ifBit(2, TTL_MS),
  /** Asks whether the key with the lock's name is leased to the holder. */
  checksKey: ifBit(4, mark),
  /**
   * See LockEnd. It can only postpone an end, because the holder may rely on the reply to another
   * renewal. A renewal without it removes the end of a holder. That of a waiter stays, because a
   * node renews the places of its HTTP callers.
   */
  endsAt: ifBit(32, varint)
})

export type LockExpiry = ValueOf<typeof LOCK_EXPIRY>
const LOCK_EXPIRY = struct(LOCK_ENTRY_ID, {
  /**
   * How often the holder or waiter had renewed when its TTL ran out. If it has renewed again since,
   * it does not expire.
   */
  renewals: varint
})

export type LockCheckpoint = ValueOf<typeof LOCK_CHECKPOINT>
const LOCK_CHECKPOINT = struct(LOCK_EXPIRY, {
  /** How much of the TTL was left when the leader proposed the command. */
  remainingMs: varint
})

const HAS_LIMIT = 8

const ACQUIRE = struct(
  LOCK_NAME,
  {
    shared: bit(2),
    /** Whether to join the queue if the lock is not available. */
    wait: bit(4),
    ttlMs: TTL_MS,
    /** A name that is shown to other clients. */
    owner: text(LOCK_OWNER_BYTES_MAX),
    /** Whose share of the lock table it uses. The leader sets this from the request. */
    principal: ifBit(16, text(PRINCIPAL_LENGTH_MAX)),
    /** See LockEnd. */
    endsAt: ifBit(32, varint)
  },
  rule(
    ({ isInternal, shared }: LockName & { shared: boolean }, flags) =>
      (flags & HAS_LIMIT) !== 0 && (isInternal || !shared) && 'only a shared lock can have a limit'
  ),
  /** Makes a shared lock a semaphore with at most this many holders. */
  { limit: ifBit(HAS_LIMIT, SEMAPHORE_LIMIT) }
)

/** It is written by hand for speed. */
const RELEASE: Codec<LockName & { readonly type: 'release'; readonly token: number }> = {
  tags: [18],
  size: ({ key }) => key.length + 16,
  write: (writer, { isInternal, key, token }) => writer.u8(+isInternal).bytes(key).varint(token),
  read(reader) {
    const isInternal = reader.boolean()
    return { type: 'release', isInternal, key: readKey(reader), token: reader.varint() }
  }
}

export type LockOperation = UnionOf<typeof LOCK_CODECS>
export const LOCK_CODECS = {
  acquire: variant(16, ACQUIRE),
  /** Restarts the TTL of each holder or waiter. All their locks must be in the same group. */
  renew: variant(17, { entries: list(BATCH_LENGTH, RENEWAL) }),
  release: RELEASE,
  /** Leaves the wait queue. Returns `granted` instead if the waiter has already got the lock. */
  leave: variant(19, LOCK_NAME, { ticket: varint }),
  /** Removes holders and waiters that did not renew within their TTL. Proposed by the leader. */
  expire: variant(20, { entries: list(BATCH_LENGTH, LOCK_EXPIRY) }),
  /** Stores remaining TTLs, from which the next leader continues. Proposed by the leader. */
  'checkpoint-locks': variant(75, { entries: list(BATCH_LENGTH, LOCK_CHECKPOINT) })
}

/** Sets `endsAt` in an acquire or in all entries of a renewal. */
export function withEnd(operation: LockOperation, endsAt: number): LockOperation {
  if (operation.type === 'acquire') return { ...operation, endsAt }
  if (operation.type !== 'renew') return operation
  return { ...operation, entries: operation.entries.map((entry) => ({ ...entry, endsAt })) }
}

/** The holder of a lock. If the lock is shared, this is the one that has held it longest. */
export type LockHolder = ValueOf<typeof LOCK_HOLDER>
const LOCK_HOLDER = struct({
  /** How long the lock has been held, measured in group time. */
  heldMs: figure,
  owner: text(LOCK_OWNER_BYTES_MAX)
})

/** The token is valid for at least `ttlMs` from when the acquire or last renewal was sent. */
export interface Granted {
  readonly type: 'granted'
  readonly token: number
  readonly ttlMs: number
}

const granted = (tag: number): Codec<Granted> => ({
  tags: [tag],
  size: () => 17,
  write: (writer, { token, ttlMs }) => writer.varint(token).varint(ttlMs),
  read: (reader) => ({ type: 'granted', token: reader.varint(), ttlMs: reader.varint() })
})

export type Lost = Extract<LockResult, { type: 'lost' }>

export interface Held {
  readonly type: 'held'
  /** Set only for a renewal with `checksKey`. */
  readonly isKeyUnleased?: true
  /** As in `Granted`, and set only for a holder with `endsAt`. */
  readonly ttlMs?: number | undefined
}

const HELD_TAG = { plain: 1, unleased: 5, ending: 6 } as const

const HELD: Codec<Held> = {
  tags: [HELD_TAG.plain, HELD_TAG.unleased, HELD_TAG.ending],
  tagOf: ({ ttlMs, isKeyUnleased }) =>
    ttlMs !== undefined ? HELD_TAG.ending : isKeyUnleased ? HELD_TAG.unleased : HELD_TAG.plain,
  size: () => 10,
  write(writer, { ttlMs, isKeyUnleased }) {
    if (ttlMs !== undefined) writer.varint(ttlMs).u8(isKeyUnleased ? 1 : 0)
  },
  read(reader, tag) {
    const end = tag === HELD_TAG.ending && { ttlMs: reader.varint() }
    const isUnleased = end ? reader.boolean() : tag === HELD_TAG.unleased
    return { type: 'held', ...end, ...(isUnleased && { isKeyUnleased: true }) }
  }
}

export type RenewalStatus = ValueOf<typeof RENEWAL_STATUS>
const RENEWAL_STATUS = union(
  'type',
  {
    held: HELD,
    queued: variant(2, { ahead: varint }),
    /** The waiter now holds the lock, and uses the token instead of its ticket. */
    granted: granted(3),
    lost: variant(4)
  },
  (tag) => `unknown renewal status ${tag}`
)
const STATUSES = list(LOCK_BATCH_MAX, RENEWAL_STATUS)
const RENEWED = 21

export type LockResult = UnionOf<typeof LOCK_RESULTS>
export const LOCK_RESULTS = {
  granted: granted(17),
  /** The caller is queued behind `ahead` other waiters. */
  waiting: variant(18, { ticket: varint, ahead: varint, holder: LOCK_HOLDER }),
  /** The lock is not available, and the caller did not want to wait. */
  locked: variant(19, { holder: LOCK_HOLDER }),
  /** The lock or the group has reached its limit of holders and waiters. */
  full: variant(20),
  /** One status for each entry of the request, in the same order. */
  renewed: variant(RENEWED, { statuses: STATUSES }),
  released: variant(22),
  /** The caller left the queue without getting the lock. */
  left: variant(23, { holder: LOCK_HOLDER }),
  /** The holder or waiter no longer exists: it released the lock, left the queue or expired. */
  lost: variant(24)
}

const FIRST_HOLDER = struct(
  {
    /** The holder's fencing token. Other holders of a shared lock may have higher tokens. */
    token: varint,
    /** The remaining TTL on the leader's clock. */
    expiresInMs: figure,
    shared: boolean
  },
  LOCK_HOLDER,
  /** Set for a semaphore. */
  { limit: trailing(SEMAPHORE_LIMIT) }
)

export type LockView = ValueOf<typeof LOCK_VIEW>
export const LOCK_VIEW = struct({
  /** The token of the latest grant, or 0 if none is stored. */
  token: varint,
  waiters: varint,
  holders: varint,
  /** Absent if the lock is free. */
  held: ifFields(({ holders }: { holders: number }) => holders > 0, FIRST_HOLDER)
})

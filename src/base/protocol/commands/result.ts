import { Malformed } from '../bytes.ts'
import {
  bytes,
  choice,
  constant,
  layout,
  list,
  maybe,
  signed,
  text,
  type ValueOf,
  varint
} from '../encoding/layout.ts'
import { notEncoded, optional, struct } from '../encoding/struct.ts'
import { type UnionOf, union, variant } from '../encoding/union.ts'
import type { Stamp } from '../history/stamp.ts'
import { type GroupId, HEX_ID } from '../ids.ts'
import {
  BATCH_WRITES_MAX,
  PART_OPERATIONS_MAX,
  ROUND_MEMBERS_MAX,
  TRANSACTION_BYTES_MAX,
  TRANSACTION_GROUPS_MAX
} from '../limits.ts'
import { CLEARED } from './clear.ts'
import { LOCK_RESULTS } from './lock.ts'
import type { Codec } from './operation-codec.ts'

// The codecs of the usual results are written by hand for speed.

/**
 * The writes of a batch of Redis commands share one revision, except those over an expired key,
 * which follow its expiry. The batch names these in its result, or the `apply-chunk` that applies
 * them does. Neither result is stored, and the field is not encoded.
 */
export interface LaterRevisions {
  readonly laterRevisions?: readonly { readonly key: Uint8Array; readonly revision: number }[]
}

/** The fields of an increment that would have crossed a bound describe the counter without it. */
export type OutOfBounds = ValueOf<typeof OUT_OF_BOUNDS>
export const OUT_OF_BOUNDS = struct({
  type: constant('out-of-bounds'),
  value: signed,
  expiresInMs: optional(varint)
})

/**
 * - `reused`: the idempotency key belongs to a different request.
 * - `full`: the partition cannot store more idempotency keys.
 * - `late`: the request has not run before, and its `notAfter` has passed.
 * - `early`: `notAfter` is too far ahead of group time, so a clock is wrong.
 */
export type NotRunReason = (typeof NOT_RUN_REASONS)[number]
const NOT_RUN_REASONS = ['reused', 'full', 'late', 'early'] as const

export interface Revised<Type> {
  readonly type: Type
  readonly revision: number
}

const revised = <const Type>(type: Type, tag: number): Codec<Revised<Type>> => ({
  tags: [tag],
  size: () => 9,
  write: (writer, { revision }) => writer.varint(revision),
  read: (reader) => ({ type, revision: reader.varint() })
})

export interface Counted extends Revised<'counted'> {
  readonly value: number
  /** The key's remaining TTL at the time of the log entry, if it has a TTL. */
  readonly expiresInMs?: number
}

const COUNTED_TAG = { lasting: 4, expiring: 10 } as const

const COUNTED: Codec<Counted> = {
  tags: [COUNTED_TAG.lasting, COUNTED_TAG.expiring],
  tagOf: ({ expiresInMs }) => COUNTED_TAG[expiresInMs === undefined ? 'lasting' : 'expiring'],
  size: () => 26,
  write(writer, { value, revision, expiresInMs }) {
    writer.signed(value).varint(revision)
    if (expiresInMs !== undefined) writer.varint(expiresInMs)
  },
  read(reader, tag) {
    const counted = { type: 'counted', value: reader.signed(), revision: reader.varint() } as const
    return tag === COUNTED_TAG.lasting ? counted : { ...counted, expiresInMs: reader.varint() }
  }
}

/** The result of a command that affects at most one key. */
export type KeyResult = UnionOf<typeof KEY_RESULTS>
const KEY_RESULTS = {
  written: revised('written', 1) as Codec<Revised<'written'> & LaterRevisions>,
  deleted: revised('deleted', 2),
  /** The key to delete or touch does not exist. */
  absent: variant(3),
  counted: COUNTED,
  /** `ifRevision` did not match. `revision` is the key's revision, or 0 if the key is absent. */
  conflict: revised('conflict', 5),
  'not-a-number': variant(6),
  done: variant(7, {
    /** The grants that an `expire` has ended. */
    expiredTokens: notEncoded<readonly number[]>(),
    laterRevisions: notEncoded<LaterRevisions['laterRevisions']>()
  }),
  /**
   * The command is invalid for this group. `reason` is stored in the session and is part of the
   * state digest, so all versions must produce exactly the same text.
   */
  refused: variant(8, { reason: text() }),
  /** A request with an idempotency key was not run, and never will be under this `seq`. */
  'not-run': variant(9, {
    why: choice(NOT_RUN_REASONS, 'unknown reason code in a "not-run" result')
  }),
  'out-of-bounds': variant(48, OUT_OF_BOUNDS)
}

const unknownResult = (tag: number): string => `unknown result ${tag}`
const KEY_RESULT = union('type', KEY_RESULTS, unknownResult)

/** The result of one write of a batch, and the index at which its partition has applied it. */
export interface BatchedResult {
  readonly applied: number
  readonly result: KeyResult
}

/** Layout: the index and the result, or only 0 for a skipped write. */
const BATCHED_RESULT = layout<BatchedResult | undefined>({
  size: 34,
  write(writer, batched) {
    writer.varint(batched?.applied ?? 0)
    if (batched !== undefined) KEY_RESULT.write(writer, batched.result)
  },
  read(reader) {
    const applied = reader.varint()
    return applied === 0 ? undefined : { applied, result: KEY_RESULT.read(reader) }
  }
})

/** A participant's yes vote in two-phase commit. */
export interface Vote {
  readonly group: GroupId
  /** The log index at which the participant prepared the transaction. */
  readonly applied: number
  /** One result for each write, in order. */
  readonly results: readonly KeyResult[]
}

export const VOTE = layout<Vote>({
  size: ({ results }) => 24 + 26 * results.length,
  write(writer, { group, applied, results }) {
    writer.varint(group).varint(applied).varint(results.length)
    for (const result of results) KEY_RESULT.write(writer, result)
  },
  read: (reader) => ({
    group: reader.varint(),
    applied: reader.varint(),
    results: reader.list(PART_OPERATIONS_MAX, KEY_RESULT.read)
  })
})
const VOTES = list(TRANSACTION_GROUPS_MAX, VOTE)

/**
 * Why a transaction was aborted. These strings are part of the wire format.
 * - `moved`: a check failed.
 * - `blocked`: another transaction holds one of the keys.
 * - `not_a_number`: an increment found a non-integer value, or would overflow.
 * - `absent`: a touch found no key.
 * - `ended`: the transaction blocked others for too long, or lost its coordinator.
 * - `overloaded`: a group reached its limit of sessions or transactions.
 * - `fenced`: a required lock is not held with the given token.
 * - `guarded`: another transaction has a pessimistic lock on one of the keys.
 * - `out_of_bounds`: an increment would have crossed a bound.
 * - `lease_full`: a lock grant has reached its limit of leased keys.
 */
export type AbortCode = (typeof ABORT_REASONS)[number]

export type AbortReason = Exclude<AbortCode, 'out_of_bounds'> | CrossedBound

/** The increment is the write number `index` of the transaction's part in `group`. */
export type CrossedBound = ValueOf<typeof CROSSED_BOUND>
const CROSSED_BOUND = struct({ group: varint, index: varint }, OUT_OF_BOUNDS)

export const abortCodeOf = (why: AbortCode | OutOfBounds): AbortCode =>
  typeof why === 'string' ? why : 'out_of_bounds'

export const ABORT_REASONS = [
  'moved',
  'blocked',
  'not_a_number',
  'absent',
  'ended',
  'overloaded',
  'fenced',
  'guarded',
  'out_of_bounds',
  'lease_full'
] as const

export const ABORT_REASON = layout<AbortReason>({
  size: 64,
  write(writer, why) {
    writer.text(abortCodeOf(why))
    if (typeof why !== 'string') CROSSED_BOUND.write(writer, why)
  },
  read(reader) {
    const code = reader.text(32)
    const why = ABORT_REASONS.find((reason) => reason === code)
    if (why === undefined) throw new Malformed(`unknown abort reason ${JSON.stringify(code)}`)
    return why === 'out_of_bounds' ? CROSSED_BOUND.read(reader) : why
  }
})

export interface Decision {
  readonly committed: boolean
  /** The stamp of the commit, in a RESOLVE and in the result of an ABORT that came too late. */
  readonly stamp?: Stamp | undefined
}

const STAMPED_COMMIT = 2

/** Layout: 0 if aborted, 1 if committed, or 2 and the stamp, which needs cluster version 4. */
export const DECISION = layout<Decision>({
  size: 9,
  write(writer, { committed, stamp }) {
    if (committed && stamp) writer.u8(STAMPED_COMMIT).varint(stamp)
    else writer.u8(committed ? 1 : 0)
  },
  read(reader) {
    const kind = reader.u8()
    if (kind < STAMPED_COMMIT) return { committed: kind === 1 }
    const stamp = kind === STAMPED_COMMIT ? reader.varint() : 0
    if (stamp === 0) throw new Malformed('invalid decision')
    return { committed: true, stamp }
  }
})

const PREPARED: Codec<{ readonly type: 'prepared'; readonly vote: Vote }> = {
  tags: [11],
  size: ({ vote }) => VOTE.size(vote),
  write: (writer, { vote }) => VOTE.write(writer, vote),
  read: (reader) => ({ type: 'prepared', vote: VOTE.read(reader) })
}

const TRANSACTED: Codec<{ readonly type: 'transacted'; readonly votes: readonly Vote[] }> = {
  tags: [12],
  size: ({ votes }) => VOTES.size(votes),
  write: (writer, { votes }) => VOTES.write(writer, votes),
  read: (reader) => ({ type: 'transacted', votes: VOTES.read(reader) })
}

/**
 * What a step of a round has done with a member: its votes if its chain has passed, or why it has
 * failed. Undefined if only other members of its chain have failed.
 */
export type Ballot = readonly Vote[] | AbortReason | undefined

export const isYes = (ballot: Ballot): ballot is readonly Vote[] => Array.isArray(ballot)

const FAILURE = maybe(ABORT_REASON)
const BALLOT = layout<Ballot>({
  size: (ballot) => 1 + (isYes(ballot) ? VOTES.size(ballot) : FAILURE.size(ballot)),
  write(writer, ballot) {
    if (isYes(ballot)) VOTES.write(writer.u8(1), ballot)
    else FAILURE.write(writer.u8(0), ballot)
  },
  read: (reader) => (reader.boolean() ? VOTES : FAILURE).read(reader)
})

export type TransactionResult = UnionOf<typeof TRANSACTION_RESULTS>
const TRANSACTION_RESULTS = {
  /** This group's checks passed, and its keys stay locked until the decision. */
  prepared: PREPARED,
  /** The whole transaction is committed. One vote for each part, in the order of the parts. */
  transacted: TRANSACTED,
  /** The transaction changed nothing, and never will under this sequence number. */
  aborted: variant(13, { why: ABORT_REASON }),
  /** One ballot for each member of a round's PREPARE or DECIDE. Its session stores none of them. */
  voted: variant(26, { ballots: list(ROUND_MEMBERS_MAX, BALLOT) }),
  /** Only whether the transaction committed, without its results or abort reason. */
  ended: variant(14, DECISION),
  pending: variant(15),
  /** No outcome is stored, for example because the client has acknowledged it. */
  gone: variant(16),
  /** Returned to a retry whose idempotency key belongs to a committed transaction. */
  known: variant(25, {
    session: HEX_ID,
    seq: varint,
    /** In any order. */
    votes: VOTES,
    responseData: bytes(TRANSACTION_BYTES_MAX)
  }),
  /** Returned to a claim: only the partition `anchor` may run the request, and has its result. */
  anchored: variant(28, { anchor: varint })
}

/** The result of a command. The session stores the result until the client acknowledges it. */
export type Result = ValueOf<typeof RESULT>
export const RESULT = union(
  'type',
  {
    ...KEY_RESULTS,
    ...TRANSACTION_RESULTS,
    ...LOCK_RESULTS,
    /** One element for each write of a batch. It is undefined if the write was skipped. */
    batched: variant(27, { results: list(BATCH_WRITES_MAX, BATCHED_RESULT) }),
    cleared: CLEARED,
    /** The encoded replies to the Redis commands of an `evaluate` command. */
    evaluated: variant(40, { replies: bytes() })
  },
  unknownResult
)

export type ClearResult = Extract<Result, { type: 'cleared' }>
export type NotRunResult = Extract<Result, { type: 'not-run' }>
export type StoredTransactionResult = Extract<Result, { type: 'known' }>

/** What is stored under an idempotency key. */
export const STORED_RESULT = union(
  'type',
  { ...KEY_RESULTS, known: TRANSACTION_RESULTS.known, anchored: TRANSACTION_RESULTS.anchored },
  unknownResult
)

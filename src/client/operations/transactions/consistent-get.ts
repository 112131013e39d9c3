import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { TransactionRef } from '../../../base/protocol/commit/transaction.ts'
import { failure, type OrFailure } from '../../../base/protocol/errors.ts'
import { TRANSACTION_OPERATIONS_MAX } from '../../../base/protocol/limits.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import type { AbortCause, ObservedGroup, RequestOptions } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { checkSnapshot } from './read-checks.ts'
import { type ReadQuery, readAll } from './read-keys.ts'
import { TransactionRetries } from './transaction-retries.ts'
import {
  distinct,
  nameOfKey,
  type ReadSet,
  revisionChecks,
  sharedModes
} from './transaction-steps.ts'

/** If the keys have changed this often before their check, the read takes pessimistic locks. */
const ATTEMPTS_MAX = 5
/** With more keys, it takes them after the first change. */
const OPTIMISTIC_KEYS_MAX = 64

/** In the order of the keys. */
type Records = readonly (ReadRecord | undefined)[]

export type ReadManyOutcome = OrFailure<{ readonly records: Records }>

export type SnapshotOutcome = OrFailure<{
  readonly records: Records
  readonly groups: readonly ObservedGroup[]
}>

export interface ValidReads {
  readonly reads: ReadSet
  readonly groups: readonly ObservedGroup[]
  /** The transaction that validated the reads, if one was needed. */
  readonly id?: TransactionRef
}

type Validation = Coroutine<OrFailure<ValidReads>>

/** Reads the records in the order of `keys`. Strong reads all come from one point in time. */
export function readMany(
  context: CallContext,
  { keys, consistency }: ReadQuery,
  options: RequestOptions,
  done: (read: ReadManyOutcome) => void
): Cancel {
  if (consistency === 'strong') return readSnapshot(context, keys, options, done)
  const loop = new TransactionRetries(context, options)
  return loop.run(readAll(loop, { keys: distinct(keys), consistency }), (all) =>
    done(all.ok ? { ok: true, records: recordsOf(keys, all.reads) } : all)
  )
}

/**
 * Reads keys at one point in time. Within a log, one request does that. Otherwise each log is asked
 * afterwards whether its keys have changed, because the store keeps no old versions and read intents
 * would cost log syncs.
 */
export function readSnapshot(
  context: CallContext,
  keys: readonly Uint8Array[],
  options: RequestOptions,
  done: (outcome: SnapshotOutcome) => void
): Cancel {
  const loop = new TransactionRetries(context, options)
  return loop.run(readAndValidate(loop, distinct(keys)), (valid) =>
    done(
      valid.ok ? { ok: true, records: recordsOf(keys, valid.reads), groups: valid.groups } : valid
    )
  )
}

const recordsOf = (keys: readonly Uint8Array[], reads: ReadSet): Records =>
  keys.map((key) => reads.get(nameOfKey(key))?.record)

function* readAndValidate(loop: TransactionRetries, keys: readonly Uint8Array[]): Validation {
  if (keys.length > TRANSACTION_OPERATIONS_MAX) {
    const message = `the read has ${keys.length} keys; the maximum is ${TRANSACTION_OPERATIONS_MAX}`
    return { ok: false, failure: failure('too_large', message) }
  }
  const first = yield* readAll(loop, { keys, consistency: 'strong' })
  return first.ok ? yield* validateReads(loop, first.reads) : first
}

/**
 * Turns strong reads into a snapshot, for which it may have to repeat them, in the end under locks.
 * If their check fails even then, a transaction validates them. That is the last resort, because
 * other transactions' pending writes often block it.
 */
export function* validateReads(loop: TransactionRetries, first: ReadSet): Validation {
  let isLocked = false
  for (let reads = first, attempts = 1; ; attempts++) {
    const checked = yield* checkSnapshot(loop, { keys: reads, scanned: [] })
    if (!checked.ok) return checked
    if (checked.verdict === 'current') return { ok: true, reads, groups: groupsOf(reads) }
    let why: AbortCause = 'moved'
    if (isLocked) {
      probe('operations: a transaction validates a snapshot')
      const outcome = yield* loop.transact({ checks: revisionChecks(reads.values()), writes: [] })
      if (!outcome.ok) return outcome
      const { decision, groups, id } = outcome
      if (decision.type === 'committed')
        return { ok: true, reads, groups: groupsOf(reads, groups), id }
      why = decision.why
    }
    const keys = Array.from(reads.values(), ({ key }) => key)
    isLocked ||= keys.length > OPTIMISTIC_KEYS_MAX || loop.isLate || attempts >= ATTEMPTS_MAX
    // Without locks, a back-off would only give the keys more time to change.
    const failed = isLocked ? yield* loop.retry(why, sharedModes(keys), true) : undefined
    if (failed !== undefined) return { ok: false, failure: failed }
    const next = yield* readAll(loop, { keys, consistency: 'strong' })
    if (!next.ok) return next
    reads = next.reads
  }
}

/** The highest applied index of each group, sorted by group. */
export function groupsOf(
  reads: ReadSet,
  more: readonly ObservedGroup[] = []
): readonly ObservedGroup[] {
  const highest = new Map<number, number>()
  for (const { group, applied } of [...reads.values(), ...more]) {
    highest.set(group, Math.max(applied, highest.get(group) ?? 0))
  }
  return [...highest].sort(([a], [b]) => a - b).map(([group, applied]) => ({ group, applied }))
}

import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, inParallel } from '../../../base/platform/coroutine.ts'
import { logOf, placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { TransactionRef } from '../../../base/protocol/commit/transaction.ts'
import { type Failure, failure, type OrFailure } from '../../../base/protocol/errors.ts'
import { TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../../../base/protocol/limits.ts'
import type { Consistency } from '../../../base/protocol/links/request.ts'
import { MANY_KEY_BYTES_MAX, totalBytes } from '../../../base/protocol/reads/get-many.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { ObservedGroup, RequestOptions } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { TransactionRetries } from './transaction-retries.ts'
import {
  distinct,
  nameOfKey,
  type ReadKey,
  type ReadSet,
  revisionChecks,
  sharedModes
} from './transaction-steps.ts'

/**
 * The maximum number of rereads. If the keys are still changing after that, the read takes
 * pessimistic locks. With many keys, it takes them after the first reread.
 */
const REREADS_MAX = 5

const READS_IN_FLIGHT_MAX = 64
/**
 * For keys that were read before, and so are known to fit. Fewer round trips give them less time to
 * change, or keep writers waiting for less long.
 */
const REREADS_IN_FLIGHT_MAX = 256
/** Over a longer round trip, a read sends more at once, to finish within its pessimistic locks. */
const PESSIMISTIC_ROUND_MS = 100
const CANNOT_HOLD = failure('overloaded', 'the node cannot hold the values now')

/** In the order of the keys. */
type Records = readonly (ReadRecord | undefined)[]

export type ReadManyOutcome = OrFailure<{ readonly records: Records }>

export type SnapshotOutcome = OrFailure<{
  readonly records: Records
  readonly groups: readonly ObservedGroup[]
}>

export type ReadAllOutcome = OrFailure<{ readonly reads: ReadSet }>

export interface ValidReads {
  readonly reads: ReadSet
  readonly groups: readonly ObservedGroup[]
  /** The transaction that validated the reads, if one was needed. */
  readonly id?: TransactionRef
}

type Validation = Coroutine<OrFailure<ValidReads>>

interface ReadQuery {
  readonly keys: readonly Uint8Array[]
  readonly consistency: Consistency
  readonly isReread?: boolean
}

/** Reads the records in the order of `keys`. Strong reads all come from one point in time. */
export function readMany(
  context: CallContext,
  { keys, consistency }: Pick<ReadQuery, 'keys' | 'consistency'>,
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
 * Reads keys at one point in time. Within a log, its leader does that in one request. Otherwise the
 * keys are read twice and their revisions compared, because the store keeps no old versions and
 * read intents would cost log syncs.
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
  const first = yield* readTogether(loop, keys)
  return first.ok ? yield* validateReads(loop, first.reads) : first
}

/**
 * Turns strong reads into a snapshot. If a second round of reads finds no change, all values were
 * current between the last reply of the first round and the first request of the second.
 */
export function* validateReads(loop: TransactionRetries, reads: ReadSet): Validation {
  const isAtomic = reads.size <= 1 || [...reads.values()].every((read) => read.isOfSnapshot)
  if (isAtomic) return asValid(reads)
  const keys = [...reads.values()].map(({ key }) => key)
  // No back-off: it would only give the keys more time to change.
  for (let last = reads, rereads = 1; ; rereads++) {
    const next = yield* reread(loop, keys)
    if (!next.ok) return next
    if (isUnchanged(last, next.reads)) return asValid(next.reads)
    const isCostly = keys.length > READS_IN_FLIGHT_MAX || loop.isLate
    if (isCostly || rereads >= REREADS_MAX) return yield* readUnderLocks(loop, keys)
    last = next.reads
  }
}

/**
 * Waits until nobody else writes the keys, and reads them twice. If the two reads differ, a
 * transaction validates the second. That is the last resort, because other transactions' pending
 * writes often block it.
 */
function* readUnderLocks(loop: TransactionRetries, keys: readonly Uint8Array[]): Validation {
  const modes = sharedModes(keys)
  let failed = yield* loop.retry('moved', modes, true)
  while (failed === undefined) {
    const first = yield* reread(loop, keys)
    if (!first.ok) return first
    const second = yield* reread(loop, keys)
    if (!second.ok) return second
    const { reads } = second
    if (isUnchanged(first.reads, reads)) return asValid(reads)
    probe('operations: a transaction validates a snapshot')
    const outcome = yield* loop.transact({ checks: revisionChecks(keys, reads), writes: [] })
    if (!outcome.ok) return { ok: false, failure: asReadFailure(outcome.failure) }
    const { decision, groups, id } = outcome
    if (decision.type === 'committed')
      return { ok: true, reads, groups: groupsOf(reads, groups), id }
    failed = yield* loop.retry(decision.why, modes)
  }
  return { ok: false, failure: failed }
}

const reread = (loop: TransactionRetries, keys: readonly Uint8Array[]) =>
  readAll(loop, { keys, consistency: 'strong', isReread: true })

const asValid = (reads: ReadSet) => ({ ok: true, reads, groups: groupsOf(reads) }) as const

export const toReadSet = (keysRead: readonly ReadKey[]): ReadSet =>
  new Map(keysRead.map((read) => [nameOfKey(read.key), read]))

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

/**
 * Whether no key changed between two rounds of reads. Revisions never repeat, so comparing them
 * suffices for existing keys. A missing key must have been absent since the first round.
 */
export function isUnchanged(first: ReadSet, second: ReadSet): boolean {
  for (const [name, { record, applied }] of first) {
    const { absentSince = Number.POSITIVE_INFINITY } = second.get(name) ?? {}
    if (record === undefined && absentSince > applied) return false
  }
  return hasSameRevisions(first, second)
}

/**
 * Whether each key has the same revision in both read sets. Unlike `isUnchanged`, does not detect a
 * key that was created and deleted between the reads.
 */
export function hasSameRevisions(first: ReadSet, second: ReadSet): boolean {
  return [...first].every(([name, { record }]) => {
    const now = second.get(name)
    return now !== undefined && now.record?.revision === record?.revision
  })
}

/** Turns an unknown outcome into a `timeout`, since a read cannot have changed anything. */
export function asReadFailure(failed: Failure): Failure {
  return failed.outcome === 'unknown' ? failure('timeout', failed.message) : failed
}

/** Like a strong `readAll`, but first tries one request, whose reads need no validation. */
export function* readTogether(
  loop: TransactionRetries,
  keys: readonly Uint8Array[]
): Coroutine<ReadAllOutcome> {
  const fits = fitsOneRequest(loop.context.map, keys)
  const outcome = fits ? yield* loop.call({ kind: 'get-many', keys }) : undefined
  if (outcome?.ok === false) return outcome
  if (!outcome?.reads.length) return yield* readAll(loop, { keys, consistency: 'strong' })
  const bytes = totalBytes(outcome.reads.flatMap(({ record }) => record?.value ?? []))
  if (loop.options.mayHold?.(bytes) === false) return { ok: false, failure: CANNOT_HOLD }
  const keysRead = outcome.reads.map((read, i) => ({
    ...read,
    key: keys[i] as Uint8Array,
    isOfSnapshot: true
  }))
  return { ok: true, reads: toReadSet(keysRead) }
}

function fitsOneRequest(map: ClusterMap | undefined, keys: readonly Uint8Array[]): boolean {
  if (map === undefined) return false
  if (keys.length < 2 || keys.length > TRANSACTION_OPERATIONS_MAX) return false
  const logs = keys.map((key) => logOfKey(map, key))
  return logs.every((log) => log === logs[0]) && totalBytes(keys) <= MANY_KEY_BYTES_MAX
}

export function logOfKey(map: ClusterMap, key: Uint8Array): ReturnType<typeof logOf> | undefined {
  const placement = placementOf(map, groupOf(key, map.settings.partitions))
  return placement && logOf(placement)
}

/** Reads the keys concurrently. The first failure cancels the remaining reads. */
export function* readAll(
  loop: TransactionRetries,
  { keys, consistency, isReread }: ReadQuery
): Coroutine<ReadAllOutcome> {
  if (loop.isPessimistic) yield* loop.lockForReading(keys)
  const scale = Math.max(1, loop.leaderRoundTripMs / PESSIMISTIC_ROUND_MS)
  const inFlightMax =
    isReread || loop.isPessimistic ? REREADS_IN_FLIGHT_MAX * scale : READS_IN_FLIGHT_MAX
  const keysRead: ReadKey[] = []
  let completed = 0
  let bytes = 0
  const get = (key: Uint8Array) => loop.call({ kind: 'get', key, consistency, holder: loop.holder })
  const failed = yield* inParallel(keys, inFlightMax, get, (outcome, index) => {
    if (!outcome.ok) return outcome.failure
    const { record, group, applied, absentSince } = outcome
    const absence = absentSince === undefined ? {} : { absentSince }
    keysRead[index] = { key: keys[index] as Uint8Array, record, group, applied, ...absence }
    bytes += record?.value.length ?? 0
    if (bytes > TRANSACTION_BYTES_MAX) return tooManyBytes(bytes)
    const expectedBytes = Math.min((bytes / ++completed) * keys.length, TRANSACTION_BYTES_MAX)
    return loop.options.mayHold?.(bytes, expectedBytes) === false ? CANNOT_HOLD : undefined
  })
  return failed ? { ok: false, failure: failed } : { ok: true, reads: toReadSet(keysRead) }
}

function tooManyBytes(bytes: number): Failure {
  const limit = `the maximum for one read is ${TRANSACTION_BYTES_MAX}. Read fewer keys at a time`
  return failure('too_large', `the values have at least ${bytes} bytes; ${limit}`)
}

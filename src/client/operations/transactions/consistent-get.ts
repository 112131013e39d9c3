import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { logOf, placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { TransactionRef } from '../../../base/protocol/commit/transaction.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../../../base/protocol/limits.ts'
import type { Consistency } from '../../../base/protocol/links/request.ts'
import { MANY_KEY_BYTES_MAX, totalBytes } from '../../../base/protocol/reads/get-many.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type {
  CallFailure,
  CallOutcome,
  ObservedGroup,
  RequestOptions,
  Transacted
} from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import type { KeyModes } from '../order/key-table.ts'
import { type OnReady, TransactionRetries } from './transaction-retries.ts'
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

/** The records at one point in time, in the order of the keys. */
export type SnapshotOutcome =
  | {
      readonly ok: true
      readonly records: readonly (ReadRecord | undefined)[]
      readonly groups: readonly ObservedGroup[]
    }
  | { readonly ok: false; readonly failure: Failure }

type Validation =
  | {
      readonly ok: true
      readonly reads: ReadSet
      readonly groups: readonly ObservedGroup[]
      /** The transaction that validated the reads, if one was needed. */
      readonly id: TransactionRef | undefined
    }
  | { readonly ok: false; readonly failure: Failure }

/** `keysRead` is in the order of the requested keys. */
export type ReadAllOutcome =
  | { readonly ok: true; readonly keysRead: readonly ReadKey[] }
  | { readonly ok: false; readonly failure: Failure }

interface ReadQuery {
  readonly keys: readonly Uint8Array[]
  readonly consistency: Consistency
  readonly isReread?: boolean
}

export type ReadManyOutcome =
  | { readonly ok: true; readonly records: readonly (ReadRecord | undefined)[] }
  | { readonly ok: false; readonly failure: Failure }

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
  const distinctKeys = distinct(keys)
  if (distinctKeys.length > TRANSACTION_OPERATIONS_MAX) {
    const count = distinctKeys.length
    const message = `the read has ${count} keys; the maximum is ${TRANSACTION_OPERATIONS_MAX}`
    done({ ok: false, failure: failure('too_large', message) })
    return () => {}
  }
  const loop = new TransactionRetries(context, options)
  const end = (validation: Validation): void => {
    loop.end()
    if (!validation.ok) done(validation)
    else {
      const records = keys.map((key) => validation.reads.get(nameOfKey(key))?.record)
      done({ ok: true, records, groups: validation.groups })
    }
  }
  readTogether(loop, distinctKeys, (first) => {
    if (first.ok) validateReads(loop, toReadSet(first.keysRead), end)
    else end(first)
  })
  return () => loop.cancel()
}

/**
 * Turns strong reads into a snapshot. If a second round of reads finds no change, all values were
 * current between the last reply of the first round and the first request of the second.
 */
export function validateReads(
  loop: TransactionRetries,
  reads: ReadSet,
  done: (validation: Validation) => void
): void {
  const isAtomic = reads.size <= 1 || [...reads.values()].every((read) => read.isOfSnapshot)
  if (isAtomic) done({ ok: true, reads, groups: groupsOf(reads), id: undefined })
  else new ReadValidator(loop, done).reread(reads)
}

class ReadValidator {
  readonly #loop: TransactionRetries
  readonly #done: (validation: Validation) => void
  #rereads = 0

  constructor(loop: TransactionRetries, done: (validation: Validation) => void) {
    this.#loop = loop
    this.#done = done
  }

  reread(first: ReadSet): void {
    this.#readAll(first, (second) => {
      if (isUnchanged(first, second)) this.#succeed(second, [], undefined)
      else this.#onChanged(second)
    })
  }

  #onChanged(reads: ReadSet): void {
    const loop = this.#loop
    const isCostly = reads.size > READS_IN_FLIGHT_MAX || loop.isLate
    const isExhausted = ++this.#rereads >= REREADS_MAX
    if (isExhausted || isCostly)
      this.#validateQueued(reads, (proceed) =>
        loop.retry('moved', modesOfReads(reads), proceed, true)
      )
    // No back-off: it would only give the keys more time to change.
    else this.reread(reads)
  }

  /**
   * Waits, through `acquire`, until no other transaction of this client writes the keys. Then reads
   * and validates them again.
   */
  #validateQueued(reads: ReadSet, acquire: (proceed: OnReady) => void): void {
    acquire((error) => {
      if (error !== undefined) this.#done({ ok: false, failure: error })
      else this.#readAll(reads, (next) => this.#rereadOrTransact(next))
    })
  }

  /**
   * Reads the keys once more. If the two reads differ, validates the second with a transaction.
   * That is the last resort, because other transactions' pending writes often block it.
   */
  #rereadOrTransact(first: ReadSet): void {
    this.#readAll(first, (second) => {
      if (isUnchanged(first, second)) this.#succeed(second, [], undefined)
      else this.#transact(second)
    })
  }

  #transact(reads: ReadSet): void {
    probe('operations: a transaction validates a snapshot')
    const keys = [...reads.values()].map(({ key }) => key)
    const work = { checks: revisionChecks(keys, reads), writes: [] }
    this.#loop.transact(work, (outcome) => this.#onOutcome(reads, outcome))
  }

  #onOutcome(reads: ReadSet, outcome: Transacted | CallFailure): void {
    if (!outcome.ok) {
      this.#done({ ok: false, failure: asReadFailure(outcome.failure) })
      return
    }
    const { decision, groups, id } = outcome
    if (decision.type === 'committed') {
      this.#succeed(reads, groups, id)
      return
    }
    const { why } = decision
    this.#validateQueued(reads, (proceed) => this.#loop.retry(why, modesOfReads(reads), proceed))
  }

  #succeed(reads: ReadSet, more: readonly ObservedGroup[], id: TransactionRef | undefined): void {
    this.#done({ ok: true, reads, groups: groupsOf(reads, more), id })
  }

  #readAll(reads: ReadSet, proceed: (reads: ReadSet) => void): void {
    const keys = [...reads.values()].map(({ key }) => key)
    readAll(this.#loop, { keys, consistency: 'strong', isReread: true }, (all) => {
      if (all.ok) proceed(toReadSet(all.keysRead))
      else this.#done(all)
    })
  }
}

function modesOfReads(reads: ReadSet): KeyModes {
  return sharedModes([...reads.values()].map(({ key }) => key))
}

export function toReadSet(keysRead: readonly ReadKey[]): ReadSet {
  return new Map(keysRead.map((read) => [nameOfKey(read.key), read]))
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
export function readTogether(
  loop: TransactionRetries,
  keys: readonly Uint8Array[],
  done: (all: ReadAllOutcome) => void
): void {
  const readEach = (): void => readAll(loop, { keys, consistency: 'strong' }, done)
  if (!fitsOneRequest(loop.context.map, keys)) return readEach()
  loop.call({ kind: 'get-many', keys }, (outcome) => {
    if (!outcome.ok) return done(outcome)
    const { reads } = outcome
    if (reads.length === 0) return readEach()
    const bytes = totalBytes(reads.flatMap(({ record }) => record?.value ?? []))
    if (loop.options.mayHold?.(bytes) === false) return done({ ok: false, failure: CANNOT_HOLD })
    const keysRead = reads.map((read, i) => ({
      ...read,
      key: keys[i] as Uint8Array,
      isOfSnapshot: true
    }))
    done({ ok: true, keysRead })
  })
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
export function readAll(
  loop: TransactionRetries,
  query: ReadQuery,
  done: (all: ReadAllOutcome) => void
): void {
  loop.beforeRead(query.keys, () => new ParallelReader(loop, query, done).advance())
}

class ParallelReader {
  readonly #loop: TransactionRetries
  readonly #query: ReadQuery
  readonly #done: (all: ReadAllOutcome) => void
  readonly #keysRead: ReadKey[] = []
  readonly #cancels = new Map<number, Cancel>()
  #next = 0
  #completed = 0
  #bytes = 0
  #isDone = false
  #isAdvancing = false

  constructor(loop: TransactionRetries, query: ReadQuery, done: (all: ReadAllOutcome) => void) {
    this.#loop = loop
    this.#query = query
    this.#done = done
  }

  advance(): void {
    // Avoids recursion when a read completes synchronously.
    if (this.#isAdvancing) return
    this.#isAdvancing = true
    const { keys } = this.#query
    const isReread = this.#query.isReread === true || this.#loop.isPessimistic
    const scale = Math.max(1, this.#loop.leaderRoundTripMs / PESSIMISTIC_ROUND_MS)
    const inFlightMax = isReread ? REREADS_IN_FLIGHT_MAX * scale : READS_IN_FLIGHT_MAX
    while (!this.#isDone && this.#next < keys.length && this.#inFlight < inFlightMax) {
      this.#read(this.#next++)
    }
    this.#isAdvancing = false
    if (this.#isDone || this.#completed < keys.length) return
    this.#isDone = true
    this.#done({ ok: true, keysRead: this.#keysRead })
  }

  get #inFlight(): number {
    return this.#next - this.#completed
  }

  #read(index: number): void {
    const key = this.#query.keys[index] as Uint8Array
    const { consistency } = this.#query
    let isDone = false
    const { holder } = this.#loop
    const cancel = this.#loop.call({ kind: 'get', key, consistency, holder }, (outcome) => {
      isDone = true
      this.#cancels.delete(index)
      this.#completed++
      if (!this.#isDone) this.#onOutcome(index, outcome)
    })
    if (!isDone) this.#cancels.set(index, cancel)
  }

  #onOutcome(index: number, outcome: CallOutcome<'get'>): void {
    if (!outcome.ok) {
      this.#fail(outcome.failure)
      return
    }
    const { record, group, applied, absentSince } = outcome
    this.#bytes += record?.value.length ?? 0
    if (this.#bytes > TRANSACTION_BYTES_MAX) {
      const message =
        `the values have at least ${this.#bytes} bytes; the maximum for one read is ` +
        `${TRANSACTION_BYTES_MAX}. Read fewer keys at a time`
      this.#fail(failure('too_large', message))
      return
    }
    const expectedBytes = (this.#bytes / this.#completed) * this.#query.keys.length
    const { mayHold } = this.#loop.options
    if (mayHold?.(this.#bytes, Math.min(expectedBytes, TRANSACTION_BYTES_MAX)) === false) {
      this.#fail(CANNOT_HOLD)
      return
    }
    const key = this.#query.keys[index] as Uint8Array
    const absence = absentSince === undefined ? {} : { absentSince }
    this.#keysRead[index] = { key, record, group, applied, ...absence }
    this.advance()
  }

  #fail(failed: Failure): void {
    this.#isDone = true
    for (const cancel of [...this.#cancels.values()]) cancel()
    this.#done({ ok: false, failure: failed })
  }
}

/** Reads the records in the order of `keys`. Strong reads all come from one point in time. */
export function readMany(
  context: CallContext,
  {
    keys,
    consistency
  }: { readonly keys: readonly Uint8Array[]; readonly consistency: Consistency },
  options: RequestOptions,
  done: (read: ReadManyOutcome) => void
): Cancel {
  if (consistency === 'strong') return readSnapshot(context, keys, options, done)
  const loop = new TransactionRetries(context, options)
  readAll(loop, { keys: distinct(keys), consistency }, (all) => {
    loop.end()
    if (!all.ok) {
      done(all)
      return
    }
    const byName = new Map(all.keysRead.map((read) => [nameOfKey(read.key), read.record]))
    done({ ok: true, records: keys.map((key) => byName.get(nameOfKey(key))) })
  })
  return () => loop.cancel()
}

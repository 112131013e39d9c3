import type { Cancel } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import { TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../protocol/limits.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type { Consistency } from '../protocol/request.ts'
import type { TransactionRef } from '../protocol/transaction.ts'
import type { CallOutcome, ObservedGroup, RequestOptions } from '../routing/types.ts'
import type { KeyModes } from './key-queues.ts'
import { type CallContext, type OnReady, RetryLoop } from './retry-loop.ts'
import {
  distinct,
  nameOfKey,
  type ReadKey,
  type ReadSet,
  revisionChecks,
  sharedModes
} from './transaction-steps.ts'

/** What stood at all keys at one moment, in their order. */
export type SnapshotOutcome =
  | {
      readonly ok: true
      readonly records: readonly (ReadRecord | undefined)[]
      readonly groups: readonly ObservedGroup[]
    }
  | { readonly ok: false; readonly failure: Failure }

/** What was found at one moment. */
export type Validation =
  | {
      readonly ok: true
      readonly reads: ReadSet
      readonly groups: readonly ObservedGroup[]
      /** Of the transaction that made sure, if one was needed. */
      readonly id: TransactionRef | undefined
    }
  | { readonly ok: false; readonly failure: Failure }

/** How often everything is read once more before a transaction makes it stand still. */
const REREADS_MAX = 5

/** Reads keys as they were at one moment. `done` is called once; the result gives it up. */
export function readSnapshot(
  context: CallContext,
  keys: readonly Uint8Array[],
  options: RequestOptions,
  done: (outcome: SnapshotOutcome) => void
): Cancel {
  const distinctKeys = distinct(keys)
  if (distinctKeys.length > TRANSACTION_OPERATIONS_MAX) {
    const message = `${distinctKeys.length} keys; ${TRANSACTION_OPERATIONS_MAX} may be read at once`
    done({ ok: false, failure: failure('too_large', message) })
    return () => {}
  }
  const loop = new RetryLoop(context, options)
  const end = (validation: Validation): void => {
    loop.end()
    if (!validation.ok) done(validation)
    else {
      const records = keys.map((key) => validation.reads.get(nameOfKey(key))?.record)
      done({ ok: true, records, groups: validation.groups })
    }
  }
  readAll(loop, { keys: distinctKeys, consistency: 'strong' }, (first) => {
    if (first.ok) validateReads(loop, toReadSet(first.keysRead), end)
    else end(first)
  })
  return () => loop.cancel()
}

/**
 * Goes on from what strong reads found to what stood there at one moment: if everything is read
 * once more and nothing moved, all of it stood between the last answer of the one round and the
 * first question of the next.
 */
export function validateReads(
  loop: RetryLoop,
  reads: ReadSet,
  done: (validation: Validation) => void
): void {
  // One key alone was read at one moment.
  if (reads.size <= 1) done({ ok: true, reads, groups: groupsOf(reads), id: undefined })
  else new ReadValidator(loop, done).reread(reads)
}

class ReadValidator {
  readonly #loop: RetryLoop
  readonly #done: (validation: Validation) => void
  #rereads = 0

  constructor(loop: RetryLoop, done: (validation: Validation) => void) {
    this.#loop = loop
    this.#done = done
  }

  reread(first: ReadSet): void {
    this.#readAll(first, (second) => {
      if (isUnchanged(first, second)) this.#succeed(second, [], undefined)
      // A wait in between would only give them more time to move.
      else if (++this.#rereads < REREADS_MAX) this.reread(second)
      else
        this.#validateQueued(second, (proceed) =>
          this.#loop.acquireKeys(modesOfReads(second), proceed)
        )
    })
  }

  /** While those of this client who would move it wait. */
  #validateQueued(reads: ReadSet, acquire: (proceed: OnReady) => void): void {
    acquire((error) => {
      if (error !== undefined) this.#done({ ok: false, failure: error })
      else this.#readAll(reads, (next) => this.#rereadOrTransact(next))
    })
  }

  /** Where other clients always write, the keys are rarely free, but stand still now and then. */
  #rereadOrTransact(first: ReadSet): void {
    this.#readAll(first, (second) => {
      if (isUnchanged(first, second)) this.#succeed(second, [], undefined)
      else this.#transact(second)
    })
  }

  /** The groups themselves say whether all of it stands at one moment. */
  #transact(reads: ReadSet): void {
    probe('client: a snapshot is read by a transaction')
    const keys = [...reads.values()].map(({ key }) => key)
    const work = { checks: revisionChecks(keys, reads), writes: [] }
    this.#loop.transact(work, (outcome) => this.#onOutcome(reads, outcome))
  }

  #onOutcome(reads: ReadSet, outcome: CallOutcome): void {
    if (!outcome.ok) {
      this.#done({ ok: false, failure: asReadFailure(outcome.failure) })
      return
    }
    if (outcome.kind !== 'transact') {
      this.#done({ ok: false, failure: failure('internal', `answered as ${outcome.kind}`) })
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
    readAll(this.#loop, { keys, consistency: 'strong' }, (all) => {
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

/** The highest index of each group, groups ascending. */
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
 * Whether every key stood still from the one round of reads to the other. A revision never comes
 * back, but a key can be made and deleted in between.
 */
export function isUnchanged(first: ReadSet, second: ReadSet): boolean {
  for (const [name, { record, applied }] of first) {
    const { absentSince = Number.POSITIVE_INFINITY } = second.get(name) ?? {}
    if (record === undefined && absentSince > applied) return false
  }
  return hasSameRevisions(first, second)
}

/** The same but for what happened in between to keys that are absent both times. */
export function hasSameRevisions(first: ReadSet, second: ReadSet): boolean {
  return [...first].every(([name, { record }]) => {
    const now = second.get(name)
    return now !== undefined && now.record?.revision === record?.revision
  })
}

/** What wrote nothing changed nothing, whatever became of it. */
export function asReadFailure(failed: Failure): Failure {
  return failed.outcome === 'unknown' ? failure('timeout', failed.message) : failed
}

/** One for each key, in their order. */
export type ReadAllOutcome =
  | { readonly ok: true; readonly keysRead: readonly ReadKey[] }
  | { readonly ok: false; readonly failure: Failure }

export interface ReadQuery {
  readonly keys: readonly Uint8Array[]
  readonly consistency: Consistency
}

/** Reads of one call that are without an answer. */
const READS_IN_FLIGHT_MAX = 64

/** Reads each key once, many at a time, in no order. The first failure ends all of it. */
export function readAll(
  loop: RetryLoop,
  query: ReadQuery,
  done: (all: ReadAllOutcome) => void
): void {
  new ParallelReader(loop, query, done).advance()
}

class ParallelReader {
  readonly #loop: RetryLoop
  readonly #query: ReadQuery
  readonly #done: (all: ReadAllOutcome) => void
  readonly #keysRead: ReadKey[] = []
  readonly #cancels = new Map<number, Cancel>()
  #next = 0
  #completed = 0
  #bytes = 0
  #isDone = false
  #isAdvancing = false

  constructor(loop: RetryLoop, query: ReadQuery, done: (all: ReadAllOutcome) => void) {
    this.#loop = loop
    this.#query = query
    this.#done = done
  }

  advance(): void {
    // An answer may come before the call returns: no recursion for each.
    if (this.#isAdvancing) return
    this.#isAdvancing = true
    const { keys } = this.#query
    while (!this.#isDone && this.#next < keys.length && this.#inFlight < READS_IN_FLIGHT_MAX) {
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
    const cancel = this.#loop.call({ kind: 'get', key, consistency }, (outcome) => {
      isDone = true
      this.#cancels.delete(index)
      this.#completed++
      if (!this.#isDone) this.#onOutcome(index, outcome)
    })
    if (!isDone) this.#cancels.set(index, cancel)
  }

  #onOutcome(index: number, outcome: CallOutcome): void {
    if (!outcome.ok) {
      this.#fail(outcome.failure)
      return
    }
    if (outcome.kind !== 'get') {
      this.#fail(failure('internal', `a read answered as ${outcome.kind}`))
      return
    }
    const { record, group, applied, absentSince } = outcome
    this.#bytes += record?.value.length ?? 0
    if (this.#bytes > TRANSACTION_BYTES_MAX) {
      const message = `more than ${TRANSACTION_BYTES_MAX} bytes of values are asked for at once`
      this.#fail(failure('too_large', message))
      return
    }
    const key = this.#query.keys[index] as Uint8Array
    const quiet = absentSince === undefined ? {} : { absentSince }
    this.#keysRead[index] = { key, record, group, applied, ...quiet }
    this.advance()
  }

  #fail(failed: Failure): void {
    this.#isDone = true
    for (const cancel of [...this.#cancels.values()]) cancel()
    this.#done({ ok: false, failure: failed })
  }
}

export type ReadManyOutcome =
  | { readonly ok: true; readonly records: readonly (ReadRecord | undefined)[] }
  | { readonly ok: false; readonly failure: Failure }

/** Reads what stands at each of `keys`, in their order; at one moment, if the reads are strong. */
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
  const loop = new RetryLoop(context, options)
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

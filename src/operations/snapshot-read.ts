import type { Cancel } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import { TRANSACTION_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../protocol/limits.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type { Consistency } from '../protocol/request.ts'
import type { TransactionRef } from '../protocol/transaction.ts'
import type { CallOutcome, DriverCall, SeenGroup } from '../routing/types.ts'
import type { Uses } from './key-queues.ts'
import { Course, type OnTurn, type Shell } from './retry-loop.ts'
import { distinct, type Found, nameOfKey, type Seen, shared, unmoved } from './transaction-steps.ts'

/** What stood at all keys at one moment, in their order. */
export type SnapshotOutcome =
  | {
      readonly ok: true
      readonly records: readonly (ReadRecord | undefined)[]
      readonly groups: readonly SeenGroup[]
    }
  | { readonly ok: false; readonly failure: Failure }

/** What was found at one moment. */
export type Agreed =
  | {
      readonly ok: true
      readonly found: Found
      readonly groups: readonly SeenGroup[]
      /** Of the transaction that made sure, if one was needed. */
      readonly id: TransactionRef | undefined
    }
  | { readonly ok: false; readonly failure: Failure }

/** How often everything is read once more before a transaction makes it stand still. */
const COLLECTS_MAX = 5

/** Reads keys as they were at one moment. `done` is called once; the result gives it up. */
export function readSnapshot(
  shell: Shell,
  keys: readonly Uint8Array[],
  options: DriverCall,
  done: (outcome: SnapshotOutcome) => void
): Cancel {
  const wanted = distinct(keys)
  if (wanted.length > TRANSACTION_OPERATIONS_MAX) {
    const message = `${wanted.length} keys; ${TRANSACTION_OPERATIONS_MAX} may be read at once`
    done({ ok: false, failure: failure('too_large', message) })
    return () => {}
  }
  const course = new Course(shell, options)
  const end = (agreed: Agreed): void => {
    course.end()
    if (!agreed.ok) done(agreed)
    else {
      const records = keys.map((key) => agreed.found.get(nameOfKey(key))?.record)
      done({ ok: true, records, groups: agreed.groups })
    }
  }
  readAll(course, { keys: wanted, consistency: 'strong' }, (first) => {
    if (first.ok) agree(course, foundBy(first.seen), end)
    else end(first)
  })
  return () => course.cancel()
}

/**
 * Goes on from what strong reads found to what stood there at one moment: if everything is read
 * once more and nothing moved, all of it stood between the last answer of the one round and the
 * first question of the next.
 */
export function agree(course: Course, found: Found, done: (agreed: Agreed) => void): void {
  // One key alone was read at one moment.
  if (found.size <= 1) done({ ok: true, found, groups: groupsOf(found), id: undefined })
  else new Agreement(course, done).collect(found)
}

class Agreement {
  readonly #course: Course
  readonly #done: (agreed: Agreed) => void
  #collects = 0

  constructor(course: Course, done: (agreed: Agreed) => void) {
    this.#course = course
    this.#done = done
  }

  collect(first: Found): void {
    this.#readAll(first, (second) => {
      if (isSame(first, second)) this.#agreed(second, [], undefined)
      // A wait in between would only give them more time to move.
      else if (++this.#collects < COLLECTS_MAX) this.collect(second)
      else this.#holdInTurn(second, (then) => this.#course.enter(usesOf(second), then))
    })
  }

  /** While those of this client who would move it wait. */
  #holdInTurn(found: Found, enter: (then: OnTurn) => void): void {
    enter((late) => {
      if (late !== undefined) this.#done({ ok: false, failure: late })
      else this.#readAll(found, (next) => this.#holdUnlessStill(next))
    })
  }

  /** Where other clients always write, the keys are rarely free, but stand still now and then. */
  #holdUnlessStill(first: Found): void {
    this.#readAll(first, (second) => {
      if (isSame(first, second)) this.#agreed(second, [], undefined)
      else this.#hold(second)
    })
  }

  /** The groups themselves say whether all of it stands at one moment. */
  #hold(found: Found): void {
    sometimes('client: a snapshot is read by a transaction')
    const keys = [...found.values()].map(({ key }) => key)
    const work = { checks: unmoved(keys, found), writes: [] }
    this.#course.transact(work, (outcome) => this.#held(found, outcome))
  }

  #held(found: Found, outcome: CallOutcome): void {
    if (!outcome.ok) {
      this.#done({ ok: false, failure: harmless(outcome.failure) })
      return
    }
    if (outcome.kind !== 'transact') {
      this.#done({ ok: false, failure: failure('internal', `answered as ${outcome.kind}`) })
      return
    }
    const { decision, groups, id } = outcome
    if (decision.type === 'committed') {
      this.#agreed(found, groups, id)
      return
    }
    const { why } = decision
    this.#holdInTurn(found, (then) => this.#course.again(why, usesOf(found), then))
  }

  #agreed(found: Found, more: readonly SeenGroup[], id: TransactionRef | undefined): void {
    this.#done({ ok: true, found, groups: groupsOf(found, more), id })
  }

  #readAll(found: Found, then: (found: Found) => void): void {
    const keys = [...found.values()].map(({ key }) => key)
    readAll(this.#course, { keys, consistency: 'strong' }, (all) => {
      if (all.ok) then(foundBy(all.seen))
      else this.#done(all)
    })
  }
}

function usesOf(found: Found): Uses {
  return shared([...found.values()].map(({ key }) => key))
}

export function foundBy(seen: readonly Seen[]): Found {
  return new Map(seen.map((one) => [nameOfKey(one.key), one]))
}

/** The highest index of each group, groups ascending. */
export function groupsOf(found: Found, more: readonly SeenGroup[] = []): readonly SeenGroup[] {
  const highest = new Map<number, number>()
  for (const { group, applied } of [...found.values(), ...more]) {
    highest.set(group, Math.max(applied, highest.get(group) ?? 0))
  }
  return [...highest].sort(([a], [b]) => a - b).map(([group, applied]) => ({ group, applied }))
}

/**
 * Whether every key stood still from the one round of reads to the other. A revision never comes
 * back, but a key can be made and deleted in between.
 */
export function isSame(first: Found, second: Found): boolean {
  for (const [name, { record, applied }] of first) {
    const { quietSince = Number.POSITIVE_INFINITY } = second.get(name) ?? {}
    if (record === undefined && quietSince > applied) return false
  }
  return hasSameRevisions(first, second)
}

/** The same but for what happened in between to keys that are absent both times. */
export function hasSameRevisions(first: Found, second: Found): boolean {
  return [...first].every(([name, { record }]) => {
    const now = second.get(name)
    return now !== undefined && now.record?.revision === record?.revision
  })
}

/** What wrote nothing changed nothing, whatever became of it. */
export function harmless(failed: Failure): Failure {
  return failed.outcome === 'unknown' ? failure('timeout', failed.message) : failed
}

/** One for each key, in their order. */
export type AllRead =
  | { readonly ok: true; readonly seen: readonly Seen[] }
  | { readonly ok: false; readonly failure: Failure }

export interface Wanted {
  readonly keys: readonly Uint8Array[]
  readonly consistency: Consistency
}

/** Reads of one call that are without an answer. */
const READS_AT_ONCE_MAX = 64

/** Reads each key once, many at a time, in no order. The first failure ends all of it. */
export function readAll(course: Course, wanted: Wanted, done: (all: AllRead) => void): void {
  new Reading(course, wanted, done).pump()
}

class Reading {
  readonly #course: Course
  readonly #wanted: Wanted
  readonly #done: (all: AllRead) => void
  readonly #seen: Seen[] = []
  readonly #open = new Map<number, Cancel>()
  #next = 0
  #answered = 0
  #bytes = 0
  #isOver = false
  #isPumping = false

  constructor(course: Course, wanted: Wanted, done: (all: AllRead) => void) {
    this.#course = course
    this.#wanted = wanted
    this.#done = done
  }

  pump(): void {
    // An answer may come before the call returns: no recursion for each.
    if (this.#isPumping) return
    this.#isPumping = true
    const { keys } = this.#wanted
    while (!this.#isOver && this.#next < keys.length && this.#inFlight < READS_AT_ONCE_MAX) {
      this.#read(this.#next++)
    }
    this.#isPumping = false
    if (this.#isOver || this.#answered < keys.length) return
    this.#isOver = true
    this.#done({ ok: true, seen: this.#seen })
  }

  get #inFlight(): number {
    return this.#next - this.#answered
  }

  #read(index: number): void {
    const key = this.#wanted.keys[index] as Uint8Array
    const { consistency } = this.#wanted
    let isOver = false
    const cancel = this.#course.call({ kind: 'get', key, consistency }, (outcome) => {
      isOver = true
      this.#open.delete(index)
      this.#answered++
      if (!this.#isOver) this.#answer(index, outcome)
    })
    if (!isOver) this.#open.set(index, cancel)
  }

  #answer(index: number, outcome: CallOutcome): void {
    if (!outcome.ok) {
      this.#fail(outcome.failure)
      return
    }
    if (outcome.kind !== 'get') {
      this.#fail(failure('internal', `a read answered as ${outcome.kind}`))
      return
    }
    const { record, group, applied, quietSince } = outcome
    this.#bytes += record?.value.length ?? 0
    if (this.#bytes > TRANSACTION_BYTES_MAX) {
      const message = `more than ${TRANSACTION_BYTES_MAX} bytes of values are asked for at once`
      this.#fail(failure('too_large', message))
      return
    }
    const key = this.#wanted.keys[index] as Uint8Array
    const quiet = quietSince === undefined ? {} : { quietSince }
    this.#seen[index] = { key, record, group, applied, ...quiet }
    this.pump()
  }

  #fail(failed: Failure): void {
    this.#isOver = true
    for (const cancel of [...this.#open.values()]) cancel()
    this.#done({ ok: false, failure: failed })
  }
}

export type ManyRead =
  | { readonly ok: true; readonly records: readonly (ReadRecord | undefined)[] }
  | { readonly ok: false; readonly failure: Failure }

/** Reads what stands at each of `keys`, in their order; at one moment, if the reads are strong. */
export function readMany(
  shell: Shell,
  {
    keys,
    consistency
  }: { readonly keys: readonly Uint8Array[]; readonly consistency: Consistency },
  options: DriverCall,
  done: (read: ManyRead) => void
): Cancel {
  if (consistency === 'strong') return readSnapshot(shell, keys, options, done)
  const course = new Course(shell, options)
  readAll(course, { keys: distinct(keys), consistency }, (all) => {
    course.end()
    if (!all.ok) {
      done(all)
      return
    }
    const byName = new Map(all.seen.map((one) => [nameOfKey(one.key), one.record]))
    done({ ok: true, records: keys.map((key) => byName.get(nameOfKey(key))) })
  })
  return () => course.cancel()
}

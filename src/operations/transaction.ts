import type { Cancel } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import { encodeAttributes, readAttributes } from '../protocol/attributes.ts'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { Keyed, Once } from '../protocol/idempotency.ts'
import {
  ONCE_LIFE_MS,
  TRANSACTION_BYTES_MAX,
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from '../protocol/limits.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type { AbortReason, KeyResult, KnownResult, NotRun } from '../protocol/result.ts'
import type { Check, LockCheck, TransactionRef, Work } from '../protocol/transaction.ts'
import { groupOf } from '../routing/transaction-plan.ts'
import type { CallOutcome, DriverCall, SeenGroup } from '../routing/types.ts'
import type { Uses } from './key-queues.ts'
import { Course, type OnTurn, type Shell } from './retry-loop.ts'
import { agree, foundBy, groupsOf, readAll } from './snapshot-read.ts'
import {
  distinct,
  excessOf,
  excessShown,
  type Found,
  holds,
  nameOfKey,
  readsOf,
  resultsOfSteps,
  type Step,
  shared,
  type TransactionOutcome,
  type TransactionRequest,
  unmoved,
  usesOf,
  writesOf
} from './transaction-steps.ts'

type Done = (outcome: TransactionOutcome) => void

interface Committed {
  readonly results: readonly KeyResult[]
  readonly groups: readonly SeenGroup[]
  readonly id: TransactionRef
}

const NOTHING: Found = new Map()
/** Conditions on locks that hold. */
type Held = ReadonlySet<Check>
const NONE_HELD: Held = new Set()

/**
 * Runs a transaction to its end: attempts until one is committed, the conditions are seen not to
 * hold, or no time is left. `done` is called once, possibly before this returns; the result gives
 * it up, and `done` then hears what is certain about it.
 */
export function runTransaction(
  shell: Shell,
  request: TransactionRequest,
  options: DriverCall,
  done: Done
): Cancel {
  const excess = excessOf(request)
  if (excess !== undefined) {
    done({ ok: false, failure: excess, id: undefined })
    return () => {}
  }
  const course = new Course(shell, options)
  const end: Done = (outcome) => {
    course.end()
    done(outcome)
  }
  new Transactor(course, request, end).start()
  return () => course.cancel()
}

/**
 * An attempt that was aborted changed nothing and never will, so that another may follow. One whose
 * outcome is unknown is the last.
 */
class Transactor {
  readonly #course: Course
  readonly #request: TransactionRequest
  readonly #done: Done
  /** What it may have to know before it writes. */
  readonly #keys: readonly Uint8Array[]
  /** Its idempotency key was seen to have no answer yet. */
  #isClaimed = false

  constructor(course: Course, request: TransactionRequest, done: Done) {
    this.#course = course
    this.#request = request
    this.#done = done
    const { if: conditions, steps, otherwise } = request
    this.#keys = distinct([...keysOf(conditions), ...readsOf(steps), ...readsOf(otherwise)])
  }

  /** Its first attempt is in nobody's way before it is known to be. */
  start(): void {
    const { steps } = this.#request
    const isPushed = writesOf(steps).length > 0 && readsOf(steps).length === 0
    const run = (): void => (isPushed ? this.#push() : this.#look())
    const usesOfFirst = (): Uses => shared([...this.#keys, ...this.#written])
    if (this.#course.isBehind(usesOfFirst)) this.#course.enter(usesOfFirst(), this.#orFail(run))
    else run()
  }

  get #written(): readonly Uint8Array[] {
    const { steps, otherwise } = this.#request
    return [...writesOf(steps), ...writesOf(otherwise)].map(({ key }) => key)
  }

  #orFail(run: () => void): OnTurn {
    return (late) => {
      if (late === undefined) run()
      else this.#fail(late)
    }
  }

  /** Nothing needs to be read first: the groups check the conditions themselves. */
  #push(): void {
    const { if: checks, steps } = this.#request
    if (this.#isTooMuch(steps, NOTHING)) return
    const shown = { failed: [], found: NOTHING }
    this.#transact({ checks, writes: writesOf(steps) }, shown, (outcome) => {
      const aborted = this.#judge(outcome, (committed) =>
        this.#committed(steps, NOTHING, committed)
      )
      if (aborted === undefined) return
      // The groups are asked side by side: an increment may have been refused where another group
      // would have told that a condition does not hold.
      const isMoved = aborted === 'moved' || aborted === 'fenced' || aborted === 'not_a_number'
      if (isMoved && checks.length > 0) {
        // Most likely one does not hold: then nothing is written, and nobody has to wait for it.
        this.#course.leave()
        this.#look()
      } else this.#again(aborted, () => this.#push())
    })
  }

  /** One attempt. `shown`: what repeats of it are to see beside the results of its writes. */
  #transact(work: Work, shown: Shown, done: (outcome: CallOutcome) => void): void {
    const { once } = this.#request
    if (once === undefined) {
      this.#course.transact(work, done)
      return
    }
    const keyed = keyedBy(once, this.#stepsOf(shown.failed), shown)
    const excess = excessKeyed(work, keyed)
    if (excess === undefined) this.#course.transact({ ...work, keyed }, done)
    else this.#fail(excess)
  }

  /**
   * It ends without a write. Under an idempotency key that is kept before it is told: repeats may
   * be on their way, and all must hear the same.
   */
  #endWithout(shown: Shown, end: () => void): void {
    if (this.#request.once === undefined) {
      end()
      return
    }
    this.#transact({ checks: [], writes: [] }, shown, (outcome) => {
      const isOpen = !outcome.ok && outcome.failure.outcome === 'unknown'
      const told = isOpen ? { ...outcome, failure: unheard() } : outcome
      const aborted = this.#judge(told, end)
      if (aborted !== undefined) this.#again(aborted, () => this.#look())
    })
  }

  /** A repeat is answered before anything is read, which may not even be possible any more. */
  #claim(once: Once): void {
    this.#course.call({ kind: 'mutate', operation: { type: 'claim', once } }, (outcome) => {
      if (outcome.ok && outcome.kind === 'told') this.#done(toldOutcome(this.#request, outcome))
      else if (!outcome.ok) {
        this.#fail(outcome.failure.outcome === 'unknown' ? unheard() : outcome.failure)
      } else if (outcome.kind === 'mutate' && outcome.result.type === 'not-run') {
        this.#fail(notRun(outcome.result.why))
      } else {
        this.#isClaimed = true
        this.#look()
      }
    })
  }

  /** Reads everything it depends on. */
  #look(): void {
    const { once } = this.#request
    if (once !== undefined && !this.#isClaimed) {
      this.#claim(once)
      return
    }
    readAll(this.#course, { keys: this.#keys, consistency: 'strong' }, (all) => {
      if (!all.ok) this.#fail(all.failure)
      else
        this.#probe(locksOf(this.#request.if), new Set(), (held) => {
          this.#decide(foundBy(all.seen), held)
        })
    })
  }

  /**
   * Only its group knows whether a lock is held with a token. One that is not never will be: so it
   * need not stand still for what follows.
   */
  #probe(
    [lock, ...others]: readonly LockCheck[],
    held: Set<Check>,
    then: (held: Held) => void
  ): void {
    if (lock === undefined) {
      then(held)
      return
    }
    this.#course.transact({ checks: [lock], writes: [] }, (outcome) => {
      const aborted = this.#judge(outcome, () => this.#probe(others, held.add(lock), then))
      if (aborted === 'fenced') this.#probe(others, held, then)
      else if (aborted !== undefined) this.#again(aborted, () => this.#look())
    })
  }

  /** By reads of different moments; what they lead to holds only if nothing moved. */
  #decide(found: Found, held: Held): void {
    const { failed, steps } = this.#choose(found, held)
    if (this.#isTooMuch(steps, found)) return
    const writes = writesOf(steps)
    if (writes.length === 0 && held.size === 0) {
      this.#settle(found)
      return
    }
    const keys = [...keysOf(this.#request.if), ...readsOf(steps)]
    const checks = [...held, ...unmoved(keys, found)]
    this.#transact({ checks, writes }, { failed, found }, (outcome) => {
      const aborted = this.#judge(outcome, (committed) => {
        if (failed.length > 0) sometimes('client: a transaction writes what is otherwise')
        this.#committed(steps, found, committed, failed)
      })
      if (aborted !== undefined) this.#again(aborted, () => this.#look())
    })
  }

  /** Nothing is to be written if `found` stood at one moment. */
  #settle(found: Found): void {
    agree(this.#course, found, (agreed) => {
      if (!agreed.ok) {
        this.#fail(agreed.failure)
        return
      }
      const { failed, steps } = this.#choose(agreed.found, NONE_HELD)
      if (writesOf(steps).length > 0) {
        this.#decide(agreed.found, NONE_HELD)
        return
      }
      if (this.#isTooMuch(steps, agreed.found)) return
      const results = resultsOfSteps(steps, [], agreed.found)
      const { groups } = agreed
      // What is kept for repeats has no name of its own.
      const id = this.#request.once === undefined ? agreed.id : undefined
      this.#endWithout({ failed, found: agreed.found }, () => {
        this.#done({ ok: true, id, committed: failed.length === 0, failed, results, groups })
      })
    })
  }

  /** Fails if `steps` would show too much: before anything is written. */
  #isTooMuch(steps: readonly Step[], found: Found): boolean {
    const excess = excessShown(steps, found)
    if (excess !== undefined) this.#fail(excess)
    return excess !== undefined
  }

  /** Which conditions do not hold, and what is to be done then. */
  #choose(found: Found, held: Held): { failed: readonly number[]; steps: readonly Step[] } {
    const failed = this.#request.if.flatMap((check, index) => {
      const isGood =
        check.type === 'lock'
          ? held.has(check)
          : holds(check, found.get(nameOfKey(check.key))?.record)
      return isGood ? [] : [index]
    })
    return { failed, steps: this.#stepsOf(failed) }
  }

  /** What is to be done if these conditions do not hold. */
  #stepsOf(failed: readonly number[]): readonly Step[] {
    return failed.length === 0 ? this.#request.steps : this.#request.otherwise
  }

  /** Tells why the attempt was aborted, if it was; every other end is the end of all. */
  #judge(outcome: CallOutcome, committed: (committed: Committed) => void): AbortReason | undefined {
    if (!outcome.ok) {
      this.#fail(outcome.failure, outcome.id)
      return undefined
    }
    if (outcome.kind === 'told') {
      this.#done(toldOutcome(this.#request, outcome))
      return undefined
    }
    if (outcome.kind !== 'transact') {
      this.#fail(failure('internal', `a transaction answered as ${outcome.kind}`, 'unknown'))
      return undefined
    }
    const { decision, groups, id } = outcome
    if (decision.type === 'aborted') return decision.why
    committed({ results: decision.results, groups, id })
    return undefined
  }

  #committed(
    steps: readonly Step[],
    found: Found,
    { results: ofWrites, groups: more, id }: Committed,
    failed: readonly number[] = []
  ): void {
    const results = resultsOfSteps(steps, ofWrites, found)
    const groups = groupsOf(found, more)
    this.#done({ ok: true, id, committed: failed.length === 0, failed, results, groups })
  }

  #again(why: AbortReason, run: () => void): void {
    const refused = refusedBy(why)
    if (refused !== undefined) {
      const shown = { refused, failed: [], found: NOTHING }
      this.#endWithout(shown, () => this.#refuse(refusal(refused)))
      // Of a condition on a lock, the next attempt is told.
    } else this.#course.again(why, usesOf(this.#keys, this.#written), this.#orFail(run))
  }

  /** Some key is not what it would have to be: later reads of its caller may show nothing older. */
  #refuse(failed: Failure): void {
    const { steps, otherwise } = this.#request
    const counted = [...writesOf(steps), ...writesOf(otherwise)].filter(({ type }) => {
      return type === 'increment' || type === 'touch'
    })
    seenGroups(this.#course, distinct(counted.map(({ key }) => key)), (groups) => {
      this.#done({ ok: false, failure: failed, id: undefined, groups })
    })
  }

  #fail(failed: Failure, id?: TransactionRef): void {
    const { steps, otherwise } = this.#request
    const reads = writesOf(steps).length + writesOf(otherwise).length === 0
    // `timeout` is for reads: of a write it would leave open what happened.
    const isLate = failed.code === 'timeout' && !reads
    const told = isLate ? failure('unavailable', failed.message) : failed
    this.#done({ ok: false, failure: told, id })
  }
}

/** How a transaction ends that was aborted for what no repetition helps. */
export function hopelessBy(why: AbortReason): Failure | undefined {
  const code = why === 'fenced' ? why : refusedBy(why)
  return code === undefined ? undefined : failure(code, CODES[code].advice)
}

function refusedBy(why: AbortReason): RefusedCode | undefined {
  if (why !== 'not_a_number' && why !== 'absent') return undefined
  return why === 'absent' ? 'not_found' : why
}

/** Of an idempotency key: nothing that anybody can see was tried. */
function unheard(): Failure {
  const message = 'no sure answer came from the partition of the Idempotency-Key'
  return failure('unavailable', `${message}, so nothing was written`)
}

/** Of those that are about keys. */
function keysOf(checks: readonly Check[]): readonly Uint8Array[] {
  return checks.flatMap(({ type, key }) => (type === 'lock' ? [] : [key]))
}

function locksOf(checks: readonly Check[]): readonly LockCheck[] {
  return checks.filter((check) => check.type === 'lock')
}

/** What an answer under an idempotency key shows that no vote says. */
export interface Shown {
  /** It ended so, whatever the conditions. */
  readonly refused?: RefusedCode | undefined
  /** Indexes of the conditions that did not hold. */
  readonly failed: readonly number[]
  /** What stood at the keys that the steps which ran read. */
  readonly found: Found
}

export type RefusedCode = (typeof REFUSED)[number]

export type Told = CallOutcome & { readonly ok: true; readonly kind: 'told' }

const REFUSED = ['not_a_number', 'not_found'] as const
const VERSION = 1
const PRESENT = 1
const EXPIRING = 2
/** Stored only where records have some: in a cluster whose nodes can all read it. */
const HAS_ATTRIBUTES = 4

/** What the attempt bears whose answer would be of these steps, and show this. */
export function keyedBy(once: Once, steps: readonly Step[], shown: Shown): Keyed {
  return { once, shown: encodeShown(steps, shown) }
}

/** Why an attempt is too large to be remembered, if it is: command and answer travel together. */
export function excessKeyed({ checks, writes }: Work, { shown }: Keyed): Failure | undefined {
  let bytes = shown.length
  for (const check of checks) {
    bytes += check.key.length + (check.type === 'value' ? check.value.length : 0)
  }
  for (const write of writes) {
    bytes += write.key.length + (write.type === 'put' ? write.value.length : 0)
  }
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const message = `${bytes} bytes to write and to show; ${TRANSACTION_BYTES_MAX} may be together`
  return failure('too_large', `${message} in one transaction with an Idempotency-Key`)
}

/** The answer that the idempotency key of `request` stands for. */
export function toldOutcome(request: TransactionRequest, told: Told): TransactionOutcome {
  const { result } = told
  if (result.type === 'not-run') return failed(notRun(result.why))
  try {
    return knownOutcome(request, told, result)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return failed(failure('internal', `what is kept of it cannot be read: ${error.message}`))
  }
}

/** Throws Malformed. */
function knownOutcome(
  request: TransactionRequest,
  { group, applied, partitions }: Told,
  { session, seq, votes, shown: encoded }: KnownResult
): TransactionOutcome {
  const shown = decodeShown(encoded)
  if (shown.refused !== undefined) return failed(refusal(shown.refused))
  const steps = shown.failed.length === 0 ? request.steps : request.otherwise
  const keys = distinct(readsOf(steps))
  if (keys.length !== shown.records.length) throw new Malformed('reads of other keys')
  const found = new Map(keys.map((key, i) => [nameOfKey(key), { record: shown.records[i] }]))
  const writes = writesOf(steps)
  const left = new Map(votes.map((vote) => [vote.group, vote.results.values()]))
  const ofWrites = writes.map(({ key }): KeyResult => {
    const next = left.get(groupOf(key, partitions))?.next()
    if (next === undefined || next.done) throw new Malformed('votes of other writes')
    return next.value
  })
  return {
    ok: true,
    id: writes.length === 0 ? undefined : { session, seq, anchor: group },
    committed: shown.failed.length === 0,
    failed: shown.failed,
    results: resultsOfSteps(steps, ofWrites, found),
    groups: groupsOf(NOTHING, [...shown.groups, ...votes, { group, applied }])
  }
}

/** How a transaction ends that no repetition helps. */
export function refusal(code: RefusedCode): Failure {
  return failure(code, CODES[code].advice)
}

function failed(why: Failure): TransactionOutcome {
  return { ok: false, failure: why, id: undefined }
}

/**
 * Layout: version u8 · refusal u8, 0: none · count, indexes of conditions varints · count, groups
 * and their indexes varints · of each key read: 0 u8, or 1 or 2 u8, 4 more with attributes ·
 * revision · of 2: ms left, varints · attributes, if it has some · value with its length.
 */
function encodeShown(
  steps: readonly Step[],
  { refused, failed: indexes, found }: Shown
): Uint8Array {
  const records = distinct(readsOf(steps)).map((key) => found.get(nameOfKey(key))?.record)
  const writer = new ByteWriter(64)
  writer.u8(VERSION).u8(refused === undefined ? 0 : 1 + REFUSED.indexOf(refused))
  writer.varint(indexes.length)
  for (const index of indexes) writer.varint(index)
  const groups = groupsOf(found, [])
  writer.varint(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  writer.varint(records.length)
  for (const record of records) writeRecord(writer, record)
  return writer.finish()
}

function writeRecord(writer: ByteWriter, record: ReadRecord | undefined): void {
  if (record === undefined) {
    writer.u8(0)
    return
  }
  const { value, revision, expiresInMs, attributes } = record
  const kind = expiresInMs === undefined ? PRESENT : EXPIRING
  writer.u8(attributes === undefined ? kind : kind | HAS_ATTRIBUTES).varint(revision)
  if (expiresInMs !== undefined) writer.varint(expiresInMs)
  if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
  writer.bytes(value)
}

interface DecodedShown extends Pick<Shown, 'refused' | 'failed'> {
  readonly groups: readonly SeenGroup[]
  readonly records: readonly (ReadRecord | undefined)[]
}

/** Throws Malformed. */
function decodeShown(bytes: Uint8Array): DecodedShown {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VERSION) throw new Malformed('unknown version')
  const code = reader.u8()
  const refused = code === 0 ? undefined : REFUSED[code - 1]
  if (code !== 0 && refused === undefined) throw new Malformed('unknown refusal')
  const indexes = listOf(reader, TRANSACTION_OPERATIONS_MAX, () => reader.varint())
  const groups = listOf(reader, TRANSACTION_GROUPS_MAX, () => {
    return { group: reader.varint(), applied: reader.varint() }
  })
  const records = listOf(reader, TRANSACTION_OPERATIONS_MAX, () => readRecord(reader))
  reader.end()
  return { refused, failed: indexes, groups, records }
}

function readRecord(reader: ByteReader): ReadRecord | undefined {
  const kind = reader.u8()
  if (kind === 0) return undefined
  const expiry = kind & ~HAS_ATTRIBUTES
  if (expiry !== PRESENT && expiry !== EXPIRING) throw new Malformed('unknown kind of record')
  const revision = reader.varint()
  const left = expiry === EXPIRING ? { expiresInMs: reader.varint() } : {}
  const more = kind & HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  return { value: reader.bytes(VALUE_BYTES_MAX), revision, ...left, ...more }
}

function listOf<T>(reader: ByteReader, most: number, read: () => T): readonly T[] {
  const count = reader.varint()
  if (count > most) throw new Malformed(`${count} of what may be ${most}`)
  return Array.from({ length: count }, read)
}

/** Nobody waits longer for what is only to tell how far a group was. */
const SEEN_MS_MAX = 1_000

/**
 * How far the groups of `keys` are, for the session of who was refused by what stands there. Groups
 * that do not answer in time are left out: a refusal is certain, and must not wait for them.
 */
export function seenGroups(
  course: Course,
  keys: readonly Uint8Array[],
  done: (groups: readonly SeenGroup[]) => void
): void {
  const groups: SeenGroup[] = []
  let left = keys.length
  let stop: Cancel | undefined
  const end = (): void => {
    if (stop === undefined) return
    stop()
    stop = undefined
    done(groups)
  }
  stop = course.shell.timers.after(SEEN_MS_MAX, end)
  if (left === 0) end()
  for (const key of keys) {
    course.call({ kind: 'get', key, consistency: 'strong' }, (outcome) => {
      if (outcome.ok && outcome.kind === 'get') {
        groups.push({ group: outcome.group, applied: outcome.applied })
      }
      if (--left === 0) end()
    })
  }
}

/** The memory is kept for minutes: to come back at once is of no use. */
const FULL_RETRY_MS = 10_000

/** What a caller hears of a request with an idempotency key that surely did not run. */
export function notRun(why: NotRun): Failure {
  switch (why) {
    case 'reused':
      return failure('idempotency_reused', CODES.idempotency_reused.advice)
    case 'full':
      return {
        ...failure('overloaded', 'the memory for idempotency keys is full'),
        retryAfterMs: FULL_RETRY_MS
      }
    case 'late':
      return failure('unavailable', `it could not be run within ${ONCE_LIFE_MS / 1_000} s`)
    case 'early':
      return failure('unavailable', 'the clocks of the nodes differ by minutes; set them right')
  }
}

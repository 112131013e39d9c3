import type { Cancel } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { DataOperation } from '../protocol/key-operation.ts'
import type { AbortReason, KeyResult } from '../protocol/result.ts'
import type { Check, LockCheck } from '../protocol/transaction.ts'
import type { DriverCall, SeenGroup } from '../routing/types.ts'
import { Course, type Shell } from './retry-loop.ts'
import { usesOf } from './transaction-steps.ts'

/** A change of one key that happens only while a lock is held. */
export interface FencedChange {
  readonly fence: LockCheck
  readonly operation: DataOperation
}

export type FencedOutcome =
  | { readonly ok: true; readonly result: KeyResult; readonly groups: readonly SeenGroup[] }
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly SeenGroup[] }

export const FENCED = failure('fenced', CODES.fenced.advice)

/** What the key is now, and whose word that is. */
interface Found {
  readonly revision: number
  readonly groups: readonly SeenGroup[]
}

/**
 * Makes the change at one moment with the check of its lock: in one entry if they share a
 * partition, else as a transaction over two. `done` is called once, possibly before this returns;
 * the result gives it up.
 */
export function writeFenced(
  shell: Shell,
  change: FencedChange,
  options: DriverCall,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const course = new Course(shell, options)
  new FencedWrite(course, change, (outcome) => {
    course.end()
    done(outcome)
  }).start()
  return () => course.cancel()
}

class FencedWrite {
  readonly #course: Course
  readonly #change: FencedChange
  readonly #done: (outcome: FencedOutcome) => void

  constructor(course: Course, change: FencedChange, done: (outcome: FencedOutcome) => void) {
    this.#course = course
    this.#change = change
    this.#done = done
  }

  start(): void {
    const { fence, operation } = this.#change
    const { ifRevision, ...write } = operation
    const condition: Check[] =
      ifRevision === undefined ? [] : [{ type: 'revision', key: write.key, revision: ifRevision }]
    this.#course.transact({ checks: [fence, ...condition], writes: [write] }, (outcome) => {
      if (!outcome.ok) this.#fail(outcome.failure)
      else if (outcome.kind !== 'transact') this.#strange(outcome.kind)
      else if (outcome.decision.type === 'aborted') this.#aborted(outcome.decision.why)
      else {
        const [result] = outcome.decision.results
        if (result === undefined) this.#strange('nothing')
        else this.#done({ ok: true, result, groups: outcome.groups })
      }
    })
  }

  #aborted(why: AbortReason): void {
    switch (why) {
      case 'fenced':
        this.#look(
          (found) => this.#fenced(found),
          // So much is certain.
          () => this.#fail(FENCED)
        )
        return
      case 'absent':
        this.#refused({ type: 'absent' })
        return
      case 'not_a_number':
        this.#refused({ type: 'not-a-number' })
        return
      case 'moved':
        this.#look(
          (found) => this.#moved(found),
          (failed) => this.#fail(failed)
        )
        return
      default:
        this.#again(why)
    }
  }

  #refused(result: KeyResult): void {
    this.#look(
      ({ groups }) => this.#unlessFenced(result, groups),
      () => this.#unlessFenced(result, [])
    )
  }

  /** Whoever is refused is told at which revision the key is. */
  #look(then: (found: Found) => void, failed: (why: Failure) => void): void {
    const { key } = this.#change.operation
    this.#course.call({ kind: 'get', key, consistency: 'strong' }, (outcome) => {
      if (!outcome.ok) failed(outcome.failure)
      else if (outcome.kind !== 'get') this.#strange(outcome.kind)
      else {
        const { record, group, applied } = outcome
        then({ revision: record?.revision ?? 0, groups: [{ group, applied }] })
      }
    })
  }

  #fenced({ revision, groups }: Found): void {
    this.#done({ ok: false, failure: { ...FENCED, revision }, groups })
  }

  /** Most likely the key is at another revision. */
  #moved({ revision, groups }: Found): void {
    if (revision === this.#change.operation.ifRevision) this.#again('moved')
    else this.#unlessFenced({ type: 'conflict', revision }, groups)
  }

  /**
   * The key refused the change. Where the lock stands elsewhere it may be lost, too: that counts
   * more, and nobody has asked for it yet.
   */
  #unlessFenced(result: KeyResult, groups: readonly SeenGroup[]): void {
    const { fence } = this.#change
    this.#course.transact({ checks: [fence], writes: [] }, (outcome) => {
      if (!outcome.ok) this.#fail(outcome.failure)
      else if (outcome.kind !== 'transact') this.#strange(outcome.kind)
      else if (outcome.decision.type === 'committed') {
        this.#done({ ok: true, result, groups })
      } else this.#aborted(outcome.decision.why)
    })
  }

  #again(why: AbortReason): void {
    sometimes('client: a fenced write is tried again')
    const { key } = this.#change.operation
    this.#course.again(why, usesOf([], [key]), (late) => {
      if (late === undefined) this.start()
      else this.#fail(late)
    })
  }

  #strange(kind: string): void {
    this.#fail(failure('internal', `a fenced write answered as ${kind}`, 'unknown'))
  }

  /** `timeout` is for reads: of a write it would leave open what happened. */
  #fail(failed: Failure): void {
    const isLate = failed.code === 'timeout'
    const told = isLate ? failure('unavailable', failed.message) : failed
    this.#done({ ok: false, failure: told })
  }
}

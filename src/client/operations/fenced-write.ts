import type { Cancel } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import { CODES, type Failure, failure } from '../../base/protocol/errors.ts'
import type { DataOperation } from '../../base/protocol/key-operation.ts'
import type { AbortReason, KeyResult } from '../../base/protocol/result.ts'
import type { Check, LockCheck } from '../../base/protocol/transaction.ts'
import type { ObservedGroup, RequestOptions } from '../routing/types.ts'
import type { CallContext } from './call-context.ts'
import { RetryLoop } from './retry-loop.ts'
import { keyModesOf } from './transaction-steps.ts'

/** A write to one key that is applied only while a lock is held. */
export interface FencedChange {
  readonly fence: LockCheck
  readonly operation: DataOperation
}

export type FencedOutcome =
  | { readonly ok: true; readonly result: KeyResult; readonly groups: readonly ObservedGroup[] }
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly ObservedGroup[] }

export const FENCED = failure('fenced', CODES.fenced.advice)

interface KeyState {
  readonly revision: number
  readonly groups: readonly ObservedGroup[]
}

/**
 * Checks the lock and writes atomically: in one log entry if lock and key share a partition,
 * otherwise by two-phase commit. `done` may be called synchronously.
 */
export function writeFenced(
  context: CallContext,
  change: FencedChange,
  options: RequestOptions,
  done: (outcome: FencedOutcome) => void
): Cancel {
  const loop = new RetryLoop(context, options)
  new FencedWrite(loop, change, (outcome) => {
    loop.end()
    done(outcome)
  }).start()
  return () => loop.cancel()
}

class FencedWrite {
  readonly #loop: RetryLoop
  readonly #change: FencedChange
  readonly #done: (outcome: FencedOutcome) => void

  constructor(loop: RetryLoop, change: FencedChange, done: (outcome: FencedOutcome) => void) {
    this.#loop = loop
    this.#change = change
    this.#done = done
  }

  start(): void {
    const { fence, operation } = this.#change
    const { ifRevision, ...write } = operation
    const condition: Check[] =
      ifRevision === undefined ? [] : [{ type: 'revision', key: write.key, revision: ifRevision }]
    this.#loop.transact({ checks: [fence, ...condition], writes: [write] }, (outcome) => {
      if (!outcome.ok) this.#fail(outcome.failure)
      else if (outcome.decision.type === 'aborted') this.#onAborted(outcome.decision.why)
      else {
        const [result] = outcome.decision.results
        if (result === undefined) this.#failUnexpected('nothing')
        else this.#done({ ok: true, result, groups: outcome.groups })
      }
    })
  }

  #onAborted(why: AbortReason): void {
    switch (why) {
      case 'fenced':
        this.#readKey(
          (state) => this.#failFenced(state),
          // Report `fenced` even if the key's revision cannot be read.
          () => this.#fail(FENCED)
        )
        return
      case 'absent':
        this.#onKeyRejected({ type: 'absent' })
        return
      case 'not_a_number':
        this.#onKeyRejected({ type: 'not-a-number' })
        return
      case 'moved':
        this.#readKey(
          (state) => this.#onKeyChanged(state),
          (failed) => this.#fail(failed)
        )
        return
      default:
        this.#retry(why)
    }
  }

  #onKeyRejected(result: KeyResult): void {
    this.#readKey(
      ({ groups }) => this.#finishUnlessFenced(result, groups),
      () => this.#finishUnlessFenced(result, [])
    )
  }

  /** Reads the key's current revision, which is reported when the write is rejected. */
  #readKey(onRead: (state: KeyState) => void, onError: (why: Failure) => void): void {
    const { key } = this.#change.operation
    this.#loop.call({ kind: 'get', key, consistency: 'strong' }, (outcome) => {
      if (!outcome.ok) onError(outcome.failure)
      else {
        const { record, group, applied } = outcome
        onRead({ revision: record?.revision ?? 0, groups: [{ group, applied }] })
      }
    })
  }

  #failFenced({ revision, groups }: KeyState): void {
    this.#done({ ok: false, failure: { ...FENCED, revision }, groups })
  }

  #onKeyChanged({ revision, groups }: KeyState): void {
    if (revision === this.#change.operation.ifRevision) this.#retry('moved')
    else this.#finishUnlessFenced({ type: 'conflict', revision }, groups)
  }

  /**
   * Checks the lock before reporting a rejected write, because `fenced` takes precedence over other
   * errors. The aborted transaction may not have checked a lock in another partition.
   */
  #finishUnlessFenced(result: KeyResult, groups: readonly ObservedGroup[]): void {
    const { fence } = this.#change
    this.#loop.transact({ checks: [fence], writes: [] }, (outcome) => {
      if (!outcome.ok) this.#fail(outcome.failure)
      else if (outcome.decision.type === 'committed') {
        this.#done({ ok: true, result, groups })
      } else this.#onAborted(outcome.decision.why)
    })
  }

  #retry(why: AbortReason): void {
    probe('operations: a fenced write is retried')
    const { key } = this.#change.operation
    this.#loop.retry(why, keyModesOf([], [key]), (error) => {
      if (error === undefined) this.start()
      else this.#fail(error)
    })
  }

  #failUnexpected(kind: string): void {
    this.#fail(failure('internal', `unexpected reply to a fenced write: ${kind}`, 'unknown'))
  }

  /** Reports `timeout` as `unavailable`, which tells the caller that nothing was written. */
  #fail(failed: Failure): void {
    const isTimeout = failed.code === 'timeout'
    const reported = isTimeout ? failure('unavailable', failed.message) : failed
    this.#done({ ok: false, failure: reported })
  }
}

import type { Cancel } from '../../../base/platform/clock.ts'
import { type Failed, failure } from '../../../base/protocol/errors.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import type { CallKind, CallOf, CallOutcome } from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'

export const allGroups = (partitions: number): readonly GroupId[] =>
  Array.from({ length: partitions }, (_, partition) => groupOfPartition(partition))

/**
 * Makes one or more calls in parallel, and passes their outcomes in order. `done` is not called
 * after cancellation.
 */
export function callAll<Kind extends CallKind>(
  context: Pick<CallContext, 'call'>,
  operations: readonly CallOf<Kind>[],
  timeoutMs: number,
  done: (outcomes: readonly CallOutcome<Kind>[]) => void
): Cancel {
  const outcomes: CallOutcome<Kind>[] = []
  let remaining = operations.length
  let isCancelled = false
  const cancels = operations.map((operation, i) =>
    context.call<Kind>(operation, { timeoutMs, queues: true }, (outcome) => {
      outcomes[i] = outcome
      if (--remaining === 0 && !isCancelled) done(outcomes)
    })
  )
  return () => {
    isCancelled = true
    for (const cancel of cancels) cancel()
  }
}

/**
 * For an operation of several rounds. The first call of `end` or `cancel` stops the rounds that
 * were added, and calls `done`.
 */
export function cancellable<T>(done: (outcome: T | Failed) => void) {
  const cancels: Cancel[] = []
  let isDone = false
  const end = (outcome: T | Failed): void => {
    if (isDone) return
    isDone = true
    for (const cancel of cancels) cancel()
    done(outcome)
  }
  return {
    end,
    add: (cancel: Cancel): void => void cancels.push(cancel),
    cancel: (): void => end({ ok: false, failure: failure('timeout', 'the call was cancelled') })
  }
}

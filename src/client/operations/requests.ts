// The calls of the router for coroutines, and coroutines for callers that pass a callback.

import type { Cancel } from '../../base/platform/clock.ts'
import { type Coroutine, suspend, Task } from '../../base/platform/coroutine.ts'
import { type Failed, failure } from '../../base/protocol/errors.ts'
import type { CallKind, CallOf, CallOutcome, RequestOptions } from '../routing/calls/types.ts'
import type { BaseContext } from './base-context.ts'

export const CANCELLED = failure('timeout', 'the call was cancelled')

export function request<Kind extends CallKind>(
  context: Pick<BaseContext, 'call'>,
  operation: CallOf<Kind>,
  options: RequestOptions
): Coroutine<CallOutcome<Kind>> {
  return suspend((done) => context.call(operation, options, done))
}

/** `done` is called once: possibly synchronously, and with CANCELLED after a cancellation. */
export function startOperation<T>(
  operation: Coroutine<T | Failed>,
  done: (outcome: T | Failed) => void
): Cancel {
  const task = new Task(operation, done)
  task.start()
  return () => task.end({ ok: false, failure: CANCELLED })
}

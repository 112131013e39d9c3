import type { Cancel } from '../../base/platform/clock.ts'
import { type Coroutine, spawn } from '../../base/platform/coroutine.ts'
import { withoutStack } from '../../base/platform/stacks.ts'
import {
  type Code,
  errorOf,
  type Failed,
  type Failure,
  failure,
  KeyMeshError
} from '../../base/protocol/errors.ts'
import type { BaseContext } from '../operations/base-context.ts'
import { startOperation } from '../operations/requests.ts'
import { NOT_ADMITTED } from '../routing/calls/call.ts'
import type { CallKind, CallOf, CallOutcome, RequestOptions } from '../routing/calls/types.ts'
import { rejection, rejectionWith } from './callers.ts'

type Completion = { readonly ok: true } | { readonly ok: false; readonly failure: Failure }

/** Matches `CanceledError`, `APIUserAbortError` and `ERR_ABORTED`, but not `ECONNABORTED`. */
const ABORT_LABEL = /(Abort|Cancel)\w*Error$|(^|_)(ABORT|CANCEL)/
const CAUSES_MAX = 100

/**
 * Wraps a callback-style operation in a promise. Aborting `signal` cancels the operation. A call
 * that was not admitted has no stack, which would cost more than all its other work. With
 * `shedsLoad`, that goes for every `overloaded`.
 */
export function toPromise<T extends Completion>(
  signal: AbortSignal | undefined,
  start: (done: (outcome: T) => void) => Cancel,
  shedsLoad = false
): Promise<Extract<T, { readonly ok: true }>> {
  if (signal?.aborted) return rejectionWith(signal.reason)
  return new Promise((resolve, reject) => {
    let isSettled = false
    let cancel: Cancel = () => {}
    // The callback may run before `start` returns.
    cancel = start((outcome) => {
      isSettled = true
      signal?.removeEventListener('abort', cancel)
      if (outcome.ok) resolve(outcome as Extract<T, { readonly ok: true }>)
      else if (signal?.aborted) resolve(rejectionWith(abortError(outcome.failure, signal)))
      else if (
        outcome.failure === NOT_ADMITTED ||
        (shedsLoad && outcome.failure.code === 'overloaded')
      )
        reject(withoutStack(() => errorOf(outcome.failure)))
      else resolve(rejection(() => errorOf(outcome.failure)))
    })
    if (!isSettled) signal?.addEventListener('abort', cancel, { once: true })
  })
}

/** `toPromise` for a coroutine. An abort rejects with its reason, whatever has been applied. */
export function runOperation<T extends Completion>(operation: Coroutine<T>, signal?: AbortSignal) {
  return toPromise<T | Failed>(signal, (done) => startOperation(operation, done))
}

/** `toPromise` for one call of the router. */
export function runCall<Kind extends CallKind>(
  context: Pick<BaseContext, 'call'>,
  operation: CallOf<Kind>,
  options: RequestOptions,
  signal?: AbortSignal
) {
  return toPromise<CallOutcome<Kind>>(signal, (done) => context.call(operation, options, done))
}

/** Calls `listener` with the reason once `signal` aborts, and at once if it has aborted already. */
export function onAbort(signal: AbortSignal | undefined, listener: (why: unknown) => void): Cancel {
  const notify = (): void => listener(signal?.reason)
  if (signal?.aborted) notify()
  else signal?.addEventListener('abort', notify, { once: true })
  return () => signal?.removeEventListener('abort', notify)
}

export const resultOf = <T>(coroutine: Coroutine<T>): Promise<T> =>
  new Promise((resolve) => spawn(coroutine, resolve))

/** The error of an aborted call: `signal.reason`, unless the call may have been applied. */
export function abortError(failed: Failure, signal: AbortSignal): unknown {
  if (failed.outcome === 'not_applied') return signal.reason
  return errorOf(failed, { cause: signal.reason })
}

/** Whether a call failed only because the cluster was unreachable or busy. */
export function isTemporary(error: unknown): boolean {
  return hasCode(error, 'unavailable', 'timeout', 'unknown_outcome', 'overloaded')
}

/**
 * Whether `error` is a `KeyMeshError` with one of the codes. Editors complete them, and a
 * misspelled one does not compile.
 * @example
 * await kv.touch('session', 60_000).catch((error) => {
 *   if (!hasCode(error, 'not_found')) throw error
 * })
 */
export function hasCode<C extends Code>(
  error: unknown,
  ...codes: readonly C[]
): error is KeyMeshError & { readonly code: C } {
  return error instanceof KeyMeshError && codes.includes(error.code as C)
}

/** Whether the error is one that work throws when it is interrupted, and not a bug. */
export function followsAbort(error: unknown, signal: AbortSignal | undefined): boolean {
  if (signal?.aborted && wrapsAbort(error, signal.reason)) return true
  if ((error as Error | undefined)?.name === 'AbortError') return true
  return isTemporary(error) || hasCode(error, 'fenced', 'lock_lost', 'closed')
}

/** Whether `error` or one of its causes is `reason`, or a library's own error for an abort. */
function wrapsAbort(error: unknown, reason: unknown): boolean {
  const chain = new Set([error])
  for (const one of chain) {
    const { name, code, constructor: type, cause, errors } = Object(one)
    const labels = [name, code, type?.name].filter((label) => typeof label === 'string')
    if (one === reason || labels.some((label) => ABORT_LABEL.test(label))) return true
    if (chain.size < CAUSES_MAX) for (const inner of [cause, errors].flat()) chain.add(inner)
  }
  return false
}

export function unexpectedReply(kind: string): Error {
  return errorOf(
    failure('internal', `the cluster returned an unexpected reply type: ${kind}`, 'unknown')
  )
}

import type { Cancel } from '../base/platform/clock.ts'
import { errorOf, type Failure, failure } from '../base/protocol/errors.ts'

type Outcome = { readonly ok: true } | { readonly ok: false; readonly failure: Failure }

/** Wraps a callback-style operation in a promise. Aborting `signal` cancels the operation. */
export function toPromise<T extends Outcome>(
  signal: AbortSignal | undefined,
  start: (done: (outcome: T) => void) => Cancel
): Promise<Extract<T, { readonly ok: true }>> {
  if (signal?.aborted) return Promise.reject(signal.reason)
  return new Promise((resolve, reject) => {
    let isSettled = false
    let cancel: Cancel = () => {}
    // The callback may run before `start` returns.
    cancel = start((outcome) => {
      isSettled = true
      signal?.removeEventListener('abort', cancel)
      if (outcome.ok) resolve(outcome as Extract<T, { readonly ok: true }>)
      else reject(signal?.aborted ? abortError(outcome.failure, signal) : errorOf(outcome.failure))
    })
    if (!isSettled) signal?.addEventListener('abort', cancel, { once: true })
  })
}

/** The error of an aborted call: `signal.reason`, unless the call may have been applied. */
export function abortError(failed: Failure, signal: AbortSignal): unknown {
  if (failed.outcome === 'not_applied') return signal.reason
  return errorOf(failed, { cause: signal.reason })
}

export function unexpectedReply(kind: string): Error {
  return errorOf(
    failure('internal', `the cluster returned an unexpected reply type: ${kind}`, 'unknown')
  )
}

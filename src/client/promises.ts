import type { LockManager } from '../operations/lock-manager.ts'
import type { Cancel } from '../platform/clock.ts'
import type { WaitGroup } from '../platform/wait-group.ts'
import { errorOf, type Failure, failure } from '../protocol/errors.ts'
import type { RequestRouter } from '../routing/request-router.ts'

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

/** An aborted call rejects with `signal.reason`, unless it may have been applied. */
export function abortError(failed: Failure, signal: AbortSignal): unknown {
  if (failed.outcome === 'not_applied') return signal.reason
  return errorOf(failed, { cause: signal.reason })
}

export function unexpectedReply(kind: string): Error {
  return errorOf(
    failure('internal', `the cluster returned an unexpected reply type: ${kind}`, 'unknown')
  )
}

/** Operations still running this long after `close` are cancelled. */
const CLOSE_GRACE_MS = 5_000
/** The final part of the grace period, reserved for releasing locks. */
const LOCK_RELEASE_MS = 1_000

interface CloseDeps {
  readonly context: Pick<RequestRouter, 'clock' | 'timers'>
  readonly backend: Pick<RequestRouter, 'close'>
  readonly pending: WaitGroup
  readonly locks: LockManager
}

/** Waits for pending operations before it releases the locks, which they may use as fences. */
export function closeGracefully(
  { context, backend, pending, locks }: CloseDeps,
  reason: Failure
): Promise<void> {
  const { clock, timers } = context
  const deadline = clock.monotonic() + CLOSE_GRACE_MS
  locks.rejectRequests(reason)
  return new Promise((resolve) => {
    const done = (): void => {
      for (const cancel of cancels) cancel()
      resolve()
    }
    const close = (): void => backend.close(done, Math.max(0, deadline - clock.monotonic()))
    const releaseLocks = (): void => locks.end(reason, close)
    const cancels = [
      timers.after(CLOSE_GRACE_MS - LOCK_RELEASE_MS, releaseLocks),
      timers.after(CLOSE_GRACE_MS, close)
    ]
    pending.wait(releaseLocks)
  })
}

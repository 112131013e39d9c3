import type { LockManager } from '../operations/lock-manager.ts'
import type { Cancel } from '../platform/clock.ts'
import type { WaitGroup } from '../platform/wait-group.ts'
import { errorOf, type Failure, failure } from '../protocol/errors.ts'
import type { RequestRouter } from '../routing/driver.ts'

type Outcome = { readonly ok: true } | { readonly ok: false; readonly failure: Failure }

/** What `start` ends with as a promise; `signal` gives it up. */
export function toPromise<T extends Outcome>(
  signal: AbortSignal | undefined,
  start: (done: (outcome: T) => void) => Cancel
): Promise<Extract<T, { readonly ok: true }>> {
  if (signal?.aborted) return Promise.reject(signal.reason)
  return new Promise((resolve, reject) => {
    let isSettled = false
    let cancel: Cancel = () => {}
    // The end may come before `start` returns.
    cancel = start((outcome) => {
      isSettled = true
      signal?.removeEventListener('abort', cancel)
      if (outcome.ok) resolve(outcome as Extract<T, { readonly ok: true }>)
      else reject(signal?.aborted ? abortError(outcome.failure, signal) : errorOf(outcome.failure))
    })
    if (!isSettled) signal?.addEventListener('abort', cancel, { once: true })
  })
}

/** What an aborted call rejects with: the reason, unless the call may have changed something. */
export function abortError(failed: Failure, signal: AbortSignal): unknown {
  if (failed.outcome === 'not_applied') return signal.reason
  return errorOf(failed, { cause: signal.reason })
}

export function unexpectedReply(kind: string): Error {
  return errorOf(failure('internal', `an answer of another kind: ${kind}`, 'unknown'))
}

/** What goes on may take so long before it is given up. */
const CLOSE_GRACE_MS = 5_000
/** Of them, what is kept for giving back locks. */
const LOCK_RELEASE_MS = 1_000

interface CloseDeps {
  readonly context: Pick<RequestRouter, 'clock' | 'close' | 'timers'>
  /** What takes several calls. */
  readonly pending: WaitGroup
  readonly locks: LockManager
}

/** Lets end what goes on, then gives back the locks, under which it may be, then closes. */
export function closeGracefully(
  { context, pending, locks }: CloseDeps,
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
    const close = (): void => context.close(done, Math.max(0, deadline - clock.monotonic()))
    const releaseLocks = (): void => locks.end(reason, close)
    const cancels = [
      timers.after(CLOSE_GRACE_MS - LOCK_RELEASE_MS, releaseLocks),
      timers.after(CLOSE_GRACE_MS, close)
    ]
    pending.wait(releaseLocks)
  })
}

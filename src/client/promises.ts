import type { LockKeeper } from '../operations/lock-manager.ts'
import type { Cancel } from '../platform/clock.ts'
import type { Ongoing } from '../platform/wait-group.ts'
import { errorOf, type Failure, failure } from '../protocol/errors.ts'
import type { ClientDriver } from '../routing/driver.ts'

type Ended = { readonly ok: true } | { readonly ok: false; readonly failure: Failure }

/** What `start` ends with as a promise; `signal` gives it up. */
export function promised<T extends Ended>(
  signal: AbortSignal | undefined,
  start: (done: (outcome: T) => void) => Cancel
): Promise<Extract<T, { readonly ok: true }>> {
  if (signal?.aborted) return Promise.reject(signal.reason)
  return new Promise((resolve, reject) => {
    let isOver = false
    let cancel: Cancel = () => {}
    // The end may come before `start` returns.
    cancel = start((outcome) => {
      isOver = true
      signal?.removeEventListener('abort', cancel)
      if (outcome.ok) resolve(outcome as Extract<T, { readonly ok: true }>)
      else reject(signal?.aborted ? abortion(outcome.failure, signal) : errorOf(outcome.failure))
    })
    if (!isOver) signal?.addEventListener('abort', cancel, { once: true })
  })
}

/** What an aborted call rejects with: the reason, unless the call may have changed something. */
export function abortion(failed: Failure, signal: AbortSignal): unknown {
  if (failed.outcome === 'not_applied') return signal.reason
  return errorOf(failed, { cause: signal.reason })
}

export function unexpected(kind: string): Error {
  return errorOf(failure('internal', `an answer of another kind: ${kind}`, 'unknown'))
}

/** What goes on may take so long before it is given up. */
const GRACE_MS = 5_000
/** Of them, what is kept for giving back locks. */
const GIVING_BACK_MS = 1_000

interface Opened {
  readonly driver: Pick<ClientDriver, 'clock' | 'close' | 'timers'>
  /** What takes several calls. */
  readonly ongoing: Ongoing
  readonly locks: LockKeeper
}

/** Lets end what goes on, then gives back the locks, under which it may be, then closes. */
export function closeGently({ driver, ongoing, locks }: Opened, why: Failure): Promise<void> {
  const { clock, timers } = driver
  const until = clock.monotonic() + GRACE_MS
  locks.shut(why)
  return new Promise((resolve) => {
    const done = (): void => {
      for (const stop of stops) stop()
      resolve()
    }
    const close = (): void => driver.close(done, Math.max(0, until - clock.monotonic()))
    const giveBack = (): void => locks.end(why, close)
    const stops = [timers.after(GRACE_MS - GIVING_BACK_MS, giveBack), timers.after(GRACE_MS, close)]
    ongoing.over(giveBack)
  })
}

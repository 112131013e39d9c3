import type { WaitGroup } from '../base/platform/wait-group.ts'
import type { Failure } from '../base/protocol/errors.ts'
import type { ClientLinks } from './calls/internals.ts'
import type { LockManager } from './operations/locks/lock-manager.ts'
import { CLOSE_GRACE_MS, type RequestRouter } from './routing/request-router.ts'

/**
 * The final part of the grace period, reserved for releasing locks. Both are fixed, so that a
 * program exits on time. An unreleased lock expires.
 */
const LOCK_RELEASE_MS = 1_000

interface CloseDeps {
  readonly context: Pick<RequestRouter, 'clock' | 'timers'>
  readonly backend: Pick<RequestRouter, 'close'> & ClientLinks
  readonly pending: WaitGroup
  readonly locks: LockManager
}

/**
 * Waits for pending operations before it releases the locks, which fenced writes still need. A lock
 * whose callback outlasts the grace period is not released, or two holders would run at once.
 */
export function closeGracefully(
  { context, backend, pending, locks }: CloseDeps,
  reason: Failure
): Promise<void> {
  const { clock, timers } = context
  const deadline = clock.monotonic() + CLOSE_GRACE_MS
  backend.router?.beginClose(CLOSE_GRACE_MS)
  locks.beginClose(reason)
  return new Promise((resolve) => {
    const done = (): void => {
      for (const cancel of cancels) cancel()
      resolve()
    }
    const close = (): void => {
      locks.abandon()
      backend.close(done, Math.max(0, deadline - clock.monotonic()))
    }
    const releaseLocks = (): void => locks.end(reason, close)
    const cancels = [
      timers.after(CLOSE_GRACE_MS - LOCK_RELEASE_MS, releaseLocks),
      timers.after(CLOSE_GRACE_MS, close)
    ]
    pending.wait(releaseLocks)
  })
}

import type { Cancel } from '../../base/platform/clock.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import { WaitingCall } from '../../client/routing/window/waiting-call.ts'
import type { Backend } from '../backend/backend.ts'

/**
 * A leader's refusal is passed on this late, and keeps its room in the window meanwhile. Otherwise
 * a pool of connections would spend the node's time on one refusal after another.
 */
const REFUSAL_DELAY_MS = 250

interface Work<Outcome> {
  readonly timeoutMs: number
  readonly cost: number
  start(timeoutMs: number, finish: (outcome: Outcome) => void): Cancel
  isRefusal(outcome: Outcome): boolean
  failed(failure: Failure): Outcome
}

/**
 * Runs a request when the node's window has room. Until then the request costs nothing, and its
 * connection sends no other. Calls `done` once: possibly synchronously, and also after cancellation.
 */
export function admit<Outcome>(
  backend: Backend,
  work: Work<Outcome>,
  done: (outcome: Outcome) => void
): Cancel {
  const { window } = backend
  if (window === undefined) return work.start(work.timeoutMs, done)
  const { clock, timers } = window
  let cancel: Cancel | undefined
  const end = (outcome: Outcome): void => {
    window.leave(call)
    done(outcome)
  }
  const start = (timeoutMs: number): void => {
    const deadline = clock.monotonic() + timeoutMs
    cancel = work.start(timeoutMs, (outcome) => {
      if (!work.isRefusal(outcome)) return end(outcome)
      const delayMs = Math.min(REFUSAL_DELAY_MS, deadline - clock.monotonic())
      timers.after(Math.max(0, delayMs), () => end(outcome))
    })
  }
  const fail = (failure: Failure): void => {
    if (failure.code === 'overloaded') backend.onRefused?.()
    done(work.failed(failure))
  }
  // The caller is another process, whose own time runs on.
  const limits = { timeoutMs: work.timeoutMs, hasFixedDeadline: true, queues: true, isRemote: true }
  const call = new WaitingCall(limits, work.cost, { start, fail })
  window.enter(call)
  return () => (call.state === 'queued' ? window.cancel(call) : cancel?.())
}

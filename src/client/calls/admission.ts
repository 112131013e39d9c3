import type { ReadContext } from '../operations/call-context.ts'
import { KEY_COST } from '../routing/calls/cost.ts'
import type { CallKind, CallOf, CallOutcome, OnOutcome } from '../routing/calls/types.ts'
import { type CallLimits, WaitingCall } from '../routing/window/waiting-call.ts'
import type { Window } from '../routing/window/window.ts'
import { toPromise } from './promises.ts'

/** Makes one call of the router when the window has room for it. */
export function callAdmitted<Kind extends CallKind>(
  context: ReadContext,
  operation: CallOf<Kind>,
  limits: CallLimits,
  signal: AbortSignal | undefined
): Promise<Extract<CallOutcome<Kind>, { ok: true }>> {
  const { queues = false, hasFixedDeadline } = limits
  const call = (timeoutMs: number, done: OnOutcome<Kind>) =>
    context.call(operation, { timeoutMs, queues, isPatient: !hasFixedDeadline }, done)
  const start = (done: OnOutcome<Kind>) => context.window.run(limits, KEY_COST, call, done)
  return toPromise(signal, start, !queues)
}

/** Calls `run` when the window has room, in the asynchronous context of the caller. */
export async function runAdmitted<R>(
  window: Window,
  limits: CallLimits,
  signal: AbortSignal | undefined,
  run: (timeoutMs: number) => Promise<R>
): Promise<R> {
  let call: WaitingCall | undefined
  let leftMs = 0
  const admission = toPromise(signal, (done) => {
    const start = (timeoutMs: number): void => {
      leftMs = timeoutMs
      done({ ok: true })
    }
    const own = new WaitingCall(limits, KEY_COST, {
      start,
      fail: (failure) => done({ ok: false, failure })
    })
    call = own
    window.enter(own)
    return () => window.cancel(own)
  })
  try {
    if (leftMs === 0) await admission
    return await run(leftMs)
  } finally {
    if (call !== undefined) window.leave(call)
  }
}

import type { Failure } from '../../../base/protocol/errors.ts'
import type { TimerEntry } from '../calls/timer-queue.ts'

export const RESERVE_MS_MAX = 1_500

export interface CallLimits {
  readonly timeoutMs: number
  /** Otherwise the timeout does not run while the call waits behind calls that get answers. */
  readonly hasFixedDeadline?: boolean
  /** Otherwise the call fails at once if the window is full. */
  readonly queues?: boolean
  /** A callback that the window has admitted may be awaiting the call, so it needs no room. */
  readonly isNested?: boolean
  /** The caller is another process, which an early refusal would only make call again. */
  readonly isRemote?: boolean
}

/** The window calls one of these, once, unless the call leaves first. */
export interface Starter {
  /** Since when the writes that it waits for have got no answer, in `Window.sweptMs`. */
  readonly silentSince?: number
  /** `timeoutMs` is the time that is left. */
  start(timeoutMs: number): void
  fail(failure: Failure): void
}

/** All that the window keeps of a whole operation. Only the window writes its fields. */
export class WaitingCall implements TimerEntry {
  readonly limits: CallLimits
  readonly cost: number
  readonly starter: Starter
  /** A call is `held` while it waits for something else than the window. */
  state: 'new' | 'held' | 'queued' | 'running' | 'ended' = 'new'
  calledAt = 0
  /** See `Lane`. */
  generation = 0
  older: WaitingCall | undefined
  newer: WaitingCall | undefined
  at = 0
  slot = -1

  constructor(limits: CallLimits, cost: number, starter: Starter) {
    this.limits = limits
    this.cost = cost
    this.starter = starter
  }
}

/**
 * A call that has waited starts only with this much time left. With less, it would likely waste
 * the work of the nodes, and leave its outcome unknown.
 */
export const reserveMsOf = ({ timeoutMs }: CallLimits): number =>
  Math.min(timeoutMs / 2, RESERVE_MS_MAX)

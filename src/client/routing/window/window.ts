import type { Cancel, Clock, TimeDeps, Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Failed, Failure } from '../../../base/protocol/errors.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { CANCELLED, type Call, NOT_ADMITTED, withAdvice } from '../calls/call.ts'
import { LARGE_COST } from '../calls/cost.ts'
import { TimerQueue } from '../calls/timer-queue.ts'
import { Lane } from './lane.ts'
import { type CallLimits, RESERVE_MS_MAX, reserveMsOf, WaitingCall } from './waiting-call.ts'

const SWEEP_MS = 20
/** A cluster is down rather than busy if it is silent for this long, and for half of a timeout. */
const OUTAGE_MS = 500
/** Bounds the memory of the waiting calls, of which each counts as at least RECORD_BYTES. */
const WAITING_BYTES_MAX = 1024 * 1024 * 1024
const RECORD_BYTES = 4 * 1024

const UNANSWERED = withAdvice(
  'unavailable',
  'the call was not sent, because earlier calls got no answer in time'
)

/**
 * Admits as many whole operations as the cluster answers promptly. The others wait, as small
 * records, and one sweep ends those whose time is up.
 */
export class Window {
  readonly clock: Clock
  readonly timers: Timers
  /** A clock for silences. It runs only while calls wait, and a blocked event loop adds little. */
  sweptMs = 0
  readonly #small = new Lane(100)
  readonly #large = new Lane(1_000)
  /** The held and the queued calls, by the earliest time at which they can expire. */
  readonly #waiting = new TimerQueue<WaitingCall>()
  #waitingBytes = 0
  #running = 0
  #silentSince = 0
  #isRefused = false
  #stopSweep: Cancel | undefined
  #isStartDue = false

  constructor({ clock, timers }: TimeDeps) {
    this.clock = clock
    this.timers = timers
  }

  /** Runs an operation when it has room. `done` is called exactly once, also after cancellation. */
  run<Outcome>(
    limits: CallLimits,
    cost: number,
    start: (timeoutMs: number, done: (outcome: Outcome) => void) => Cancel,
    done: (outcome: Outcome | Failed) => void
  ): Cancel {
    let cancel: Cancel | undefined
    const end = (outcome: Outcome | Failed): void => {
      this.leave(call)
      done(outcome)
    }
    const call = new WaitingCall(limits, cost, {
      start: (timeoutMs) => {
        cancel = start(timeoutMs, end)
      },
      fail: (failed) => done({ ok: false, failure: failed })
    })
    this.enter(call)
    return () => (call.state === 'queued' ? this.cancel(call) : cancel?.())
  }

  /** Watches the time of a call that waits, or waits again, for something else. It then enters. */
  hold(call: WaitingCall): void {
    const now = this.clock.monotonic()
    if (call.state === 'running') this.leave(call)
    else if (this.#waitingBytes >= WAITING_BYTES_MAX) return this.#fail(call, NOT_ADMITTED)
    else call.calledAt = now
    call.state = 'held'
    this.#waitingBytes += Math.max(RECORD_BYTES, call.cost)
    this.#waiting.set(call, call.calledAt + call.limits.timeoutMs)
    if (this.#stopSweep === undefined) this.#sweepLater(now)
  }

  /** Starts the call now, or when it has its turn. */
  enter(call: WaitingCall): void {
    const lane = this.#laneOf(call)
    if (!lane.hasRoom) lane.advance(this.clock.monotonic())
    if ((lane.hasRoom && !lane.hasQueue) || call.limits.isNested) return this.admit(call)
    if (!call.limits.queues) return this.#fail(call, NOT_ADMITTED)
    probe('routing: a call waits for the window')
    if (call.state === 'new') this.hold(call)
    if (call.state !== 'held') return
    call.state = 'queued'
    lane.enqueue(call)
    if (lane.hasRoom) this.#startSoon()
    const patienceMs = lane.shedding.patienceMsOf(call, this.clock.monotonic())
    if (patienceMs !== undefined) this.#waiting.set(call, call.calledAt + patienceMs)
  }

  /** Starts the call now, even if the window is full. */
  admit(call: WaitingCall): void {
    let { timeoutMs } = call.limits
    if (call.state !== 'new') {
      timeoutMs = this.#remainingMs(call, this.clock.monotonic())
      if (timeoutMs < reserveMsOf(call.limits)) return this.#expire(call)
      timeoutMs = Math.ceil(timeoutMs)
      this.leave(call)
    }
    call.state = 'running'
    this.#running++
    this.#laneOf(call).onStart(call)
    call.starter.start(timeoutMs)
  }

  /** Ends the call in any state. Others start only later, because they may be about to leave. */
  leave(call: WaitingCall): void {
    const { state } = call
    const lane = this.#laneOf(call)
    call.state = 'ended'
    if (state === 'running') {
      this.#running--
      lane.onEnd(call)
      if (lane.hasQueue) this.#startSoon()
    } else if (state === 'queued' || state === 'held') {
      if (state === 'queued') lane.dequeue(call)
      this.#waiting.remove(call)
      this.#waitingBytes -= Math.max(RECORD_BYTES, call.cost)
    }
  }

  /** Fails a call that is waiting. */
  cancel(call: WaitingCall): void {
    this.#fail(call, CANCELLED)
  }

  /** Starts the queued calls for which `graceMs` is enough, and fails all others that wait. */
  close(reason: Failure, graceMs: number): void {
    const take = () => this.#waiting.take(Number.POSITIVE_INFINITY)
    for (let call = take(); call !== undefined; call = take()) {
      if (call.state === 'queued' && graceMs >= reserveMsOf(call.limits)) this.admit(call)
      else this.#fail(call, reason)
    }
    this.#stopSweep?.()
    this.#stopSweep = undefined
  }

  onReply(call: Call, node: NodeId, now: number): void {
    const lane = this.#laneOf(call)
    this.#silentSince = this.sweptMs
    this.#isRefused = false
    lane.size.onReply(call, node, now)
    lane.advance(now)
  }

  /** The cluster answers, although the running calls get no replies from some partitions. */
  onProgress(): void {
    this.#silentSince = this.sweptMs
  }

  /** A refusal that concerns one partition or one user says nothing about the room for others. */
  onRefusal(call: Call, isNodeOverloaded: boolean): void {
    this.#isRefused = true
    if (isNodeOverloaded) this.#laneOf(call).onRefusal(call, this.clock.monotonic())
  }

  /** The time that a commit needs while calls are waiting, and replies are therefore slow. */
  get commitMsMin(): number {
    return this.#small.hasQueue ? Math.min(2 * this.#small.size.replyMs, RESERVE_MS_MAX) : 0
  }

  #laneOf({ cost }: { readonly cost: number }): Lane {
    return cost < LARGE_COST ? this.#small : this.#large
  }

  /** The one rule for time: a timeout that the caller gives always runs, the default in silence. */
  #remainingMs(call: WaitingCall, now: number): number {
    const { hasFixedDeadline, timeoutMs } = call.limits
    const waitedMs = now - call.calledAt
    return timeoutMs - (hasFixedDeadline ? waitedMs : Math.min(waitedMs, this.#silentMsOf(call)))
  }

  /** For how long the cluster, or a key that the call waits for, has given no answer. */
  #silentMsOf({ starter }: WaitingCall): number {
    return this.sweptMs - Math.min(this.#silentSince, starter.silentSince ?? this.#silentSince)
  }

  #startSoon(): void {
    if (this.#isStartDue) return
    this.#isStartDue = true
    this.timers.soon(() => {
      this.#isStartDue = false
      this.#startQueued(this.clock.monotonic())
    })
  }

  #startQueued(now: number): void {
    for (const lane of [this.#small, this.#large]) {
      lane.advance(now)
      for (let call = lane.next(now); call !== undefined; call = lane.next(now)) this.admit(call)
    }
  }

  #sweepLater(since: number): void {
    this.#stopSweep = this.timers.after(SWEEP_MS, () => {
      const now = this.clock.monotonic()
      this.sweptMs += Math.min(now - since, 2 * SWEEP_MS)
      this.#sweep(now)
      this.#stopSweep = undefined
      if (this.#waitingBytes > 0) this.#sweepLater(now)
      else this.onProgress()
    })
  }

  /** Also ends the calls whose time would be up before the next sweep. */
  #sweep(now: number): void {
    this.#startQueued(now)
    // A cluster that has answered all calls is not silent.
    if (this.#running === 0 && this.sweptMs - this.#silentSince < OUTAGE_MS) this.onProgress()
    const take = () => this.#waiting.take(now + SWEEP_MS)
    for (let call = take(); call !== undefined; call = take()) {
      const shedding = call.state === 'queued' ? this.#laneOf(call).shedding : undefined
      const remainingMs = this.#remainingMs(call, now)
      if (shedding?.patienceMsOf(call, now) === undefined && remainingMs > SWEEP_MS) {
        this.#waiting.set(call, now + remainingMs)
        continue
      }
      // An outage is no overload, and may end within the timeout.
      if (this.#silentMsOf(call) < OUTAGE_MS) shedding?.onRefusal(call)
      this.#expire(call)
    }
  }

  #expire(call: WaitingCall): void {
    const isSilent = this.#silentMsOf(call) >= Math.max(OUTAGE_MS, call.limits.timeoutMs / 2)
    this.#fail(call, isSilent && !this.#isRefused ? UNANSWERED : NOT_ADMITTED)
  }

  #fail(call: WaitingCall, failed: Failure): void {
    this.leave(call)
    call.starter.fail(failed)
  }
}

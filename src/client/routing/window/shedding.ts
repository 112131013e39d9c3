import type { WaitingCall } from './waiting-call.ts'

const PERIOD_MS = 1_000
/** An overload lasts while more than this many calls are refused for each one that starts. */
const REFUSALS_PER_START_MAX = 1 / 10
/** During an overload, a call waits for this share of its timeout. */
const PATIENCE_SHARE = 1 / 20

/**
 * Shortens the wait of calls with a fixed deadline while such calls keep getting no turn, as CoDel
 * does for packets. Those that start then have nearly all their time. The others are refused before
 * the garbage collector has copied them, which would take the processor from the successes.
 */
export class Shedding {
  #previous = newPeriod(0)
  #current = newPeriod(0)

  /** How long the call may wait, if that is less than its timeout. */
  patienceMsOf({ limits }: WaitingCall, now: number): number | undefined {
    const ageMs = now - this.#current.startedAt
    if (ageMs >= PERIOD_MS) {
      this.#previous = ageMs < 2 * PERIOD_MS ? this.#current : newPeriod(now)
      this.#current = newPeriod(now)
    }
    const { hasFixedDeadline, isRemote, timeoutMs } = limits
    const isShed = hasFailed(this.#previous, timeoutMs) || hasFailed(this.#current, timeoutMs)
    return isShed && hasFixedDeadline && !isRemote ? PATIENCE_SHARE * timeoutMs : undefined
  }

  onStart(): void {
    this.#current.starts++
  }

  onRefusal({ limits }: WaitingCall): void {
    this.#current.refusals++
    this.#current.timeoutMsMax = Math.max(this.#current.timeoutMsMax, limits.timeoutMs)
  }
}

/** `timeoutMsMax` is the longest timeout of a refused call. */
const newPeriod = (startedAt: number) => ({ startedAt, starts: 0, refusals: 0, timeoutMsMax: 0 })

/** Whether the period was an overload for calls with this timeout. */
const hasFailed = (period: ReturnType<typeof newPeriod>, timeoutMs: number): boolean =>
  timeoutMs <= period.timeoutMsMax && period.refusals > REFUSALS_PER_START_MAX * period.starts

import { COMMAND_BYTES_MAX } from '../protocol/limits.ts'

/** Shorter windows than this tell more of the disk's rhythm than of the load. */
const WINDOW_MS_MIN = 50
const MIB = 1024 * 1024

export interface AdmissionBounds {
  /** What is inside leaves in so long. */
  readonly targetLatencySeconds: number
  readonly min: number
  /** Before anything was measured. */
  readonly initial: number
  readonly max: number
}

/**
 * Requests. To wait for so long is better than to be refused and told to come back in a second, and
 * costs the node less. Where each waits for slow disks, or for turns that other work makes long,
 * fewer than the least would not leave sooner: they would only be fewer. A cold node takes what one
 * client has in flight at most.
 */
export const REQUEST_BOUNDS: AdmissionBounds = {
  targetLatencySeconds: 0.6,
  min: 256,
  initial: 1_024,
  max: 10_000
}

/** Pages of scans: each is the work of a hundred small requests, and waits for others. */
export const SCAN_PAGE_BOUNDS: AdmissionBounds = {
  targetLatencySeconds: 0.6,
  min: 128,
  initial: 256,
  max: 2_000
}

/**
 * Bytes of their bodies. Large values leave in longer turns, and some of the largest must always
 * pass.
 */
export const BYTE_BOUNDS: AdmissionBounds = {
  targetLatencySeconds: 0.6,
  min: 4 * MIB,
  initial: 8 * MIB,
  max: 64 * MIB
}

/**
 * Of bytes, for the parts of transactions that were let in, here or elsewhere: all those of one of
 * the largest, beside itself. To refuse them would waste what was done for the others.
 */
export const PREPARE_EXTRA_BYTES = 2 * COMMAND_BYTES_MAX

const RISE_WEIGHT = 0.5
const FALL_WEIGHT = 0.3
/** A node that is not busy forgets: what it could do a while ago says little about now. */
const IDLE_DECAY_WEIGHT = 0.1

/**
 * How many requests of one class, or bytes of them, may be inside a node. By Little's law those
 * inside stay for their number divided by the rate at which answers leave; so the bound is what
 * leaves in a given time, as measured. Pure: time comes as an argument, in milliseconds of a
 * monotonic clock.
 */
export class AdmissionLimiter {
  readonly #bounds: AdmissionBounds
  #inFlight = 0
  #limit: number
  /** Answered a second. */
  #rate: number
  #completed = 0
  #rejected = 0
  #windowStart: number

  constructor(now: number, bounds: AdmissionBounds) {
    this.#bounds = bounds
    this.#limit = bounds.initial
    this.#rate = bounds.initial / bounds.targetLatencySeconds
    this.#windowStart = now
  }

  get inFlight(): number {
    return this.#inFlight
  }

  /** How long who comes now will stay, in ms, as measured. */
  get expectedLatencyMs(): number {
    return (this.#inFlight / this.#rate) * 1_000
  }

  /** More is not let in. */
  get limit(): number {
    return this.#limit
  }

  /**
   * Lets `cost` in, or refuses it; what was let in is to leave by `left`, once. What is larger than
   * half of the limit needs no more room than that: else there would be none for it at all while
   * the limit is low. `spare`: above the limit, for this one.
   */
  admit(cost: number, extra = 0): boolean {
    if (this.#inFlight + Math.min(cost, this.#limit / 2) > this.#limit + extra) {
      this.#rejected++
      return false
    }
    this.#inFlight += cost
    return true
  }

  /** `served`: it had waited, and was answered; only that tells how fast those who wait leave. */
  release(cost: number, isCompleted: boolean): void {
    this.#inFlight -= cost
    if (isCompleted) this.#completed += cost
  }

  /** Ends a window. Call it about ten times a second. */
  tick(now: number): void {
    const elapsedMs = now - this.#windowStart
    if (elapsedMs < WINDOW_MS_MIN) return
    const { targetLatencySeconds, min, initial, max } = this.#bounds
    const rate = (this.#completed * 1_000) / elapsedMs
    // Else the callers set the rate, and it does not tell how much the node could answer.
    const isBusy = this.#rejected > 0 || this.#inFlight > rate * targetLatencySeconds
    if (rate > this.#rate) this.#rate += (rate - this.#rate) * RISE_WEIGHT
    else if (isBusy) this.#rate += (rate - this.#rate) * FALL_WEIGHT
    else this.#rate += (initial / targetLatencySeconds - this.#rate) * IDLE_DECAY_WEIGHT
    this.#limit = Math.min(max, Math.max(min, Math.round(this.#rate * targetLatencySeconds)))
    this.#completed = 0
    this.#rejected = 0
    this.#windowStart = now
  }
}

/** With fewer at once each costs more: what a turn costs whatever is in it is shared by fewer. */
export const CONCURRENCY_MIN = 160
/** Whoever is refused waits for a turn to be read, and most of another one to be answered. */
const LAG_MS_HIGH = 16
const LAG_MS_LOW = 8
/** A process that stood still says nothing about its load. */
const LAG_MS_MAX = 100
const SMOOTHING = 0.3
const GROWTH_FACTOR = 1.25
const SHRINK_FACTOR = 0.8

/** What a guest takes of a turn, 1 or more. It must not change. */
interface Weighted {
  readonly weight: number
}

/**
 * Those who may be served and those behind them who wait for a place, in the order they came. How
 * many are served at once makes no difference to how many are served, but turns of the event loop
 * are as long as what is done in them: while turns are long, fewer are served at once. Pure.
 */
export class RequestQueue<T extends Weighted> {
  readonly #serve: (request: T) => void
  /** In the order they came. */
  readonly #waiting = new Set<T>()
  readonly #running = new Set<T>()
  #runningWeight = 0
  #concurrency = Number.POSITIVE_INFINITY
  /** Smoothed: how late timers come is how long turns still take when they are due. */
  #lagMs = 0

  /** `serve` may end in `left` at once. */
  constructor(serve: (request: T) => void) {
    this.#serve = serve
  }

  /** Who has no place yet. */
  get waiting(): number {
    return this.#waiting.size
  }

  /** The weight of those who are served at once; the last of them may be above it. */
  get concurrency(): number {
    return this.#concurrency
  }

  submit(request: T): void {
    if (this.#waiting.size > 0 || this.#runningWeight >= this.#concurrency)
      this.#waiting.add(request)
    else this.#start(request)
  }

  /** `guest` needs no place any more, whether it had one or not. Who waits is served by `fill`. */
  release(request: T): void {
    if (this.#running.delete(request)) this.#runningWeight -= request.weight
    else this.#waiting.delete(request)
  }

  /** Gives the places that are free. Returns whether anybody took one. */
  startQueued(): boolean {
    if (this.#waiting.size === 0 || this.#runningWeight >= this.#concurrency) return false
    for (const request of this.#waiting) {
      if (this.#runningWeight >= this.#concurrency) break
      this.#waiting.delete(request)
      this.#start(request)
    }
    return true
  }

  /** Who waits, oldest first; each may leave meanwhile. */
  queued(): Iterable<T> {
    return this.#waiting
  }

  /** A timer came `lateMs` after it was due; at most `most` are inside. Call it at each tick. */
  tick(lagMs: number, admissionLimit: number): void {
    this.#lagMs += (Math.min(LAG_MS_MAX, Math.max(0, lagMs)) - this.#lagMs) * SMOOTHING
    if (this.#lagMs > LAG_MS_HIGH) {
      const concurrency = Math.min(this.#concurrency, this.#runningWeight) * SHRINK_FACTOR
      this.#concurrency = Math.max(CONCURRENCY_MIN, Math.round(concurrency))
    } else if (this.#lagMs < LAG_MS_LOW) {
      const concurrency = this.#concurrency * GROWTH_FACTOR
      this.#concurrency =
        concurrency >= admissionLimit ? Number.POSITIVE_INFINITY : Math.round(concurrency)
    }
  }

  #start(request: T): void {
    this.#running.add(request)
    this.#runningWeight += request.weight
    this.#serve(request)
  }
}

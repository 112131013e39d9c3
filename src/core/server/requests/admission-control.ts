import { Tally } from '../../../base/platform/tally.ts'
import { TransientMap } from '../../../base/platform/transient-map.ts'
import { issuerOf } from '../../../base/protocol/access/principal.ts'
import { COMMAND_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { type ReplyContent, rejected } from '../../replication/replies.ts'
import { isLargeWrite } from '../../replication/writes/large-writes.ts'

/** The shortest window for measuring throughput. Disk syncs would distort a shorter window. */
const WINDOW_MS_MIN = 50
const MIB = 1024 * 1024

/**
 * Bounds for the limit on requests in flight. The target latency is 600 ms, because such a wait is
 * cheaper than a rejection and a retry. `min` protects throughput when a slow disk or a busy CPU
 * delays every request. `initial` is the most that one client sends at first.
 */
export const REQUEST_BOUNDS: AdmissionBounds = {
  targetLatencySeconds: 0.6,
  min: 256,
  initial: 1_024,
  max: 10_000
}

/** One scan page costs about as much as a hundred small requests. */
export const SCAN_PAGE_BOUNDS: AdmissionBounds = {
  targetLatencySeconds: 0.6,
  min: 128,
  initial: 256,
  max: 2_000
}

/** Bounds for the request bytes in flight. `min` is enough for several maximum-size values. */
export const byteBounds = (max: number): AdmissionBounds => ({
  targetLatencySeconds: 0.6,
  min: 4 * MIB,
  initial: 8 * MIB,
  max
})

/** Large writes leave the rest of `unflushedBytesMax` to small ones. */
const LARGE_UNFLUSHED_SHARE = 2 / 3

/**
 * Whether a large write may start. `usedBytes` are the unflushed changes and the large writes that
 * are running. A write of any size starts once half of the share is free, so that it cannot starve.
 */
export function fitsUnflushed(
  bytes: number,
  usedBytes: number,
  unflushedBytesMax: number
): boolean {
  const share = LARGE_UNFLUSHED_SHARE * unflushedBytesMax
  return usedBytes + Math.min(bytes, share / 2) <= share
}

/**
 * Prepare requests may exceed the byte limit by this much, because rejecting one prepare wastes the
 * work that other partitions did for the transaction. The amount fits the largest transaction.
 */
export const PREPARE_EXTRA_BYTES = 2 * COMMAND_BYTES_MAX

/** The limit for requests that wait for other writes or locks, and have left the other limits. */
export const PARKED_BYTES_MAX = 19 * MIB
export const PARKED_OVERHEAD_BYTES = 1_024

/**
 * How long a rejected caller should wait under overload. This is less than the latency that
 * admission control aims for, so retries arrive before the node runs out of work.
 */
export const OVERLOAD_RETRY = { waitMs: 250 } as const

export function overloaded(
  exceeded: 'bytes' | 'requests',
  waitMs: number = OVERLOAD_RETRY.waitMs
): ReplyContent {
  return rejected(
    'overloaded',
    `the node is overloaded: too many ${exceeded} in progress. The request was not run; ` +
      'retry later',
    { waitMs }
  )
}

/**
 * A caller with less than this part of the work in flight may exceed the limit by the same part.
 */
const RESERVE_SHARE = 1 / 4

const RISE_WEIGHT = 0.5
const FALL_WEIGHT = 0.3
/** How fast the measured rate decays to the initial rate while the node is not busy. */
const IDLE_DECAY_WEIGHT = 0.1

/** Below this concurrency, the fixed cost of event-loop turns reduces throughput. */
export const CONCURRENCY_MIN = 160
/** Above this event-loop lag the concurrency is reduced, because lag delays every reply. */
const LAG_MS_HIGH = 16
const LAG_MS_LOW = LAG_MS_HIGH / 2
/** One long pause counts as at most this much lag. */
const LAG_MS_MAX = 100
const SMOOTHING = 0.3
const GROWTH_FACTOR = 1.25
const SHRINK_FACTOR = 0.8

interface AdmissionBounds {
  /** The concurrency limit is set to the amount of work that the node completes in this time. */
  readonly targetLatencySeconds: number
  readonly min: number
  /** The limit before the first measurement. */
  readonly initial: number
  readonly max: number
}

/** `weight` is the relative cost of a request. It is at least 1 and must not change. */
interface Weighted {
  readonly weight: number
  readonly bytes: number
}

/** A further condition for starting a queued request. */
type Fits<T> = (request: T, runningBytes: number) => boolean

/**
 * Limits the requests or bytes in flight. By Little's law, latency equals the amount in flight
 * divided by the completion rate, so the limit is the measured rate times the target latency. All
 * times are monotonic milliseconds.
 */
export class AdmissionLimiter {
  readonly #bounds: AdmissionBounds
  /** How much of `inFlight` belongs to each authenticated caller. */
  readonly #byPrincipal = new Tally()
  #inFlight = 0
  #limit: number
  /** Completions per second, smoothed. */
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

  get expectedLatencyMs(): number {
    return (this.#inFlight / this.#rate) * 1_000
  }

  get limit(): number {
    return this.#limit
  }

  /**
   * The part of the limit by which `principal` may exceed it, so that those who overload the node
   * are rejected first. Visitors get none, because there can be any number of them.
   */
  reserveOf(principal: string): number {
    const { total } = this.#byPrincipal
    if (total === 0 || issuerOf(principal) !== undefined) return 0
    const own = principal === '' ? this.#inFlight - total : this.#byPrincipal.of(principal)
    return own < RESERVE_SHARE * this.#inFlight ? RESERVE_SHARE : 0
  }

  /** A large request fits as soon as half of the limit is free, so that it cannot starve. */
  fits(cost: number, used: number): boolean {
    return used + Math.min(cost, this.#limit / 2) <= this.#limit
  }

  /**
   * Returns whether a request of size `cost` is admitted; if so, the caller must call `release`
   * once. `extra` raises the limit for this request only.
   */
  admit(cost: number, extra = 0, principal = ''): boolean {
    if (!this.fits(cost, this.#inFlight - extra)) {
      this.#rejected++
      return false
    }
    this.#inFlight += cost
    if (principal !== '') this.#byPrincipal.add(principal, cost)
    return true
  }

  /**
   * Set `isCompleted` if the request succeeded asynchronously; only such requests count towards the
   * measured throughput.
   */
  release(cost: number, isCompleted: boolean, principal = ''): void {
    this.#inFlight -= cost
    if (principal !== '') this.#byPrincipal.add(principal, -cost)
    if (isCompleted) this.#completed += cost
  }

  /** Ends a measurement window. Call it about ten times a second. */
  tick(now: number): void {
    const elapsedMs = now - this.#windowStart
    if (elapsedMs < WINDOW_MS_MIN) return
    const { targetLatencySeconds, min, initial, max } = this.#bounds
    const rate = (this.#completed * 1_000) / elapsedMs
    // A low rate indicates low capacity only if the node is busy; otherwise demand is just low.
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

/**
 * Limits the bytes of small and of large requests separately, so that small ones always pass. For
 * the same reason, large ones do not count against the limit on requests.
 */
export class ByteLimiters {
  readonly large: AdmissionLimiter
  readonly small: AdmissionLimiter

  constructor(now: number, bytesMax: number) {
    this.large = new AdmissionLimiter(now, byteBounds(bytesMax))
    this.small = new AdmissionLimiter(now, byteBounds(bytesMax))
  }

  of(body: Uint8Array): AdmissionLimiter {
    return isLargeWrite(body) ? this.large : this.small
  }

  tick(now: number): void {
    this.large.tick(now)
    this.small.tick(now)
  }
}

/**
 * A FIFO queue that lowers the number of concurrently running requests while the event loop lags.
 * That shortens the turns of the event loop without lowering the throughput.
 */
export class RequestQueue<T extends Weighted> {
  readonly #serve: (request: T) => void
  readonly #fits: Fits<T> | undefined
  readonly #waiting = new Set<T>()
  readonly #running = new TransientMap<T, true>()
  #runningWeight = 0
  #runningBytes = 0
  /** The size of the running and the waiting requests. */
  #bytes = 0
  #concurrency = Number.POSITIVE_INFINITY
  /** The smoothed event-loop lag, measured as the delay of a timer. */
  #lagMs = 0

  /** `serve` may call `release` synchronously. */
  constructor(serve: (request: T) => void, fits?: Fits<T>) {
    this.#serve = serve
    this.#fits = fits
  }

  get waiting(): number {
    return this.#waiting.size
  }

  get waitingBytes(): number {
    return this.#bytes - this.#runningBytes
  }

  /** Requests start as long as the total weight of the running ones is below this value. */
  get concurrency(): number {
    return this.#concurrency
  }

  submit(request: T): void {
    this.#bytes += request.bytes
    if (this.#waiting.size > 0 || !this.#mayStart(request)) this.#waiting.add(request)
    else this.#start(request)
  }

  /** Removes a running or queued request. Call `startQueued` to start the next requests. */
  release(request: T): void {
    if (this.#running.delete(request)) {
      this.#runningWeight -= request.weight
      this.#runningBytes -= request.bytes
    } else if (!this.#waiting.delete(request)) return
    this.#bytes -= request.bytes
  }

  /** Returns whether any request was started. */
  startQueued(): boolean {
    if (this.#waiting.size === 0) return false
    let hasStarted = false
    for (const request of this.#waiting) {
      if (!this.#mayStart(request)) break
      this.#waiting.delete(request)
      this.#start(request)
      hasStarted = true
    }
    return hasStarted
  }

  /** Iterates oldest first. Requests may be released during the iteration. */
  queued(): Iterable<T> {
    return this.#waiting
  }

  /** Adjusts the concurrency to the event-loop lag. Call it at each tick. */
  tick(lagMs: number, admissionLimit: number): void {
    // A longer lag indicates a paused process rather than overload.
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

  #mayStart(request: T): boolean {
    if (this.#runningWeight >= this.#concurrency) return false
    return this.#fits?.(request, this.#runningBytes) ?? true
  }

  #start(request: T): void {
    this.#running.set(request, true)
    this.#runningWeight += request.weight
    this.#runningBytes += request.bytes
    this.#serve(request)
  }
}

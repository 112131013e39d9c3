import TinyQueue from 'tinyqueue'
import { panic } from '../../base/platform/assert.ts'
import type { Cancel, Clock, Timers } from '../../base/platform/clock.ts'
import { type Random, seededRandom } from '../../base/platform/random.ts'
import { Violation } from './violation.ts'

interface Event {
  at: number
  /** The original time of the event. Keeps events in order when a pause postpones them. */
  readonly due: number
  /** Random tie-breaker, so that seeds explore all orders of simultaneous events. */
  readonly rank: number
  readonly sequence: number
  readonly process: Process
  readonly label: string
  readonly run: () => void
  cancelled: boolean
  /** For timers only: the process's total suspended time when the event was last queued. */
  suspendedMs: number | undefined
}

/**
 * More events and frames than this within LIVELOCK_MS indicate a livelock. For comparison, a busy
 * cluster takes a few hundred such steps, and about 12,000 under tenfold overload.
 */
const LIVELOCK_STEPS = 100_000
const LIVELOCK_MS = 100

export const UNIX_START = 1_700_000_000_000

/** Thrown to kill a process in the middle of an event. */
export class ProcessKilled extends Error {
  override readonly name = 'LifeOver'
  readonly end: () => void

  /** `end` is called after the stack has unwound. */
  constructor(end: () => void) {
    super('the process was killed')
    this.end = end
  }
}

export function runInProcess(run: () => void): void {
  try {
    run()
  } catch (error) {
    if (!(error instanceof ProcessKilled)) throw error
    error.end()
  }
}

/** A deterministic discrete-event simulator. The same seed and code give the same `traceHash`. */
export class Simulator {
  readonly seed: string
  /** The true date at the start, in Unix ms. */
  readonly unixStart: number
  readonly random: Random
  #now = 0
  #sequence = 0
  #hash = 0x811c9dc5
  #events = 0
  #stepsSince = 0
  #steps = 0
  readonly #ranks: Random
  /** A dummy process on which the wake-ups of slow processes are scheduled. */
  readonly #scheduler: Process
  readonly #queue = new TinyQueue<Event>([], compareEvents)

  constructor(seed: string, unixStart = UNIX_START) {
    this.unixStart = unixStart
    this.seed = seed
    this.random = seededRandom(seed)
    this.#ranks = this.random.fork('ranks')
    this.#scheduler = this.spawn('slowness')
  }

  /** Virtual milliseconds since the start. */
  get now(): number {
    return this.#now
  }

  get events(): number {
    return this.#events
  }

  get traceHash(): string {
    return (this.#hash >>> 0).toString(16).padStart(8, '0')
  }

  trace(text: string): void {
    this.#hash = hashText(this.#hash, text)
  }

  /** Counts an event or a delivered frame. Throws a Violation on a livelock. */
  step({ name }: Process, label: string): void {
    if (this.#now >= this.#stepsSince + LIVELOCK_MS) {
      this.#stepsSince = this.#now
      this.#steps = 0
    }
    if (++this.#steps <= LIVELOCK_STEPS) return
    const time = `${this.#stepsSince.toFixed(3)} to ${this.#now.toFixed(3)} ms`
    throw new Violation(`livelock: ${this.#steps} steps from ${time}, last: ${name} ${label}`)
  }

  /** Schedules `run` on `process`. `label` goes into the trace when the event runs. */
  schedule(process: Process, delayMs: number, label: string, run: () => void): Cancel {
    return cancelOf(this.#enqueue(process, delayMs, label, run))
  }

  /** Like `schedule`, but the delay does not elapse while the process is suspended. */
  timer(process: Process, delayMs: number, run: () => void): Cancel {
    const event = this.#enqueue(process, delayMs, 'timer', run)
    event.suspendedMs = process.suspendedMs
    return cancelOf(event)
  }

  #enqueue(process: Process, delayMs: number, label: string, run: () => void): Event {
    if (!(delayMs >= 0)) panic(`event ${label} has a negative delay of ${delayMs} ms`)
    const event: Event = {
      at: this.#now + delayMs,
      due: this.#now + delayMs,
      rank: this.#ranks.below(0x1_0000_0000),
      sequence: this.#sequence++,
      process,
      label,
      run,
      cancelled: false,
      suspendedMs: undefined
    }
    this.#queue.push(event)
    return event
  }

  runUntil(until: number): void {
    this.runWhile(until, () => false)
  }

  /** Runs events until `done()` holds or time `until` is reached; returns whether it holds. */
  runWhile(until: number, done: () => boolean): boolean {
    while (!done()) {
      const event = this.#queue.peek()
      if (event === undefined || event.at > until) {
        this.#now = Math.max(this.#now, until)
        return done()
      }
      this.#queue.pop()
      this.#fire(event)
    }
    return true
  }

  /**
   * Creates a process whose random numbers depend only on the seed and `name`. Its clocks and
   * timers run at `rate` times virtual time.
   */
  spawn(name: string, rate = 1): Process {
    return new Process(this, name, rate)
  }

  #fire(event: Event): void {
    this.#now = event.at
    const process = event.process as Process
    if (event.cancelled || !process.alive) return
    if (event.suspendedMs !== undefined && event.suspendedMs < process.suspendedMs) {
      event.at += process.suspendedMs - event.suspendedMs
      event.suspendedMs = process.suspendedMs
      this.#queue.push(event)
      return
    }
    if (process.pausedUntil > this.#now) {
      event.at = process.pausedUntil
      this.#queue.push(event)
      return
    }
    if (process.isBusy(this.#now)) {
      process.backlog.push(event)
      if (process.backlog.length === 1) this.#drain(process)
      return
    }
    this.#run(event)
  }

  #run(event: Event): void {
    const process = event.process as Process
    this.#events++
    this.step(process, event.label)
    this.#hash = mix(mix(this.#hash, Math.round(this.#now * 1_000)), process.nameHash)
    this.trace(event.label)
    process.chargeEvent(this.#now)
    runInProcess(event.run)
  }

  #drain(process: Process): void {
    const delayMs = Math.max(0, process.busyUntil - this.#now)
    this.schedule(this.#scheduler, delayMs, `resume ${process.name}`, () => {
      // Queued events must also wait until the process is no longer paused.
      process.busyUntil = Math.max(process.busyUntil, process.pausedUntil)
      if (process.busyUntil <= this.#now) {
        const event = process.backlog.shift()
        if (event !== undefined && !event.cancelled && process.alive) this.#run(event)
      }
      if (process.alive && process.backlog.length > 0) this.#drain(process)
    })
  }
}

/** Turns take no simulated time, so this short delay puts an event after the current turn. */
const TURN_MS = 0.01

/**
 * One incarnation of a simulated process. Its events are dropped when it ends, postponed while it
 * is paused, and queued while it is slow.
 */
export class Process {
  readonly name: string
  readonly nameHash: number
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
  pausedUntil = 0
  suspendedMs = 0
  busyUntil = 0
  /** The events that became due while the process was busy. */
  readonly backlog: Event[] = []
  #costMs = 0
  #slowUntil = 0
  #utilization = 0
  #busyMs = 0
  #busyCountedAt = 0
  #alive = true
  #wallShift = 0
  readonly #now: () => number
  readonly #rate: number

  constructor(sim: Simulator, name: string, rate: number) {
    this.name = name
    this.nameHash = hashText(0, name)
    this.random = sim.random.fork(name)
    this.#now = () => sim.now
    this.#rate = rate
    this.clock = {
      monotonic: () => sim.now * rate,
      wall: () => Math.floor(sim.unixStart + sim.now * rate + this.#wallShift)
    }
    this.timers = {
      after: (delayMs, run) => sim.timer(this, virtualMs(delayMs, rate), run),
      soon: (run) => {
        sim.schedule(this, 0, 'soon', run)
      },
      afterOutput: (run) => {
        sim.schedule(this, 0, 'after output', run)
      },
      nextTurn: (run) => void sim.timer(this, TURN_MS, run)
    }
    this.pausedUntil = sim.now
  }

  get alive(): boolean {
    return this.#alive
  }

  get paused(): boolean {
    return this.pausedUntil > this.#now()
  }

  /** Whether the process is slow and new events have to queue. */
  get busy(): boolean {
    return this.isBusy(this.#now())
  }

  /** Whether the pause lasts for more than `ms` from now. */
  isPausedFor(ms: number): boolean {
    return this.pausedUntil > this.#now() + ms
  }

  end(): void {
    this.#alive = false
  }

  /** Runs no events for `ms`. The clocks keep running. */
  pause(ms: number): void {
    this.pausedUntil = Math.max(this.pausedUntil, this.#now() + ms)
  }

  /** Like `pause`, but timers stop too, as on a suspended machine. */
  suspend(ms: number): void {
    this.pause(ms)
    this.suspendedMs += ms
  }

  /** For the next `ms`, each event occupies the process for `costMs`. */
  slow(costMs: number, ms: number): void {
    this.#costMs = costMs
    this.#slowUntil = this.#now() + ms
  }

  isBusy(now: number): boolean {
    return this.backlog.length > 0 || this.busyUntil > now
  }

  chargeEvent(now: number): void {
    if (now >= this.#slowUntil) return
    this.#countBusyTime()
    this.busyUntil = now + this.#costMs
  }

  /** Counts `share` of the time from now on as busy, without delaying any event. */
  setUtilization(share: number): void {
    this.#countBusyTime()
    this.#utilization = share
  }

  /** The time that `slow` and `setUtilization` have occupied, on the clock of the process. */
  busyMs(): number {
    this.#countBusyTime()
    return this.#busyMs * this.#rate
  }

  #countBusyTime(): void {
    const [from, to] = [this.#busyCountedAt, this.#now()]
    const freeFrom = Math.min(to, Math.max(from, this.busyUntil))
    this.#busyMs += freeFrom - from + (to - freeFrom) * this.#utilization
    this.#busyCountedAt = to
  }

  shiftWall(ms: number): void {
    this.#wallShift += ms
  }
}

/** FNV-1a, over 32 bits at a time. */
const mix = (hash: number, bits: number): number => Math.imul(hash ^ bits, 0x01000193)

function hashText(start: number, text: string): number {
  let hash = start
  for (let i = 0; i < text.length; i++) hash = mix(hash, text.charCodeAt(i))
  return hash ^ (hash >>> 13)
}

/** Converts a local delay to virtual time. The epsilon keeps timers from firing early. */
const virtualMs = (delayMs: number, rate: number): number =>
  rate === 1 ? delayMs : delayMs / rate + 1e-6

function cancelOf(event: Event): Cancel {
  return () => {
    event.cancelled = true
  }
}

function compareEvents(a: Event, b: Event): number {
  return a.at - b.at || a.due - b.due || a.rank - b.rank || a.sequence - b.sequence
}

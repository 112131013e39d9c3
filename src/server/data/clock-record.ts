import type { Clock, MachineBoot } from '../../platform/clock.ts'
import type { StateStore, StateWrite } from '../../platform/state-store.ts'
import { CLOCK_STEP_MS, type ClusterClock, type InitialTime } from '../cluster/cluster-clock.ts'
import { CLOCK_KEY, readRecord, recordWrite } from './node-records.ts'

/** One moment by each clock, in whole ms. */
interface ClockSample {
  /** Of the cluster. */
  readonly time: number
  readonly wall: number
  /** Which start of the machine it was, and how long ago; 0: not known. */
  readonly boot: number
  readonly bootMs: number
}

/**
 * What a node writes down of time, so that its next process goes on with it. Until the machine
 * starts again, its uptime says how long no process ran, however the wall clock was set meanwhile.
 * After that only the wall clock can, by as much as it was off before.
 */
export class ClockRecord {
  readonly #clock: Clock
  readonly #boot: MachineBoot | undefined
  #stored: ClockSample | undefined

  constructor(store: Pick<StateStore, 'get'>, clock: Clock, boot: MachineBoot | undefined) {
    this.#clock = clock
    this.#boot = boot
    const record = readRecord(store, CLOCK_KEY, 4)
    if (record === undefined) return
    const [time = 0, wall = 0, id = 0, bootMs = 0] = record
    this.#stored = { time, wall, boot: id, bootMs }
  }

  /** The time to begin with. */
  initialTime(): InitialTime {
    const now = this.#sample(this.#clock.wall())
    if (this.#stored !== undefined) return extrapolate(this.#stored, now)
    return { time: now.wall, stepMs: 0, isNew: true }
  }

  /** Whether the next process would go on with another time than `time` shows. */
  isStale(time: ClusterClock): boolean {
    // What is written down counts as the time of the cluster from then on.
    if (!time.isKnown) return false
    const now = this.#sample(time.now())
    const stored = this.#stored
    if (stored === undefined || stored.boot !== now.boot) return true
    const driftMs = now.time - stored.time - (now.wall - stored.wall)
    return (
      Math.abs(driftMs) > CLOCK_STEP_MS ||
      Math.abs(extrapolate(stored, now).time - now.time) > CLOCK_STEP_MS
    )
  }

  /** Requires: `time` is known. */
  write(time: ClusterClock): StateWrite {
    const stored = this.#sample(time.now())
    this.#stored = stored
    return recordWrite(CLOCK_KEY, [stored.time, stored.wall, stored.boot, stored.bootMs])
  }

  #sample(time: number): ClockSample {
    const wall = Math.max(0, this.#clock.wall())
    const { id, uptimeAtStartMs } = this.#boot ?? { id: 0, uptimeAtStartMs: 0 }
    const bootMs = Math.max(0, Math.round(uptimeAtStartMs + this.#clock.monotonic()))
    return { time: Math.max(0, time), wall, boot: id, bootMs }
  }
}

/** What time it is `now`, after `then`. */
function extrapolate(stored: ClockSample, now: ClockSample): InitialTime {
  const byWall = stored.time + now.wall - stored.wall
  const isSameBoot = stored.boot !== 0 && stored.boot === now.boot && now.bootMs >= stored.bootMs
  // The cluster has had the time of the note: a wall clock that begins far behind is wrong.
  if (!isSameBoot) {
    return { time: Math.max(stored.time, byWall), stepMs: 0, isGuess: byWall < stored.time }
  }
  const byBoot = stored.time + now.bootMs - stored.bootMs
  const stepMs = byWall - byBoot
  // Within that the wall clock is the one that is kept right.
  return Math.abs(stepMs) <= CLOCK_STEP_MS ? { time: byWall, stepMs: 0 } : { time: byBoot, stepMs }
}

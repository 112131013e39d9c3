import type { Clock, MachineBoot } from '../../platform/clock.ts'
import type { StateStore, StateWrite } from '../../platform/state-store.ts'
import { type ClusterClock, STEP_MS, type TimeStart } from '../cluster/cluster-clock.ts'
import { CLOCK_KEY, noteWrite, readNote } from './node-records.ts'

/** One moment by each clock, in whole ms. */
interface Moment {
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
export class ClockNote {
  readonly #clock: Clock
  readonly #boot: MachineBoot | undefined
  #noted: Moment | undefined

  constructor(store: Pick<StateStore, 'get'>, clock: Clock, boot: MachineBoot | undefined) {
    this.#clock = clock
    this.#boot = boot
    const note = readNote(store, CLOCK_KEY, 4)
    if (note === undefined) return
    const [time = 0, wall = 0, id = 0, bootMs = 0] = note
    this.#noted = { time, wall, boot: id, bootMs }
  }

  /** The time to begin with. */
  start(): TimeStart {
    const now = this.#moment(this.#clock.wall())
    if (this.#noted !== undefined) return goneOn(this.#noted, now)
    return { time: now.wall, setMs: 0, isNew: true }
  }

  /** Whether the next process would go on with another time than `time` shows. */
  isStale(time: ClusterClock): boolean {
    // What is written down counts as the time of the cluster from then on.
    if (!time.isKnown) return false
    const now = this.#moment(time.now())
    const noted = this.#noted
    if (noted === undefined || noted.boot !== now.boot) return true
    const bySteps = now.time - noted.time - (now.wall - noted.wall)
    return Math.abs(bySteps) > STEP_MS || Math.abs(goneOn(noted, now).time - now.time) > STEP_MS
  }

  /** Requires: `time` is known. */
  write(time: ClusterClock): StateWrite {
    const noted = this.#moment(time.now())
    this.#noted = noted
    return noteWrite(CLOCK_KEY, [noted.time, noted.wall, noted.boot, noted.bootMs])
  }

  #moment(time: number): Moment {
    const wall = Math.max(0, this.#clock.wall())
    const { id, beforeMs } = this.#boot ?? { id: 0, beforeMs: 0 }
    const bootMs = Math.max(0, Math.round(beforeMs + this.#clock.monotonic()))
    return { time: Math.max(0, time), wall, boot: id, bootMs }
  }
}

/** What time it is `now`, after `then`. */
function goneOn(then: Moment, now: Moment): TimeStart {
  const byWall = then.time + now.wall - then.wall
  const isSameBoot = then.boot !== 0 && then.boot === now.boot && now.bootMs >= then.bootMs
  // The cluster has had the time of the note: a wall clock that begins far behind is wrong.
  if (!isSameBoot) {
    return { time: Math.max(then.time, byWall), setMs: 0, isGuess: byWall < then.time }
  }
  const byBoot = then.time + now.bootMs - then.bootMs
  const setMs = byWall - byBoot
  // Within that the wall clock is the one that is kept right.
  return Math.abs(setMs) <= STEP_MS ? { time: byWall, setMs: 0 } : { time: byBoot, setMs }
}

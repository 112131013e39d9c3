import type { Clock, MachineBoot } from '../../../base/platform/clock.ts'
import type { StateStore, StateWrite } from '../../../base/platform/state-store.ts'
import {
  CLOCK_STEP_MS,
  type ClusterClock,
  type InitialTime
} from '../../mesh/time/cluster-clock.ts'
import { CLOCK_KEY, readRecord, recordWrite } from '../../runtime/node-records.ts'

/** The record is rewritten when cluster time has moved this far against the wall clock. */
const DRIFT_MS_MAX = 20

/** Simultaneous readings of all clocks, in whole milliseconds. */
interface ClockSample {
  /** Cluster time. */
  readonly time: number
  readonly wall: number
  /** The boot id of the machine, or 0 if unknown. `bootMs` is the machine's uptime. */
  readonly boot: number
  readonly bootMs: number
}

/**
 * Persists cluster time across restarts. Within one boot of the machine, the uptime measures the
 * downtime even if the wall clock was stepped. After a reboot only the wall clock is available.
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

  initialTime(): InitialTime {
    const now = this.#sample(this.#clock.wall())
    if (this.#stored !== undefined) return extrapolate(this.#stored, now)
    return { time: now.wall, stepMs: 0, isNew: true }
  }

  /** Whether the record must be rewritten because a restart would compute a wrong time from it. */
  isStale(time: ClusterClock): boolean {
    // Never store an unconfirmed time, because the node would trust it after a restart.
    if (!time.isKnown) return false
    const now = this.#sample(time.now())
    const stored = this.#stored
    if (stored === undefined || stored.boot !== now.boot) return true
    const driftMs = now.time - stored.time - (now.wall - stored.wall)
    return (
      Math.abs(driftMs) > DRIFT_MS_MAX ||
      Math.abs(extrapolate(stored, now).time - now.time) > CLOCK_STEP_MS
    )
  }

  /** Requires `time.isKnown`. */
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

function extrapolate(stored: ClockSample, now: ClockSample): InitialTime {
  const byWall = stored.time + now.wall - stored.wall
  const isSameBoot = stored.boot !== 0 && stored.boot === now.boot && now.bootMs >= stored.bootMs
  // After a reboot, estimate the time from the wall clock. Never go below the stored time, which
  // the cluster has already reached.
  if (!isSameBoot) {
    const time = Math.max(stored.time, byWall)
    return { time, stepMs: 0, beforeReboot: stored.time }
  }
  const byBoot = stored.time + now.bootMs - stored.bootMs
  const stepMs = byWall - byBoot
  // For small differences prefer the wall clock, which NTP keeps accurate.
  return Math.abs(stepMs) <= CLOCK_STEP_MS ? { time: byWall, stepMs: 0 } : { time: byBoot, stepMs }
}

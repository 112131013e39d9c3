import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { PlacementChange } from '../../../base/protocol/cluster/operation.ts'
import {
  type Corrected,
  clockOffsetOf,
  DATE_TOLERANCE_MS,
  isSameOffset,
  withCorrection
} from '../../../base/protocol/history/dates.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Status } from '../../../base/protocol/links/node-messages.ts'
import { STATUS_MS, UNREACHABLE_MS } from '../../../base/protocol/timing.ts'
import type { ClusterClock } from './cluster-clock.ts'

/** A reading is discarded after this many ticks without a new one. */
const SILENT_TICKS_MAX = Math.floor(UNREACHABLE_MS / STATUS_MS)
/**
 * A new offset is recorded once a majority has had it for this many ticks. That is longer than a
 * reading lasts, so no outdated reading counts towards that majority.
 */
const CONFIRMATION_TICKS = SILENT_TICKS_MAX + 1
/**
 * An unrecorded offset does not follow changes up to this size, which are noise. Otherwise an
 * expiry date would read back differently from how it was set.
 */
const JITTER_MS_MAX = DATE_TOLERANCE_MS / 10

interface CalendarDeps {
  readonly self: NodeId
  readonly clock: Clock
  readonly time: Pick<ClusterClock, 'now' | 'isKnown' | 'isWallClock'>
  map(): ClusterMap | undefined
  /** Called when the date has jumped. */
  onChange(): void
}

/**
 * The date on this node: what the wall clocks of a majority of the machines show. It is cluster
 * time plus an offset, which the cluster map records; see base/protocol/history/dates.ts. Until the map has
 * a new offset, the node uses the one that it has measured. While no majority agrees, the offset
 * stays as it is.
 */
export class Calendar {
  readonly #deps: CalendarDeps
  /** The wall clock of each peer minus its cluster time. No network delay affects that. */
  readonly #readings = new Map<NodeId, { readonly offsetMs: number; readonly tick: number }>()
  /** The offset that this node has measured. It applies only while the map has `recordedMs`. */
  #measured: { readonly offsetMs: number; readonly recordedMs: number } | undefined
  /** The offsets that this process has used while the map had no correction. */
  #remembered: Corrected = {}
  /** For how many ticks in a row a majority has had the measured offset. */
  #confirmations = 0
  #ticks = 0

  constructor(deps: CalendarDeps) {
    this.#deps = deps
  }

  /** In Unix ms. It can jump in either direction. */
  now(): number {
    const { time } = this.#deps
    return time.isWallClock ? time.now() : time.now() + this.offsetMs
  }

  /** The date minus cluster time. */
  get offsetMs(): number {
    return this.unrecordedOffsetMs ?? this.recordedOffsetMs
  }

  get recordedOffsetMs(): number {
    return clockOffsetOf(this.#deps.map())
  }

  /** Undefined while the cluster map has the offset that this node uses. */
  get unrecordedOffsetMs(): number | undefined {
    const measured = this.#measured
    return measured?.recordedMs === this.recordedOffsetMs ? measured.offsetMs : undefined
  }

  /**
   * The corrections of the clocks that the map records. If it has none, those that this process has
   * seen, which may have lasted too briefly to be recorded.
   */
  get corrections(): Corrected['clockCorrections'] {
    return this.#deps.map()?.clockCorrections ?? this.#remembered.clockCorrections
  }

  onStatus(peer: NodeId, { wall, time }: Pick<Status, 'wall' | 'time'>): void {
    if (!time.isKnown) return
    const before = this.#readings.get(peer)
    const offsetMs = wall - time.time
    this.#readings.set(peer, { offsetMs, tick: this.#ticks })
    if (before === undefined || !isSameOffset(before.offsetMs, offsetMs)) this.measure()
  }

  /** Call it once per status interval. */
  tick(): void {
    this.#ticks++
    for (const [peer, { tick }] of this.#readings) {
      if (this.#ticks - tick > SILENT_TICKS_MAX) this.#readings.delete(peer)
    }
    const isConfirmed = this.measure() && this.unrecordedOffsetMs !== undefined
    this.#confirmations = isConfirmed ? this.#confirmations + 1 : 0
  }

  /** Follows the latest readings. Returns false if no majority agrees. */
  measure(): boolean {
    const offsetMs = this.#majorityOffset()
    if (offsetMs === undefined) return false
    const { offsetMs: before, recordedOffsetMs: recordedMs } = this
    if (isSameOffset(offsetMs, recordedMs)) this.#measured = undefined
    else if (before === recordedMs || Math.abs(offsetMs - before) > JITTER_MS_MAX)
      this.#measured = { offsetMs, recordedMs }
    if (!isSameOffset(this.offsetMs, before)) this.#confirmations = 0
    if (this.offsetMs !== before) this.#onChange()
    return true
  }

  #onChange(): void {
    const { offsetMs } = this
    if (offsetMs === 0 || !isSameOffset(offsetMs, clockOffsetOf(this.#remembered))) {
      const at = Math.max(0, this.#deps.time.now())
      this.#remembered = withCorrection(this.#remembered, { at, offsetMs })
    }
    this.#deps.onChange()
  }

  /** What the leader of the system group should propose, if anything. */
  correctionOf({ epoch }: ClusterMap): PlacementChange | undefined {
    const offsetMs = this.unrecordedOffsetMs
    const isDue = offsetMs !== undefined && this.#confirmations > CONFIRMATION_TICKS
    if (!isDue) return undefined
    probe('mesh: records that the wall clocks were set')
    return { type: 'correct-clock', epoch, at: Math.max(0, this.#deps.time.now()), offsetMs }
  }

  /** The offset on which most machines agree. The processes of a machine count once. */
  #majorityOffset(): number | undefined {
    const { self, clock, time, map } = this.#deps
    if (!time.isKnown) return undefined
    const machines = new Map<NodeId, number | undefined>()
    for (const { id, machine = id, state } of map()?.nodes ?? []) {
      if (state === 'removed') continue
      const offsetMs = id === self ? clock.wall() - time.now() : this.#readings.get(id)?.offsetMs
      machines.set(machine, machines.get(machine) ?? offsetMs)
    }
    const offsets = [...machines.values()].filter((offsetMs) => offsetMs !== undefined)
    return agreedOffset(offsets, (machines.size >> 1) + 1)
  }
}

/** The median of the `count` offsets that are closest to each other, if they agree. */
function agreedOffset(offsets: number[], count: number): number | undefined {
  offsets.sort((a, b) => a - b)
  let best: { readonly spreadMs: number; readonly median: number } | undefined
  for (let first = 0; first + count <= offsets.length; first++) {
    const at = (index: number): number => offsets[first + index] as number
    const spreadMs = at(count - 1) - at(0)
    if (spreadMs < (best?.spreadMs ?? Infinity)) best = { spreadMs, median: at((count - 1) >> 1) }
  }
  return best !== undefined && best.spreadMs <= DATE_TOLERANCE_MS
    ? Math.round(best.median)
    : undefined
}

import type { Clock } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { ClockReply } from '../../../base/protocol/links/node-messages.ts'
import { DEAD_LINK_MS, SKEW_MS_MAX, STATUS_MS } from '../../../base/protocol/timing.ts'
import type { TrustedClock } from '../../replication/time/group-clock.ts'
import {
  agree,
  agreedMedianOf,
  type ClockRange,
  exactly,
  medianOf,
  rankedOf
} from './clock-readings.ts'

/**
 * If the wall clock shifts by more than this relative to the monotonic clock, the shift counts as a
 * clock jump.
 */
export const CLOCK_STEP_MS = 500
/** How fast cluster time approaches a wall clock that agrees with it. NTP has the same limit. */
export const SLEW_RATE = 500e-6
/** Clocks are read and sent in whole milliseconds. */
const RESOLUTION_MS = 1
/** A peer's clock reading is discarded after this many ticks without a new one. */
const SILENT_TICKS_MAX = DEAD_LINK_MS / STATUS_MS
/** A correction that the missing readings could disprove is made only after this many ticks. */
const CORRECTION_DELAY_TICKS = 3
/** How long a member waits for a node that knows the time. The first tick comes at once. */
const WAIT_TICKS = 4
/** How long a rebooted node waits for any other, because its network may still be starting. */
const ALONE_TICKS = 10
/** The wait lasts at least this long after a frame from a peer whose clock was not read yet. */
const REPLY_WAIT_TICKS = 2

/** The cluster time of another node. */
interface Reading extends ClockRange {
  readonly isKnown: boolean
  /** When the query was sent. */
  readonly queriedAt: number
  readonly tick: number
}

export interface InitialTime {
  readonly time: number
  /** How far the wall clock was stepped while the node was down; 0 if unknown. */
  readonly stepMs: number
  /** The disk has no stored cluster time, and `time` is taken from the wall clock. */
  readonly isNew?: boolean
  /** The cluster time that was stored before the machine rebooted; unset without a reboot. */
  readonly beforeReboot?: number
}

/**
 * This node's copy of cluster time, by which keys expire. It advances by elapsed time, so stepping
 * wall clocks neither shortens nor extends a TTL.
 *
 * A query and its reply bound the time of a peer to within their round trip (Cristian's algorithm).
 * A node that is outside the bounds of the median of all nodes moves to the nearer bound. So the
 * nodes converge, and no network delay can disturb a correct clock.
 *
 * The node that forms a cluster sets its time. After a reboot or on a new disk, a node has only its
 * wall clock, which counts only if no node knows the time. Otherwise new nodes could copy a single
 * wrong clock and then outvote the correct ones.
 */
export class ClusterClock implements TrustedClock {
  readonly #clock: Clock
  readonly #otherMembers: () => readonly NodeId[] | undefined
  readonly #dateOffsetMs: () => number
  readonly #beforeReboot: number | undefined
  readonly #readings = new Map<NodeId, Reading>()
  /** The wall clocks of the peers, as offsets from the local monotonic clock. */
  readonly #wallClocks = new Map<NodeId, { readonly offset: number; readonly tick: number }>()
  /** Cluster time minus the monotonic clock. */
  #offset: number
  /** The wall clock minus the monotonic clock at the last tick. */
  #wallOffset: number
  #tickedAt: number
  #ticks = 0
  #waitTicks = WAIT_TICKS
  #skewedTicks = 0
  #stepMs: number
  #correctionMs = 0
  #isKnown: boolean

  /**
   * `otherMembers` returns undefined while this node belongs to no cluster. `dateOffsetMs` returns
   * how far the wall clocks are ahead of cluster time according to the cluster map.
   */
  constructor(
    clock: Clock,
    start: InitialTime = { time: clock.wall(), stepMs: 0 },
    otherMembers: () => readonly NodeId[] | undefined = () => [],
    dateOffsetMs: () => number = () => 0
  ) {
    this.#dateOffsetMs = dateOffsetMs
    this.#clock = clock
    this.#otherMembers = otherMembers
    this.#isKnown = start.isNew !== true && start.beforeReboot === undefined
    this.#beforeReboot = start.beforeReboot
    this.#tickedAt = clock.monotonic()
    this.#wallOffset = clock.wall() - this.#tickedAt
    this.#offset = start.time - this.#tickedAt
    this.#stepMs = start.stepMs
  }

  get isKnown(): boolean {
    return this.#isKnown
  }

  /**
   * A rebooted node that reaches no other relies on its wall clock in the end. A new one never
   * does.
   */
  get isWaiting(): boolean {
    if (this.#isKnown) return false
    return this.#beforeReboot === undefined || this.#waitTicks > 0 || this.#ticks <= ALONE_TICKS
  }

  /** Whether `now` is only the wall clock of a new node, which has no cluster time yet. */
  get isWallClock(): boolean {
    return !this.#isKnown && this.#beforeReboot === undefined
  }

  now(): number {
    return Math.round(this.#clock.monotonic() + this.#offset)
  }

  /**
   * Sets the time of a new cluster to the median clock of its `members`. Returns false while one of
   * these clocks has not been read.
   */
  bootstrap(members: readonly { readonly id: NodeId }[], self: NodeId): boolean {
    const peers = members.map(({ id }) => id).filter((id) => id !== self)
    const readings = this.#readingsOf(peers)
    if (readings.length < peers.length) return false
    this.#adopt(medianOf([exactly(this.#offset), ...readings]))
    return true
  }

  /** Keeps this node waiting for the time of `node`, which has just sent a frame. */
  expectReading(node: NodeId): void {
    if (!this.#readings.has(node)) this.#waitTicks = Math.max(this.#waitTicks, REPLY_WAIT_TICKS)
  }

  onReply(node: NodeId, { queriedAt, time, isKnown }: ClockReply): void {
    const now = this.#clock.monotonic()
    if (queriedAt > now || queriedAt < (this.#readings.get(node)?.queriedAt ?? 0)) return
    const range = { earliest: time - now - RESOLUTION_MS, latest: time - queriedAt + RESOLUTION_MS }
    this.#readings.set(node, { ...range, isKnown, queriedAt, tick: this.#ticks })
    this.#synchronize()
  }

  onWallClock(node: NodeId, wall: number): void {
    this.#wallClocks.set(node, { offset: wall - this.#clock.monotonic(), tick: this.#ticks })
  }

  /**
   * How far the local wall clock is ahead of the median wall clock; undefined if there are no peers
   * or they disagree. It is used only for monitoring.
   */
  get offsetMs(): number | undefined {
    if (this.#wallClocks.size === 0) return undefined
    const own = this.#clock.wall() - this.#clock.monotonic()
    const others = [...this.#wallClocks.values()].map(({ offset }) => offset)
    const median = agreedMedianOf([own, ...others].map(exactly))
    return median === undefined ? undefined : own - median.earliest
  }

  /** Whether the time of `node` agrees with cluster time. Also true if either time is unknown. */
  isPeerInSync(node: NodeId): boolean {
    const reading = this.#readings.get(node)
    return reading === undefined || !this.#isKnown || agree(reading, exactly(this.#offset))
  }

  /** Call it once per status interval. */
  tick(): void {
    this.#ticks++
    for (const readings of [this.#readings, this.#wallClocks]) {
      for (const [node, { tick }] of readings) {
        if (this.#ticks - tick > SILENT_TICKS_MAX) readings.delete(node)
      }
    }
    if (this.#waitTicks > 0 && this.#otherMembers() !== undefined) this.#waitTicks--
    this.#followWallClock()
    this.#skewedTicks++
    this.#synchronize()
  }

  /**
   * Returns two totals since the last call: the jumps of the wall clock, and the large corrections
   * of this clock.
   */
  takeAdjustments(): { readonly stepMs: number; readonly correctionMs: number } {
    const adjustments = {
      stepMs: Math.round(this.#stepMs),
      correctionMs: Math.round(this.#correctionMs)
    }
    this.#stepMs = 0
    this.#correctionMs = 0
    return adjustments
  }

  /**
   * Keeps dates close to the wall clock, so that drift needs no correction in the cluster map. The
   * median moves only if most wall clocks pull the same way.
   */
  #followWallClock(): void {
    const now = this.#clock.monotonic()
    const wall = this.#clock.wall() - now
    const step = wall - this.#wallOffset
    if (Math.abs(step) > CLOCK_STEP_MS) this.#stepMs += step
    const target = this.isWallClock ? wall : wall - this.#dateOffsetMs()
    const distance = Math.abs(target - this.#offset)
    if (distance > RESOLUTION_MS && distance <= SKEW_MS_MAX) {
      const slewMs = Math.min(distance, (now - this.#tickedAt) * SLEW_RATE)
      this.#offset += Math.sign(target - this.#offset) * slewMs
    }
    this.#wallOffset = wall
    this.#tickedAt = now
  }

  #synchronize(): void {
    const known = [...this.#readings.values()].filter(({ isKnown }) => isKnown)
    if (this.#isKnown) this.#converge(known)
    else if (known.length > 0) this.#adopt(medianOf(known))
    else this.#adoptWallClocks()
  }

  #converge(known: readonly Reading[]): void {
    const median = medianOf([exactly(this.#offset), ...known])
    const shiftMs = this.#offsetWithin(median) - this.#offset
    if (shiftMs === 0) this.#skewedTicks = 0
    else if (this.#skewedTicks >= CORRECTION_DELAY_TICKS || this.#isCertain(shiftMs))
      this.#adopt(median)
  }

  /**
   * Whether a correction need not wait. The first peers to reply may be the wrong ones. A small
   * step back does no harm.
   */
  #isCertain(shiftMs: number): boolean {
    if (shiftMs < 0 && shiftMs >= -CLOCK_STEP_MS) return true
    return (this.#otherMembers() ?? []).every((node) => this.#readings.get(node)?.isKnown)
  }

  /** Agrees on a time although no reachable node knows it. */
  #adoptWallClocks(): void {
    const members = this.#otherMembers()
    if (members === undefined) return
    const readings = this.#readingsOf(members)
    const range =
      this.#beforeReboot === undefined
        ? this.#timeOfNewNodes(readings, members.length)
        : this.#timeAfterReboot(readings, members.length, this.#beforeReboot)
    if (range !== undefined) this.#adopt(range)
  }

  /**
   * A new node needs a majority. If that disagrees, it leaves the choice to a rebooted node at
   * first. One that has not chosen found this node's clock too early, so of two clocks the later
   * counts.
   */
  #timeOfNewNodes(readings: readonly Reading[], others: number): ClockRange | undefined {
    const clocks = [exactly(this.#offset), ...readings]
    const majority = ((others + 1) >> 1) + 1
    if (clocks.length < majority || (this.#waitTicks > 0 && others > 0)) return undefined
    const agreed = agreedMedianOf(clocks, majority)
    return agreed ?? (this.#ticks > ALONE_TICKS ? rankedOf(clocks, clocks.length >> 1) : undefined)
  }

  /** A rebooted node needs one other clock, and has its stored time to judge that clock by. */
  #timeAfterReboot(
    readings: readonly Reading[],
    others: number,
    stored: number
  ): ClockRange | undefined {
    const earliest = stored - SKEW_MS_MAX - this.#clock.monotonic()
    const clocks = [exactly(this.#offset), ...readings.filter(({ latest }) => latest >= earliest)]
    if (readings.length < others && (this.#waitTicks > 0 || clocks.length === 1)) return undefined
    probe('mesh: takes cluster time from the wall clocks after a reboot')
    return agreedMedianOf(clocks) ?? rankedOf(clocks, 0)
  }

  #adopt(range: ClockRange): void {
    const offset = this.#offsetWithin(range)
    if (Math.abs(offset - this.#offset) > CLOCK_STEP_MS) {
      probe('mesh: adopts the median cluster time')
      this.#correctionMs += offset - this.#offset
    }
    this.#offset = offset
    this.#isKnown = true
    this.#skewedTicks = 0
  }

  /** The offset in `range` that is nearest to this node's. */
  #offsetWithin({ earliest, latest }: ClockRange): number {
    return Math.min(Math.max(this.#offset, earliest), latest)
  }

  #readingsOf(nodes: readonly NodeId[]): readonly Reading[] {
    return nodes.flatMap((node) => this.#readings.get(node) ?? [])
  }
}

import type { Clock } from '../../platform/clock.ts'
import { probe } from '../../platform/code-probe.ts'
import type { NodeId } from '../../protocol/ids.ts'
import type { TrustedClock } from '../../replication/group-clock.ts'

/** A node whose time is further than this from the median is not made a leader. */
export const SKEW_MS_MAX = 5_000
/**
 * If the wall clock shifts by more than this relative to the monotonic clock, the shift counts as a
 * clock jump.
 */
export const CLOCK_STEP_MS = 500
/** A peer's clock reading is discarded after this many ticks without a status from the peer. */
const SILENT_TICKS_MAX = 5
/**
 * Skew must last this many ticks before it is corrected. After a process pause, outdated status
 * messages briefly look like skew.
 */
const CORRECTION_DELAY_TICKS = 3

/** The clocks of another node, as offsets from the local monotonic clock. */
interface Reading {
  readonly time: number
  readonly wall: number
  readonly isKnown: boolean
  /** Whether the node runs version 1, which uses its wall clock instead of cluster time. */
  readonly isVersion1: boolean
  silentTicks: number
}

export interface ReportedTime {
  readonly time: number
  readonly isKnown: boolean
}

/**
 * The clocks of the other nodes, as offsets from the local monotonic clock. Each list is in
 * ascending order.
 */
interface SortedReadings {
  readonly wall: readonly number[]
  /**
   * The cluster times of the nodes whose time is confirmed, not just taken from their wall clock.
   */
  readonly known: readonly number[]
  /**
   * The times in `known`, plus the wall clocks of nodes on protocol version 1, which send no
   * cluster time.
   */
  readonly voting: readonly number[]
  /**
   * The times in `known`, plus the unconfirmed times. An unconfirmed time is omitted if it is more
   * than SKEW_MS_MAX earlier than the time that this node stored before rebooting.
   */
  readonly plausible: readonly number[]
}

export interface InitialTime {
  readonly time: number
  /** How far the wall clock was stepped while the node was down; 0 if unknown. */
  readonly stepMs: number
  /** The wall clock went backwards across a reboot, so the downtime is unknown. */
  readonly isGuess?: boolean
  /** The disk has no stored cluster time, and `time` is taken from the wall clock. */
  readonly isNew?: boolean
  /** The cluster time that was stored before the machine rebooted; unset without a reboot. */
  readonly beforeReboot?: number
}

/**
 * This node's estimate of cluster time, by which keys expire. It starts from the wall clock and
 * then advances by elapsed time, so stepping wall clocks neither shortens nor extends a TTL. A node
 * that is far from the median of all nodes adopts the median.
 *
 * After a reboot or on a new disk, a node has only its wall clock and does not know the cluster
 * time. It learns the time from a node that knows it. If there is none, a rebooted node compares
 * its clock with at least one other, and a new node needs a majority. Without these rules, new
 * nodes would copy a single wrong clock and then outvote the correct ones.
 */
export class ClusterClock implements TrustedClock {
  readonly #clock: Clock
  readonly #readings = new Map<NodeId, Reading>()
  readonly #nodeCount: () => number
  #others: SortedReadings = { wall: [], known: [], voting: [], plausible: [] }
  readonly #beforeReboot: number | undefined
  /** Cluster time minus the monotonic clock. */
  #offset: number
  /** The wall clock minus the monotonic clock, as last read. */
  #wallOffset: number
  #stepMs: number
  #correctionMs = 0
  #skewedTicks = 0
  #isGuess: boolean
  #isKnown: boolean

  constructor(
    clock: Clock,
    start: InitialTime = { time: clock.wall(), stepMs: 0 },
    nodeCount: () => number = () => 1
  ) {
    this.#clock = clock
    this.#nodeCount = nodeCount
    this.#isKnown = start.isNew !== true && start.beforeReboot === undefined
    this.#beforeReboot = start.beforeReboot
    this.#wallOffset = clock.wall() - clock.monotonic()
    this.#offset = start.time - clock.monotonic()
    this.#stepMs = start.stepMs
    this.#isGuess = start.isGuess === true
  }

  get isGuess(): boolean {
    return this.#isGuess
  }

  /** Whether this node's cluster time is confirmed, and not just taken from its wall clock. */
  get isKnown(): boolean {
    return this.#isKnown
  }

  /** `reported` is undefined if the node uses protocol version 1. */
  onReport(node: NodeId, wall: number, reported?: ReportedTime): void {
    const monotonic = this.#clock.monotonic()
    this.#readings.set(node, {
      time: (reported?.time ?? wall) - monotonic,
      wall: wall - monotonic,
      isKnown: reported?.isKnown === true,
      isVersion1: reported === undefined,
      silentTicks: 0
    })
    this.#sort()
  }

  /** Returns whole milliseconds. The time can jump when the node adopts the median. */
  now(): number {
    const monotonic = this.#clock.monotonic()
    const wall = this.#clock.wall() - monotonic
    const step = wall - this.#wallOffset
    this.#wallOffset = wall
    if (Math.abs(step) <= CLOCK_STEP_MS) this.#offset += step
    else this.#stepMs += step
    return Math.round(monotonic + this.#offset)
  }

  /** Whether the nodes agree on a median and the local time is within 5 s of it. */
  get isReliable(): boolean {
    const median = this.#agreedTime()
    return median !== undefined && Math.abs(this.#offset - median) <= SKEW_MS_MAX
  }

  /**
   * Returns this node's cluster time if it is within SKEW_MS_MAX of the nodes' median, and
   * otherwise the median. Returns undefined if the nodes do not agree on a time.
   */
  agreed(): number | undefined {
    const now = this.now()
    const median = this.#agreedTime()
    if (median === undefined) return undefined
    const ahead = this.#offset - median
    return Math.abs(ahead) <= SKEW_MS_MAX ? now : Math.round(now - ahead)
  }

  estimate(): number {
    return this.agreed() ?? this.now()
  }

  /**
   * How far the local wall clock is ahead of the median wall clock; undefined if there are no peers
   * or they disagree. It is used only for monitoring.
   */
  get offsetMs(): number | undefined {
    const own = this.#clock.wall() - this.#clock.monotonic()
    const median = this.#others.wall.length === 0 ? undefined : agreedMedian(this.#others.wall, own)
    return median === undefined ? undefined : own - median
  }

  /**
   * Whether the clock of `node` is within SKEW_MS_MAX of the cluster's median time. Also true if
   * either time is unknown.
   */
  isPeerInSync(node: NodeId): boolean {
    const reading = this.#readings.get(node)
    if (reading === undefined) return true
    const median = this.#agreedTime()
    return median === undefined || Math.abs(reading.time - median) <= SKEW_MS_MAX
  }

  /** Call it once per status interval. */
  tick(): void {
    for (const [node, reading] of this.#readings) {
      if (++reading.silentTicks > SILENT_TICKS_MAX) this.#readings.delete(node)
    }
    this.#sort()
    this.now()
    const median = this.#agreedTime()
    if (median !== undefined && this.#isBehindKnownTime(median)) this.#adopt(median)
    const isSkewed = median !== undefined && !this.isReliable
    this.#skewedTicks = isSkewed ? this.#skewedTicks + 1 : 0
    const hasPeers = this.#others.plausible.length > 0
    if (this.isReliable && (hasPeers || this.#nodeCount() === 1)) this.#isKnown = true
    if (this.isReliable && hasPeers) this.#isGuess = false
    if (!isSkewed || this.#skewedTicks < CORRECTION_DELAY_TICKS) return
    probe('server: adopts the median cluster time')
    this.#adopt(median)
  }

  /**
   * Whether this node's unconfirmed time is behind that of nodes with a confirmed time, even by
   * less than SKEW_MS_MAX. Being slightly ahead is ignored, because a delayed status message looks
   * the same.
   */
  #isBehindKnownTime(median: number): boolean {
    return !this.#isKnown && this.#others.known.length > 0 && median - this.#offset > CLOCK_STEP_MS
  }

  #adopt(median: number): void {
    this.#correctionMs += median - this.#offset
    this.#offset = median
    this.#isGuess = false
    this.#isKnown = true
    this.#skewedTicks = 0
  }

  /**
   * Returns two totals since the last call: how far the wall clock has jumped, and how far this
   * clock was corrected towards the median time of the nodes.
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

  #agreedTime(): number | undefined {
    const { known, voting, plausible } = this.#others
    if (this.#isKnown) return agreedMedian(voting, this.#offset)
    if (known.length > 0) return agreedMedian(known.slice(1), known[0] as number)
    // A new node needs a majority of clocks to agree, unless it has peers on version 1, which has
    // no such rule. Only those peers can be in `voting` here.
    const needsMajority = this.#beforeReboot === undefined && voting.length === 0
    return agreedMedian(plausible, this.#offset, needsMajority ? this.#nodeCount() : 0)
  }

  #sort(): void {
    const readings = [...this.#readings.values()].sort((a, b) => a.time - b.time)
    const times = (counts: (reading: Reading) => boolean): number[] =>
      readings.filter(counts).map(({ time }) => time)
    const earliest = (this.#beforeReboot ?? 0) - SKEW_MS_MAX - this.#clock.monotonic()
    this.#others = {
      wall: readings.map(({ wall }) => wall).sort((a, b) => a - b),
      known: times(({ isKnown }) => isKnown),
      voting: times(({ isKnown, isVersion1 }) => isKnown || isVersion1),
      plausible: times(({ time, isKnown }) => isKnown || time >= earliest)
    }
  }
}

/**
 * Returns the median of `others` (ascending) and `own`, or undefined if too few values are close to
 * the median. At least half of the values, and more than half of `nodeCount`, must be close. With
 * an even count the lower middle value is used, because expiring keys late is safer than early.
 */
function agreedMedian(others: readonly number[], own: number, nodeCount = 0): number | undefined {
  const middle = others.length >> 1
  const below = others[middle - 1] ?? Number.NEGATIVE_INFINITY
  const above = others[middle] ?? Number.POSITIVE_INFINITY
  const median = Math.min(Math.max(own, below), above)
  let agreeing = Math.abs(own - median) <= SKEW_MS_MAX ? 1 : 0
  for (const other of others) if (Math.abs(other - median) <= SKEW_MS_MAX) agreeing++
  return agreeing * 2 > Math.max(others.length, nodeCount) ? median : undefined
}

import type { Clock } from '../../platform/clock.ts'
import { probe } from '../../platform/code-probe.ts'
import type { NodeId } from '../../protocol/ids.ts'
import type { TrustedClock } from '../../replication/group-clock.ts'

/** Further than this from the median of all nodes, a time is taken to be wrong. */
const SKEW_MS_MAX = 5_000
/** A wall clock that moved so much against the monotonic one was set, not merely disciplined. */
export const CLOCK_STEP_MS = 500
/** Statuses come once per tick: a node that was silent for so many no longer counts. */
const SILENT_TICKS_MAX = 5
/** After a pause of this process, statuses of before the pause come first. */
const CORRECTION_DELAY_TICKS = 3

/** What another node reported, beyond our monotonic clock, and how many ticks ago. */
interface Reading {
  readonly time: number
  readonly wall: number
  /** Whether `time` is that of the cluster for sure; see TimeStart. */
  readonly isKnown: boolean
  silentTicks: number
}

/** What a node reports of time. */
export interface ReportedTime {
  readonly time: number
  readonly isKnown: boolean
}

/** Which reading counts: the cluster time of a node, or its wall clock. */
type ClockKind = 'time' | 'wall'

/** What cluster time begins with when a process does. */
export interface InitialTime {
  readonly time: number
  /** How far the wall clock was set while no process ran, as far as that is known. */
  readonly stepMs: number
  /** The wall clock began behind that: how long no process ran is not known. */
  readonly isGuess?: boolean
  /**
   * This disk has no time of the cluster: it is new, or its first process ended within a second.
   * `time` is what the wall clock shows, and counts only where no node knows more.
   */
  readonly isNew?: boolean
}

/**
 * The time of the cluster, as this node counts it (docs/decisions/0033). It begins with the wall
 * clock and then goes on by elapsed time: a wall clock that is set, in whichever direction and on
 * however many nodes, moves it by nothing. A node that is away from the median of all nodes takes
 * that: its clock was wrong when it started, or stood still with its virtual machine. Nodes that
 * never had the time of the cluster count only while no other is there, and need a majority of all
 * nodes then: two machines that start with the same wrong clock outvote nobody.
 */
export class ClusterClock implements TrustedClock {
  readonly #clock: Clock
  readonly #readings = new Map<NodeId, Reading>()
  /** Nodes of the cluster. */
  readonly #nodeCount: () => number
  /** Of `#readings`, ascending; `known`: the times of those that know it. */
  #others: Readonly<Record<ClockKind | 'known', readonly number[]>> = {
    time: [],
    wall: [],
    known: []
  }
  /** Cluster time, less the monotonic clock. */
  #offset: number
  /** The wall clock when it was last read, less the monotonic clock. */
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
    this.#isKnown = start.isNew !== true
    this.#wallOffset = clock.wall() - clock.monotonic()
    this.#offset = start.time - clock.monotonic()
    this.#stepMs = start.stepMs
    this.#isGuess = start.isGuess === true
  }

  get isGuess(): boolean {
    return this.#isGuess
  }

  /** Whether this node has had the time of the cluster, or agreed on one with a majority. */
  get isKnown(): boolean {
    return this.#isKnown
  }

  /** `node` reports its wall clock and its cluster time; one of version 1 goes by the former. */
  onReport(
    node: NodeId,
    wall: number,
    reported: ReportedTime = { time: wall, isKnown: true }
  ): void {
    const monotonic = this.#clock.monotonic()
    const { time, isKnown } = reported
    const reading = { time: time - monotonic, wall: wall - monotonic, isKnown, silentTicks: 0 }
    this.#readings.set(node, reading)
    this.#sort()
  }

  /** Whole ms. It goes back only when the node takes the time of the others. */
  now(): number {
    const monotonic = this.#clock.monotonic()
    const wall = this.#clock.wall() - monotonic
    const step = wall - this.#wallOffset
    this.#wallOffset = wall
    if (Math.abs(step) <= CLOCK_STEP_MS) this.#offset += step
    else this.#stepMs += step
    return Math.round(monotonic + this.#offset)
  }

  /** Whether cluster time here is, as far as is known, within 5 s of an agreed median. */
  get isReliable(): boolean {
    const median = this.#agreedTime()
    return median !== undefined && Math.abs(this.#offset - median) <= SKEW_MS_MAX
  }

  /** The own time if it is fit, else the agreed median; undefined: there is none. */
  agreed(): number | undefined {
    const now = this.now()
    const median = this.#agreedTime()
    if (median === undefined) return undefined
    const ahead = this.#offset - median
    return Math.abs(ahead) <= SKEW_MS_MAX ? now : Math.round(now - ahead)
  }

  /** The agreed time, else the own one. */
  estimate(): number {
    return this.agreed() ?? this.now()
  }

  /**
   * How far the wall clock of this node is ahead of the median of all wall clocks; undefined: no
   * two agree. No ttl depends on it.
   */
  get offsetMs(): number | undefined {
    const own = this.#clock.wall() - this.#clock.monotonic()
    const median = this.#others.wall.length === 0 ? undefined : agreedMedian(this.#others.wall, own)
    return median === undefined ? undefined : own - median
  }

  /** Whether leadership may go to `node`: its time, if it was reported, is near the median. */
  isPeerInSync(node: NodeId): boolean {
    const reading = this.#readings.get(node)
    if (reading === undefined) return true
    const median = this.#agreedTime()
    return median === undefined || Math.abs(reading.time - median) <= SKEW_MS_MAX
  }

  /** Call it as often as statuses are sent. */
  tick(): void {
    for (const [node, reading] of this.#readings) {
      if (++reading.silentTicks > SILENT_TICKS_MAX) this.#readings.delete(node)
    }
    this.#sort()
    this.now()
    const median = this.#agreedTime()
    const isSkewed = median !== undefined && !this.isReliable
    this.#skewedTicks = isSkewed ? this.#skewedTicks + 1 : 0
    if (this.isReliable) this.#isKnown = true
    if (this.isReliable && this.#others.time.length > 0) this.#isGuess = false
    if (!isSkewed || this.#skewedTicks < CORRECTION_DELAY_TICKS) return
    probe('node: takes the time of the others')
    this.#correctionMs += median - this.#offset
    this.#offset = median
    this.#isGuess = false
    this.#isKnown = true
    this.#skewedTicks = 0
  }

  /**
   * What happened since the last call: by how much the wall clock was set, which cluster time did
   * not follow, and by how much cluster time was corrected to that of the others.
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

  /** What those agree on who know the time; where nobody does, a majority of the cluster. */
  #agreedTime(): number | undefined {
    const { known, time } = this.#others
    if (this.#isKnown) return agreedMedian(known, this.#offset)
    if (known.length > 0) return agreedMedian(known.slice(1), known[0] as number)
    return agreedMedian(time, this.#offset, this.#nodeCount())
  }

  #sort(): void {
    const readings = [...this.#readings.values()]
    const sorted = (kind: ClockKind, source = readings): readonly number[] =>
      source.map((reading) => reading[kind]).sort((a, b) => a - b)
    const known = readings.filter(({ isKnown }) => isKnown)
    this.#others = { time: sorted('time'), wall: sorted('wall'), known: sorted('time', known) }
  }
}

/**
 * The median of `others`, which ascend, and `own`, if at least half of them are near it, and more
 * than half of `nodes`. Of two in the middle the one behind: time that lags lets keys live longer,
 * time that leads destroys them.
 */
function agreedMedian(others: readonly number[], own: number, nodeCount = 0): number | undefined {
  const middle = others.length >> 1
  const below = others[middle - 1] ?? Number.NEGATIVE_INFINITY
  const above = others[middle] ?? Number.POSITIVE_INFINITY
  const median = Math.min(Math.max(own, below), above)
  let near = Math.abs(own - median) <= SKEW_MS_MAX ? 1 : 0
  for (const other of others) if (Math.abs(other - median) <= SKEW_MS_MAX) near++
  return near * 2 > Math.max(others.length, nodeCount) ? median : undefined
}

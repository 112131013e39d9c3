import type { Clock } from '../../../base/platform/clock.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { ELECTION_MS, ROUND_TRIP_MS } from '../../../base/protocol/timing.ts'
import type { LinkTimes } from '../../replication/time/link-times.ts'
import type { FailureDetector } from './failure-detector.ts'

/** Bounds the effect of one overloaded node on the time limits of all others. */
const ROUND_TRIP_MS_MAX = 10 * ROUND_TRIP_MS
/** The shortest of this many round trips counts, so that a pause of either process does not. */
const SAMPLES = 3
/**
 * Both links of a relayed node can slow down at once, before that is measured. So it may be silent
 * for half an election timeout more than a linked one.
 */
const RELAYED_GAP_MS = 1.5 * ELECTION_MS
const NEVER = Number.NEGATIVE_INFINITY

const slowdownAt = (roundTripMs: number): number => Math.max(1, roundTripMs / ROUND_TRIP_MS)

interface Measurements {
  roundTripsMs: readonly number[]
  receivingAt: number
  /** When the last two statuses arrived, the earlier one first. */
  statusesAt: readonly [number, number]
}

/** Measures how long and how busy the links to other nodes are. It sends nothing itself. */
export class LinkMonitor implements LinkTimes {
  readonly #clock: Clock
  readonly #detector: FailureDetector
  readonly #nodes = new Map<NodeId, Measurements>()
  #longestMs = 0

  constructor(clock: Clock, detector: FailureDetector) {
    this.#clock = clock
    this.#detector = detector
  }

  /** Call it with the reply to each clock query, of which a node gets one a second. */
  onReply(node: NodeId, queriedAt: number): void {
    const ms = this.#clock.monotonic() - queriedAt
    if (ms < 0) return
    const measured = this.#of(node)
    measured.roundTripsMs = [...measured.roundTripsMs, ms].slice(-SAMPLES)
    if (measured.roundTripsMs.length === 1) this.update()
  }

  onReceiving(node: NodeId): void {
    this.#of(node).receivingAt = this.#clock.monotonic()
  }

  onStatus(node: NodeId): void {
    const measured = this.#of(node)
    measured.statusesAt = [measured.statusesAt[1], this.#clock.monotonic()]
  }

  forget(node: NodeId): void {
    this.#nodes.delete(node)
  }

  /** Renews the next two values. Call it about once a second. */
  update(): void {
    const roundTripsMs = Array.from(this.#nodes.keys(), (node) => this.roundTripMs(node) ?? 0)
    this.#longestMs = Math.min(ROUND_TRIP_MS_MAX, Math.max(0, ...roundTripsMs))
  }

  get longestRoundTripMs(): number {
    return this.#longestMs
  }

  get slowdown(): number {
    return slowdownAt(this.#longestMs)
  }

  slowdownOf(node: NodeId): number | undefined {
    const ms = this.roundTripMs(node)
    return ms === undefined ? undefined : slowdownAt(ms)
  }

  roundTripMs(node: NodeId): number | undefined {
    const samples = this.#nodes.get(node)?.roundTripsMs ?? []
    return samples.length > 0 && this.#detector.isReachable(node) ? Math.min(...samples) : undefined
  }

  syncMs(node: NodeId): number {
    return this.#detector.reportOf(node)?.syncTime?.mostMs ?? 0
  }

  /**
   * Statuses are sent a second apart, and wait behind the same data as heartbeats. Once two have
   * arrived with no heartbeat between them, none was sent, however busy the link is.
   */
  mayDelay(node: NodeId, ms: number): boolean {
    const measured = this.#nodes.get(node)
    if (measured === undefined) return false
    if (ms < RELAYED_GAP_MS && this.#detector.isRelayed(node)) return true
    const now = this.#clock.monotonic()
    // The gap is short enough that a leader that fails during a transfer is replaced as usual.
    const isReceiving = now - measured.receivingAt < ELECTION_MS * (this.slowdownOf(node) ?? 1)
    return isReceiving && measured.statusesAt[0] < now - ms
  }

  isSilent(node: NodeId, ms: number): boolean {
    const silenceMs = this.#detector.silenceMs(node)
    return Number.isFinite(silenceMs) ? silenceMs >= ms : !this.#detector.isReachable(node)
  }

  #of(node: NodeId): Measurements {
    return this.#nodes.getOrInsertComputed(node, () => ({
      roundTripsMs: [],
      receivingAt: NEVER,
      statusesAt: [NEVER, NEVER]
    }))
  }
}

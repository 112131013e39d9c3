import type { NodeId } from '../protocol/ids.ts'

/** Latencies that differ by at most this much count as equal. */
const TOLERANCE_MS = 1
const UNKNOWN: Latency = {
  base: Number.POSITIVE_INFINITY,
  recent: Number.POSITIVE_INFINITY,
  at: Number.NEGATIVE_INFINITY
}
/**
 * The previous node is reused until it has this many more requests in flight than another node,
 * because batching requests saves CPU.
 */
const STICKINESS = 16
/** If a node's latency was last measured this long ago, one read is sent to measure it again. */
const STALE_MS = 10_000
/** A slow reply raises `Latency.base` by this fraction of the difference. */
const BASE_DRIFT = 1 / 64

interface Latency {
  /** The round-trip time without queueing, in ms; Infinity before the first reply. */
  readonly base: number
  /** The moving average of the round-trip time, in ms. */
  readonly recent: number
  /** When the node was last measured or probed. */
  readonly at: number
}

interface PickOptions {
  readonly randomOffset: number
  /** Chosen if it is among the nearest nodes. */
  readonly preferred: NodeId | undefined
  readonly inFlightTo: (node: NodeId) => number
}

/** Measures the latency of follower reads, to send them to the nearest replica. */
export class LatencyTracker {
  readonly #latencies = new Map<NodeId, Latency>()
  #last: NodeId | undefined

  /**
   * Records a round-trip time. A fast reply lowers `base` immediately. A slow reply raises it only
   * slightly, because the delay is usually caused by queueing and not by the network.
   */
  record(node: NodeId, ms: number, now: number): void {
    const latency = this.#latencies.get(node)
    const { base, recent } = latency ?? UNKNOWN
    const isFirst = base === Number.POSITIVE_INFINITY
    this.#latencies.set(node, {
      base: ms <= base ? ms : base + (ms - base) * BASE_DRIFT,
      recent: isFirst ? ms : (recent + ms) / 2,
      at: now
    })
  }

  /** Records that a request has had no reply for `ms`. */
  recordSilence(node: NodeId, ms: number, now: number): void {
    const { base } = this.#latencies.get(node) ?? UNKNOWN
    const latencyMs = base === Number.POSITIVE_INFINITY ? ms : Math.max(base, ms)
    this.#latencies.set(node, { base: latencyMs, recent: latencyMs, at: now })
  }

  /**
   * Picks a node without a recent measurement first. Among the nearest nodes, picks the preferred
   * one, or else the least loaded one, with a bias towards the previous pick.
   */
  pick(nodes: readonly NodeId[], now: number, options: PickOptions): NodeId | undefined {
    let bestRecent = Number.POSITIVE_INFINITY
    for (const node of nodes) {
      const latency = this.#latencies.get(node)
      if (latency === undefined || now - latency.at > STALE_MS) {
        // Updating `at` ensures that only this one read probes the node.
        this.#latencies.set(node, { ...(latency ?? UNKNOWN), at: now })
        return node
      }
      bestRecent = Math.min(bestRecent, latency.recent)
    }
    // Compare with the best `recent` latency, which includes queueing, because a node's `base` may
    // also have been measured under load.
    const nearest = nodes.filter((node) => this.#baseOf(node) <= bestRecent + TOLERANCE_MS)
    const { preferred, randomOffset, inFlightTo } = options
    if (preferred !== undefined && nearest.includes(preferred)) return preferred
    let best: NodeId | undefined
    let bestLoad = Number.POSITIVE_INFINITY
    for (let i = 0; i < nearest.length; i++) {
      const node = nearest[(randomOffset + i) % nearest.length] as NodeId
      const load = inFlightTo(node) - (node === this.#last ? STICKINESS : 0)
      if (load < bestLoad) [best, bestLoad] = [node, load]
    }
    this.#last = best
    return best
  }

  #baseOf(node: NodeId): number {
    return (this.#latencies.get(node) ?? UNKNOWN).base
  }
}

import type { Random } from '../../../base/platform/random.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { InFlightRequests } from '../calls/in-flight.ts'
import { rotated } from './rotation.ts'

/** Latencies that differ by at most this much count as equal. */
const TOLERANCE_MS = 1
const UNKNOWN: Latency = {
  base: Number.POSITIVE_INFINITY,
  recent: Number.POSITIVE_INFINITY,
  at: Number.NEGATIVE_INFINITY
}
/**
 * Reads stay with the last chosen node, because batching saves CPU. They switch once that node has
 * this many more requests in flight than another.
 */
const STICKINESS = 16
/** If a node's latency was last measured this long ago, one read is sent to measure it again. */
const STALE_MS = 10_000
/**
 * When a reply takes longer than `Latency.base`, `base` moves this fraction of the way towards the
 * reply's latency.
 */
const BASE_DRIFT = 1 / 64

interface Latency {
  /** The round-trip time without queueing, in ms; Infinity before the first reply. */
  readonly base: number
  /** The moving average of the round-trip time, in ms. */
  readonly recent: number
  /** When the node was last measured or probed. */
  readonly at: number
}

type Load = Pick<InFlightRequests, 'countFor'>

/** Measures the latency of follower reads, to send them to the nearest replica. */
export class LatencyTracker {
  readonly #latencies = new Map<NodeId, Latency>()
  readonly #random: Random
  readonly #staleMs: number
  readonly #nearFactor: number
  #last: NodeId | undefined

  /** A node counts as near up to `nearFactor` times the best latency. */
  constructor(random: Random, { staleMs = STALE_MS, nearFactor = 1 } = {}) {
    this.#random = random
    this.#nearFactor = nearFactor
    this.#staleMs = staleMs
  }

  /**
   * A fast reply lowers `base` immediately. A slow reply raises it only slightly, because the delay
   * is usually caused by queueing and not by the network.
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

  recordSilence(node: NodeId, ms: number, now: number): void {
    const { base } = this.#latencies.get(node) ?? UNKNOWN
    const latencyMs = base === Number.POSITIVE_INFINITY ? ms : Math.max(base, ms)
    this.#latencies.set(node, { base: latencyMs, recent: latencyMs, at: now })
  }

  /**
   * Picks a node without a recent measurement, if any. Otherwise picks among the nearest nodes: the
   * preferred node, or else the least loaded. The previous pick counts as less loaded.
   */
  pick(nodes: readonly NodeId[], now: number, requests: Load, preferred?: NodeId) {
    let bestRecent = Number.POSITIVE_INFINITY
    for (const node of nodes) {
      const latency = this.#latencies.get(node)
      if (latency === undefined || now - latency.at > this.#staleMs) {
        // Mark the node as just measured, so that only one read is sent there to measure its
        // latency.
        this.#latencies.set(node, { ...(latency ?? UNKNOWN), at: now })
        return node
      }
      bestRecent = Math.min(bestRecent, latency.recent)
    }
    // Keep the nodes whose unloaded latency (`base`) is at most slightly above the best recent
    // average. Comparing with the best `base` would exclude near nodes that were only measured
    // under load.
    const nearMs = this.#nearFactor * bestRecent + TOLERANCE_MS
    const nearest = nodes.filter((node) => (this.#latencies.get(node) ?? UNKNOWN).base <= nearMs)
    if (preferred !== undefined && nearest.includes(preferred)) return preferred
    let best: NodeId | undefined
    let bestLoad = Number.POSITIVE_INFINITY
    for (const node of rotated(nearest, this.#random.below(0x1_0000))) {
      const load = requests.countFor(node) - (node === this.#last ? STICKINESS : 0)
      if (load < bestLoad) [best, bestLoad] = [node, load]
    }
    this.#last = best
    return best
  }
}

import type { NodeId } from '../protocol/ids.ts'

interface Latency {
  /** What an answer takes when nothing is in its way; Infinity: none came yet. */
  readonly base: number
  /** What the last ones took, smoothed. */
  readonly recent: number
  /** Of the last answer, or of the last attempt to get one. */
  readonly at: number
}

/** What one read is to choose by. */
export interface PickOptions {
  /** Tells reads apart that could go to the same nodes. */
  readonly randomOffset: number
  /** Who is taken if it is among the nearest. */
  readonly preferred: NodeId | undefined
  /** Requests that a node has not answered. */
  readonly inFlightTo: (node: NodeId) => number
}

/** A node that answers later than the others do by no more than this is as near. */
const TOLERANCE_MS = 1
const UNKNOWN: Latency = {
  base: Number.POSITIVE_INFINITY,
  recent: Number.POSITIVE_INFINITY,
  at: Number.NEGATIVE_INFINITY
}
/**
 * So many requests more may a node owe to whom the last read went: what leaves together is cheap.
 */
const STICKINESS = 16
/** After so long one call finds out anew. */
const STALE_MS = 10_000
/**
 * Of what an answer took longer than known, so much is taken for distance, and the rest for load.
 */
const BASE_DRIFT = 1 / 64

/** Which nodes answer soonest, by the time it took to answer what needs no other node. */
export class LatencyTracker {
  readonly #latencies = new Map<NodeId, Latency>()
  /** Who was picked last. */
  #last: NodeId | undefined

  /**
   * An answer of `node` took `ms`. The quickest ones tell how far it is; others waited behind what
   * the node had to do, most of it ours. One that stays slow gets farther little by little.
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

  /** `node` owes an answer for `ms`. */
  recordSilence(node: NodeId, ms: number, now: number): void {
    const { base } = this.#latencies.get(node) ?? UNKNOWN
    const latencyMs = base === Number.POSITIVE_INFINITY ? ms : Math.max(base, ms)
    this.#latencies.set(node, { base: latencyMs, recent: latencyMs, at: now })
  }

  /**
   * One of `nodes`: the first that nobody knows enough of, else the favourite if it is among the
   * nearest, else whoever was picked last, unless another of those owes less by TOGETHER. Undefined
   * only if there are none.
   */
  pick(nodes: readonly NodeId[], now: number, options: PickOptions): NodeId | undefined {
    let bestRecent = Number.POSITIVE_INFINITY
    for (const node of nodes) {
      const latency = this.#latencies.get(node)
      if (latency === undefined || now - latency.at > STALE_MS) {
        // Only this call finds out: until its answer comes, the others go where they went.
        this.#latencies.set(node, { ...(latency ?? UNKNOWN), at: now })
        return node
      }
      bestRecent = Math.min(bestRecent, latency.recent)
    }
    // As others answer now: one that was asked once, when all were busy, is not far for that.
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

import type { Random } from '../../../base/platform/random.ts'
import { sum } from '../../../base/platform/sum.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Call, LoadClass } from '../calls/call.ts'

/** Caps the wait that a node requests, because the node may recover sooner. */
const WAIT_MS_MAX = 1_000
const WAIT_MS_MIN = 25
/**
 * How many calls may be sent for each call that the node accepts. It is above 1, so that the send
 * rate rises as the node recovers.
 */
const SURPLUS = 1.1
/**
 * Once a node's retry delay has passed, the send rate doubles at this interval. Resuming at the
 * full rate would overload the node again.
 */
const DOUBLING_MS = 200
/** Throttling ends this long after the retry delay, when the rate has grown about 70-fold. */
const RAMP_UP_MS = 1_200
/** Added to the count of accepted calls during ramp-up, so that the rate can grow from zero. */
const RAMP_UP_BASE = 4
const HALVING_MS = 500
const RANDOM_RANGE = 1_024
/**
 * Each attempt raises the priority of a call, up to this one. It is low, so that calls with long
 * timeouts cannot outrank all others during a long overload.
 */
const PRIORITY_MAX = 4
/**
 * A call with less time left gets the highest priority, once it has used half of its timeout.
 * Without that condition, calls with short timeouts would always outrank the others.
 */
const URGENT_MS = 2_000

/** The priority of a call that would be retried after a rejection. `attempt` counts from 0. */
export function priorityOf(
  { attempt, deadline, timeoutMs }: Pick<Call, 'attempt' | 'deadline' | 'timeoutMs'>,
  now: number
): number {
  const isUrgent = deadline - now <= Math.min(URGENT_MS, timeoutMs / 2)
  return isUrgent ? PRIORITY_MAX : Math.min(attempt, PRIORITY_MAX)
}

/**
 * Counts the calls to an overloaded node, and how many of them it accepted. All counts are halved
 * periodically.
 */
interface OverloadState {
  until: number
  halvedAt: number
  calls: number
  accepts: number
  /** The calls that have a priority, by that priority. */
  byPriority: number[]
}

/**
 * Adaptive client-side throttling. An overloaded node is sent little more than it accepts; the
 * other calls are rejected locally, which costs the node nothing.
 */
export class Throttle {
  readonly #random: Random
  readonly #shedding: Readonly<Record<LoadClass, Map<NodeId, OverloadState>>> = {
    get: new Map(),
    mutate: new Map(),
    large: new Map(),
    scan: new Map()
  }

  /** When the last of the nodes' retry delays ends. */
  #until = Number.NEGATIVE_INFINITY

  constructor(random: Random) {
    this.#random = random
  }

  isActive(now: number): boolean {
    return now < this.#until + RAMP_UP_MS
  }

  /** Throttles the node for a random 50 to 100% of the `waitMs` that it requested. */
  onRejected(node: NodeId, load: LoadClass, waitMs: number, now: number): void {
    const cappedMs = Math.min(WAIT_MS_MAX, waitMs)
    const until = now + cappedMs / 2 + this.#random.below(Math.floor(cappedMs / 2) + 1)
    this.#until = Math.max(this.#until, until)
    const state = this.#stateOf(node, load, now)
    if (state === undefined) {
      const byPriority = new Array<number>(PRIORITY_MAX + 1).fill(0)
      this.#shedding[load].set(node, { until, halvedAt: now, calls: 1, accepts: 0, byPriority })
      return
    }
    state.until = Math.max(until, state.until)
    state.calls++
  }

  onAccepted(node: NodeId, load: LoadClass): void {
    const shedding = this.#shedding[load]
    if (shedding.size === 0) return
    const state = shedding.get(node)
    if (state === undefined) return
    state.calls++
    state.accepts++
  }

  /**
   * Returns 0 if a call may be sent now, otherwise the retry delay. Calls without a priority are
   * rejected at random.
   */
  waitMs(node: NodeId, load: LoadClass, now: number, priority?: number): number {
    if (this.#shedding[load].size === 0) return 0
    const state = this.#stateOf(node, load, now)
    if (state === undefined) return 0
    const { calls, accepts, until } = state
    const rampMs = Math.max(0, now - until)
    const allowance =
      rampMs === 0 ? accepts : (accepts + RAMP_UP_BASE) * 2 ** (rampMs / DOUBLING_MS)
    // The rejection probability from "Site Reliability Engineering", chapter 21.
    const excess = (calls - SURPLUS * allowance) / calls
    const draw = this.#random.below(RANDOM_RANGE) / RANDOM_RANGE
    const rank = priority === undefined ? draw : rankOf(state.byPriority, priority, draw)
    if (rank >= excess) return 0
    state.calls++
    return Math.max(WAIT_MS_MIN, until - now)
  }

  isShedding(node: NodeId, load: LoadClass, now: number): boolean {
    const state = this.#stateOf(node, load, now)
    return state !== undefined && now < state.until
  }

  #stateOf(node: NodeId, load: LoadClass, now: number): OverloadState | undefined {
    const shedding = this.#shedding[load]
    const state = shedding.get(node)
    if (state === undefined) return undefined
    if (now >= state.until + RAMP_UP_MS) {
      shedding.delete(node)
      return undefined
    }
    if (now - state.halvedAt >= HALVING_MS) {
      state.halvedAt = now
      state.calls /= 2
      state.accepts /= 2
      state.byPriority = state.byPriority.map((count) => count / 2)
    }
    return state
  }
}

/**
 * Counts a call, and returns the share of the recent calls that have a lower priority; `draw`
 * breaks ties. With random rejections, some calls would time out while newer ones passed.
 */
function rankOf(byPriority: number[], priority: number, draw: number): number {
  const equal = (byPriority[priority] as number) + 1
  byPriority[priority] = equal
  return (sum(byPriority.slice(0, priority)) + draw * equal) / sum(byPriority)
}

import type { Random } from '../platform/random.ts'
import type { NodeId } from '../protocol/ids.ts'
import type { LoadClass } from './call.ts'

/** Whatever a node asks for: it may be well again sooner, and only a request finds out. */
const WAIT_MS_MAX = 1_000
const WAIT_MS_MIN = 25
/** So much more is sent than a node takes: it is never idle for us, and takes more when it can. */
const SURPLUS = 1.1
/**
 * After the wait it is sent more and more: all at once would fill it again before its first refusal
 * is heard of.
 */
const DOUBLING_MS = 200
/** By then it is sent 70 times what it took. */
const RAMP_UP_MS = 1_200
/** After the wait so many are sent whatever it took before. */
const RAMP_UP_BASE = 4
const HALF_LIFE_MS = 500
const RANDOM_RANGE = 1_024

/** What became of calls for one node since it began to refuse them. */
interface OverloadState {
  until: number
  halvedAt: number
  calls: number
  accepts: number
}

/**
 * Nodes that have too much inside. As long as they refuse, they are sent little more than they
 * answer, and for a moment after that not everything at once; the rest is refused here, where it
 * costs a map look-up, and not a frame each way.
 */
export class Throttle {
  readonly #random: Random
  readonly #shedding: Readonly<Record<LoadClass, Map<NodeId, OverloadState>>> = {
    get: new Map(),
    mutate: new Map(),
    scan: new Map()
  }

  /** Of all nodes. */
  #until = Number.NEGATIVE_INFINITY

  constructor(random: Random) {
    this.#random = random
  }

  /** Whether any node refused calls a moment ago. */
  isActive(now: number): boolean {
    return now < this.#until + RAMP_UP_MS
  }

  /** `node` refused a call, and asks for a wait of `waitMs`: half of it is left to chance. */
  onRejected(node: NodeId, load: LoadClass, waitMs: number, now: number): void {
    const cappedMs = Math.min(WAIT_MS_MAX, waitMs)
    const until = now + cappedMs / 2 + this.#random.below(Math.floor(cappedMs / 2) + 1)
    this.#until = Math.max(this.#until, until)
    const state = this.#stateOf(node, load, now)
    if (state === undefined) {
      this.#shedding[load].set(node, { until, halvedAt: now, calls: 1, accepts: 0 })
      return
    }
    state.until = Math.max(until, state.until)
    state.calls++
  }

  /** `node` did what a call asked for. */
  onAccepted(node: NodeId, load: LoadClass): void {
    const shedding = this.#shedding[load]
    if (shedding.size === 0) return
    const state = shedding.get(node)
    if (state === undefined) return
    state.calls++
    state.accepts++
  }

  /** Whether a new call may be sent to `node`; 0: yes, else when to come back, in milliseconds. */
  waitMs(node: NodeId, load: LoadClass, now: number): number {
    if (this.#shedding[load].size === 0) return 0
    const state = this.#stateOf(node, load, now)
    if (state === undefined) return 0
    const { calls, accepts, until } = state
    const rampMs = Math.max(0, now - until)
    const allowance =
      rampMs === 0 ? accepts : (accepts + RAMP_UP_BASE) * 2 ** (rampMs / DOUBLING_MS)
    // The share of calls above what the node takes ("Site Reliability Engineering", chapter 21).
    const excess = (calls - SURPLUS * allowance) / calls
    if (this.#random.below(RANDOM_RANGE) >= excess * RANDOM_RANGE) return 0
    state.calls++
    return Math.max(WAIT_MS_MIN, until - now)
  }

  /** Whether `node` refuses calls of this kind just now. */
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
    if (now - state.halvedAt >= HALF_LIFE_MS) {
      state.halvedAt = now
      state.calls /= 2
      state.accepts /= 2
    }
    return state
  }
}

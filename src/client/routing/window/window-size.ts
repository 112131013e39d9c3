import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Call } from '../calls/call.ts'
import type { CallKind } from '../calls/types.ts'

/**
 * `initial` is what an idle node admits. Delay that endangers no call shrinks the window only to
 * `ample`. Fewer running calls than `light` are not the cause of any delay.
 */
const SIZE = { min: 16, light: 64, ample: 512, initial: 1_024, max: 8_192 }
const GROWTH = 1.25
const SHRINKAGE = 0.75
/** Replies are prompt if on average they take at most twice the shortest time, plus this. */
const DELAY_MS_MAX = 100
/** A request may spend this share of its spare time in queues. */
const QUEUEING_SHARE = 1 / 5
const REFUSALS_PER_REPLY_MAX = 1 / 20
const SHORTEST_LIFE_MS = 10_000

/**
 * Finds how much the cluster answers promptly. As in TCP Vegas, a reply is compared with the
 * shortest recent one of its kind and node, so that only queueing counts, and not distance or slow
 * disks. The size changes once per round, which lasts at least as long as a reply takes.
 */
export class WindowSize {
  value = SIZE.initial
  /** The means of the last round. They fade while no reply arrives. */
  replyMs = 0
  delayMs = 0
  readonly #roundMsMin: number
  readonly #shortestMs = new Map<NodeId, Partial<Record<CallKind, number>>>()
  #keptAt = 0
  #reactedAt = Number.NEGATIVE_INFINITY
  #round = newRound(0)

  constructor(roundMsMin: number) {
    this.#roundMsMin = roundMsMin
  }

  onReply({ operation: { kind }, startedAt, options }: Call, node: NodeId, now: number): void {
    const ms = now - startedAt
    const byKind = this.#shortestMs.get(node) ?? {}
    const shortestMs = Math.min(ms, byKind[kind] ?? ms)
    if (shortestMs === ms) this.#shortestMs.set(node, { ...byKind, [kind]: ms })
    const allowedMs = Math.max(DELAY_MS_MAX, QUEUEING_SHARE * (options.timeoutMs - shortestMs))
    const round = this.#round
    round.replies++
    round.totalMs += ms
    round.delayMs += Math.max(0, ms - 2 * shortestMs)
    round.pressure += (ms - shortestMs) / allowedMs
  }

  /** The refusal of a call from before the last reaction to refusals is no news. */
  onRefusal({ startedAt }: Call): void {
    if (startedAt >= this.#reactedAt) this.#round.refusals++
  }

  /**
   * Ends the round if it is over, and returns how the cluster has answered in it. `used` is the
   * most weight that has run in it.
   */
  endRound(now: number, used: number): 'prompt' | 'slow' | 'silent' | undefined {
    if (now - this.#round.startedAt < this.#roundMsMin) return undefined
    const { startedAt, replies, totalMs, delayMs, pressure, refusals } = this.#round
    const replyMs = replies === 0 ? this.replyMs / 2 : totalMs / replies
    if (now - startedAt < replyMs) return undefined
    this.replyMs = replyMs
    this.delayMs = replies === 0 ? this.delayMs / 2 : delayMs / replies
    this.#round = newRound(now)
    const wasFull = used >= this.value
    // Behind a standing queue of this client's own making, no reply shows the shortest time.
    if (wasFull && used >= 2 * SIZE.light) this.#keptAt = now
    else if (now - this.#keptAt > SHORTEST_LIFE_MS) {
      this.#keptAt = now
      this.#shortestMs.clear()
    }
    if (refusals > REFUSALS_PER_REPLY_MAX * replies) {
      this.#reactedAt = now
      this.#resize(Math.max(SHRINKAGE, replies / (replies + refusals)) * this.value)
      return 'slow'
    }
    if (replies === 0) return 'silent'
    // By Little's law, the time in queues is proportional to the running calls.
    const safe = used < SIZE.light ? SIZE.max : (used * replies) / pressure
    const isDelayed = delayMs > DELAY_MS_MAX * replies
    const unfilled = wasFull ? SIZE.max : Math.max(SIZE.initial, this.value)
    const wanted = isDelayed ? Math.max(SIZE.ample, SHRINKAGE * this.value) : unfilled
    this.#resize(Math.min(wanted, safe, GROWTH * this.value))
    return isDelayed || pressure > replies ? 'slow' : 'prompt'
  }

  #resize(size: number): void {
    this.value = Math.max(SIZE.min, size)
  }
}

const newRound = (startedAt: number) => ({
  startedAt,
  replies: 0,
  totalMs: 0,
  delayMs: 0,
  /** The sum of the parts of their allowed time that the requests have spent in queues. */
  pressure: 0,
  refusals: 0
})

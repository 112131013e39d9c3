import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Call } from '../calls/call.ts'
import type { CallKind } from '../calls/types.ts'

/** `initial` is what an idle node admits. Mere delay shrinks the window only to `ample`. */
const SIZE = { min: 16, ample: 512, initial: 1_024, max: 8_192 }
const GROWTH = 1.25
const SHRINKAGE = 0.75
/** Replies are prompt if on average they take at most twice the shortest time, plus this. */
const DELAY_MS_MAX = 100
/** The share of a round's replies that may be refusals, or so late that they endanger the call. */
const ALARMING_SHARE_MAX = 1 / 20
const SHORTEST_LIFE_MS = 10_000

/**
 * Finds how much the cluster answers promptly. As in TCP Vegas, a reply is compared with the
 * shortest recent one of its kind and node, so that only queueing counts, and not distance or slow
 * disks. The size changes once per round, which lasts at least as long as a reply takes.
 */
export class WindowSize {
  value = SIZE.initial
  readonly #roundMsMin: number
  readonly #shortestMs = new Map<NodeId, Partial<Record<CallKind, number>>>()
  #forgottenAt = 0
  #shrunkAt = Number.NEGATIVE_INFINITY
  /** The mean of the last round. It fades while no reply arrives. */
  #replyMs = 0
  #round = newRound(0)

  constructor(roundMsMin: number) {
    this.#roundMsMin = roundMsMin
  }

  onReply(call: Call, node: NodeId, now: number): void {
    const {
      operation: { kind },
      startedAt,
      options
    } = call
    const ms = now - startedAt
    const byKind = this.#shortestMs.get(node) ?? {}
    const shortestMs = Math.min(ms, byKind[kind] ?? ms)
    if (shortestMs === ms) this.#shortestMs.set(node, { ...byKind, [kind]: ms })
    this.#round.replies++
    this.#round.totalMs += ms
    this.#round.delayMs += Math.max(0, ms - 2 * shortestMs)
    if (ms - shortestMs > Math.max(DELAY_MS_MAX, (options.timeoutMs - shortestMs) / 3))
      this.alarm(call)
  }

  /** For a refusal or a late reply. A call from before the last shrinking is no news. */
  alarm({ startedAt }: Call): void {
    if (startedAt >= this.#shrunkAt) this.#round.alarms++
  }

  /** Ends the round if it is over, and returns how the cluster has answered in it. */
  endRound(now: number, wasFull: boolean): 'prompt' | 'slow' | 'silent' | undefined {
    const { startedAt, replies, totalMs, delayMs, alarms } = this.#round
    const replyMs = replies === 0 ? this.#replyMs / 2 : totalMs / replies
    if (now - startedAt < Math.max(this.#roundMsMin, replyMs)) return undefined
    this.#replyMs = replyMs
    this.#round = newRound(now)
    // Behind a standing queue of this client's own making, no reply shows the shortest time.
    if (now - this.#forgottenAt > SHORTEST_LIFE_MS && (!wasFull || this.value === SIZE.min)) {
      this.#forgottenAt = now
      this.#shortestMs.clear()
    }
    if (alarms > ALARMING_SHARE_MAX * replies)
      return this.#shrink(Math.max(SIZE.min, (this.value * replies) / (replies + alarms)))
    if (replies === 0) return 'silent'
    if (delayMs > DELAY_MS_MAX * replies) return this.#shrink(Math.min(this.value, SIZE.ample))
    if (wasFull || this.value < SIZE.initial) this.value = Math.min(SIZE.max, this.value * GROWTH)
    return 'prompt'
  }

  #shrink(min: number): 'slow' {
    if (this.value > min) this.#shrunkAt = this.#round.startedAt
    this.value = Math.max(min, this.value * SHRINKAGE)
    return 'slow'
  }
}

const newRound = (startedAt: number) => ({
  startedAt,
  replies: 0,
  totalMs: 0,
  delayMs: 0,
  alarms: 0
})

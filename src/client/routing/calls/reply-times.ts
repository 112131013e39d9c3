import { type Call, HEDGE_MS, NEVER } from './call.ts'
import type { CallKind } from './types.ts'

/** How often a call asks who leads while its reply is overdue. It uses the answer next time. */
export const FIND_LEADER_MS = 150
/** A refused call needs this share of its timeout for another attempt, up to RETRY_MS_MAX. */
const RETRY_SHARE = 1 / 10
const RETRY_MS_MAX = 1_000
/** While the client closes, a write needs time for two replies, or for one plus this. */
const CLOSE_MARGIN_MS = 1_000

/** How long the latest replies took, and what follows from that for the next request. */
export class ReplyTimes {
  refusalMs = 0
  /** When a closing client cancels the calls that are still running. */
  closesAt = Number.POSITIVE_INFINITY
  readonly #latestMs: Partial<Record<CallKind, number>> = {}
  /** The shorter of the last two, because a single reply may have waited for a lock. */
  readonly #usualMs: Partial<Record<CallKind, number>> = {}

  onLeaderReply(kind: CallKind, ms: number): void {
    this.#usualMs[kind] = Math.min(ms, this.#latestMs[kind] ?? 0)
    this.#latestMs[kind] = ms
  }

  /** A leader's reply is overdue after twice its usual time, which load or distance may raise. */
  hedgeMsOf(call: Call, links: { readonly roundTripMs: number }): number {
    const { needsLeader, copies, hedgeMs, operation } = call
    if (!needsLeader || copies.length === 0 || hedgeMs === NEVER) return hedgeMs
    const usualMs = this.#latestMs[operation.kind] ?? links.roundTripMs
    return Math.min(HEDGE_MS, Math.max(FIND_LEADER_MS, 2 * usualMs))
  }

  /** Whether `close` would likely cancel the write in flight. A lock is worth that risk. */
  outlastsClose(call: Call, now: number): boolean {
    if (this.closesAt === NEVER || !call.isMutation || call.mayApply) return false
    const { kind } = call.operation
    const replyMs = this.#usualMs[kind] || (this.#latestMs[kind] ?? 0)
    const neededMs = replyMs + Math.min(replyMs, CLOSE_MARGIN_MS)
    return kind !== 'mutate-lock' && now + neededMs > this.closesAt
  }

  /**
   * Whether a request at that time would likely get no reply, and so turn a clear failure into an
   * unknown outcome. However slow the replies are, half of the timeout is always enough.
   */
  isTooLate(call: Call, at: number): boolean {
    const isRefused = call.rejection?.code === 'overloaded'
    if (!isRefused && !(call.isMutation && call.options.queues)) return false
    const { keepsWaiting, timeoutMs, wholeTimeoutMs = timeoutMs } = call.options
    if (keepsWaiting !== undefined || call.mayApply) return false
    const replyMs = 2 * (this.#usualMs[call.operation.kind] ?? 0)
    const retryMs = Math.min(
      RETRY_MS_MAX,
      Math.max(RETRY_SHARE * wholeTimeoutMs, 2 * this.refusalMs)
    )
    const neededMs = isRefused ? Math.max(replyMs, retryMs) : replyMs
    return call.deadline - at < Math.min(neededMs, wholeTimeoutMs / 2)
  }
}

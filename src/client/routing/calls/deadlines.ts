import { type Call, isMutation, mayApply } from './call.ts'

/** While calls are in a lane, a timer is due this often, so that its delay measures a stall. */
export const STALL_CHECK_MS = 100
const STALL_MS_MIN = 20
/** A stall makes the router visit all calls, which must take less time than the stall itself. */
const STALL_MS_PER_CALL = 1 / 200
/** After a longer stall, such as a suspended machine, an unsent call is too old to be sent. */
const UNSENT_STALL_MS_MAX = 60_000
/** With these limits, a call also times out if the process or the cluster is always busy. */
const EXTENSIONS_MAX = 6
const RESTARTS_MAX = 3
/** How long a sign of a backlog counts. It must outlast the extension after a stall. */
const BACKLOG_TIMEOUTS = 1.5
/** With fewer calls, a slow write is the sign of a fault rather than of a backlog. */
const BURST_CALLS_MIN = 16
/** A queued call is sent only if this fraction of its timeout remains to wait for the reply. */
export const REMAINING_SHARE_MIN = 1 / 4
/**
 * A refused write is sent again only if enough time is left for the reply: this share of its
 * timeout, and twice as long as a refusal takes, but at most REPLY_MS_MAX. A later attempt would
 * often turn a clear refusal into an unknown outcome.
 */
const REPLY_SHARE = 1 / 10
const REPLY_MS_MAX = 1_000

/** Whether a timer is so late that the process has been too busy to send or to read. */
export const isStall = (lateMs: number, calls: number): boolean =>
  lateMs >= STALL_MS_MIN + calls * STALL_MS_PER_CALL

/**
 * Keeps a burst of calls from ending in unknown outcomes. A write is not sent if no time is left
 * for its reply, and one that was sent does not time out merely because of the burst.
 */
export class Deadlines {
  /** How long the latest `overloaded` reply took. It also applies to calls that are throttled. */
  refusalMs = 0
  /** How long the latest reply to an accepted write took. */
  #replyMs = 0
  /** When a write last succeeded that had used half of its timeout, or a stall took that long. */
  #backlogAt = Number.NEGATIVE_INFINITY

  /** `calls` is the number of the client's unfinished calls. */
  onWritten(call: Call, sentAt: number, now: number, calls: number): void {
    this.#replyMs = now - sentAt
    if (calls < BURST_CALLS_MIN) return
    const isExtended = call.extensions + call.restarts > 0
    if (isExtended || call.deadline - now < call.timeoutMs / 2) this.#backlogAt = now
  }

  hasBacklog({ timeoutMs }: Call, now: number): boolean {
    return now - this.#backlogAt < BACKLOG_TIMEOUTS * timeoutMs
  }

  isTooLateToDequeue(call: Call, now: number): boolean {
    const isLate = call.deadline - now < call.timeoutMs * REMAINING_SHARE_MIN
    return isLate || this.isTooLateToSend(call, now)
  }

  /** However slow the replies are, a write that has half of its timeout left is sent. */
  isTooLateToSend(call: Call, now: number): boolean {
    const neededMs = Math.min(2 * this.#replyMs, call.timeoutMs / 2)
    return call.deadline - now < neededMs && isQueuedWrite(call) && !mayApply(call)
  }

  isTooLateToResend(call: Call): boolean {
    if (call.rejection?.code !== 'overloaded' || mayApply(call)) return false
    if (!isMutation(call) && call.lane === 'plain') return false
    // A read of a transaction also leaves time for the reply to the commit.
    const replies = isMutation(call) ? 1 : 2
    const replyMs = Math.max(REPLY_SHARE * call.timeoutMs, replies * 2 * this.refusalMs)
    return call.deadline - call.resumeAt < Math.min(REPLY_MS_MAX, replyMs)
  }

  /**
   * Gives a running call the time that a stall has taken from it, up to its timeout: its request
   * may not have left the process yet, or its reply may be unread. Returns whether it has.
   */
  extendAfterStall(call: Call, stallMs: number, now: number): boolean {
    const deadline = now + Math.min(stallMs, call.timeoutMs)
    if (deadline <= call.deadline || call.extensions === EXTENSIONS_MAX) return false
    if (call.copies.length === 0 && stallMs > UNSENT_STALL_MS_MAX) return false
    call.deadline = deadline
    call.extensions++
    if (stallMs >= call.timeoutMs / 2) this.#backlogAt = now
    return true
  }

  /**
   * Restarts the timeout of a write in doubt while the cluster is working through a backlog.
   * Returns whether it has done so.
   */
  restartInBacklog(call: Call, now: number): boolean {
    if (!this.hasBacklog(call, now) || call.restarts === RESTARTS_MAX) return false
    if (!isQueuedWrite(call) || !mayApply(call)) return false
    call.deadline = now + call.timeoutMs
    call.restarts++
    return true
  }
}

const isQueuedWrite = (call: Call): boolean =>
  isMutation(call) && call.queues && call.keepsWaiting === undefined

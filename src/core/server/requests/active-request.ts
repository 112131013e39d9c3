import type { Request } from '../../../base/protocol/links/request.ts'
import type { PeerId } from '../../../base/transport/transport.ts'
import type { HistoryRate } from '../../auth/history-rate.ts'
import {
  type ParkOptions,
  type ReplyContent,
  type Responder,
  rejected
} from '../../replication/replies.ts'
import type { AdmissionLimiter, RequestQueue } from './admission-control.ts'

/** Handling this many body bytes costs about as much as one small request. */
const BYTES_PER_WEIGHT = 16 * 1024
/** A request that has been queued for this share of its timeout is unlikely to finish in time. */
const QUEUE_TIME_SHARE_MAX = 0.7

export type Respond = (answer: ReplyContent) => void

export interface RequestTracker {
  /** Called once per request, before its reply is sent. */
  onFinished(active: ActiveRequest, answer: ReplyContent): void
  park(active: ActiveRequest, mustRun: boolean): void
}

/** The limits and the queue of one class of requests. All requests of the class share it. */
export interface Admission {
  readonly requests: AdmissionLimiter | undefined
  readonly bytes: AdmissionLimiter | undefined
  readonly queue: RequestQueue<ActiveRequest>
}

interface Arrival {
  readonly from: PeerId
  readonly request: Request
  readonly respond: Respond
  readonly now: number
  readonly admission: Admission | undefined
  readonly cost: number
}

/**
 * A request from its admission until it is answered, expires or is cancelled. A write that was
 * proposed cannot be withdrawn and stays in memory, so it counts as in flight until its entry is
 * applied or lost.
 */
export class ActiveRequest implements Responder {
  readonly from: PeerId
  readonly id: number
  readonly bytes: number
  readonly weight: number
  /** How many units of the limit on requests it uses. */
  readonly cost: number
  readonly request: Request
  readonly receivedAt: number
  /** The limits that the request counts against. Undefined if it bypasses or has left them. */
  admission: Admission | undefined
  /** What it counts against the limit of parked requests instead. */
  parkedBytes = 0
  /** Set for a strong read at a busy leader; see `Reply.waitMs`. */
  spreadMs = 0
  historyRate: HistoryRate | undefined
  readonly #tracker: RequestTracker
  readonly #isRead: boolean
  readonly deadline: number
  /** Undefined once the request has finished. */
  #respond: Respond | undefined
  #isCancelled = false
  #endListeners: Respond[] | undefined

  constructor(tracker: RequestTracker, { from, request, respond, now, admission, cost }: Arrival) {
    this.#tracker = tracker
    this.from = from
    this.id = request.id
    this.request = request
    this.receivedAt = now
    this.admission = admission
    this.cost = cost
    this.#isRead = request.kind !== 'mutate'
    this.bytes = request.body.length
    this.weight = (this.#isRead ? 1 : cost) + Math.floor(this.bytes / BYTES_PER_WEIGHT)
    this.deadline = now + request.timeoutMs
    this.#respond = respond
  }

  get holder(): number | undefined {
    return this.request.holder
  }

  get allowsFollower(): true | undefined {
    return this.request.allowsFollower
  }

  get isCancelled(): boolean {
    return this.#isCancelled
  }

  get isAnswered(): boolean {
    return this.#respond === undefined
  }

  respond(answer: ReplyContent): void {
    const respond = this.#respond
    if (respond === undefined) return
    this.#respond = undefined
    this.#tracker.onFinished(this, answer)
    if (this.#endListeners !== undefined)
      for (const listener of this.#endListeners) listener(answer)
    if (this.#isCancelled) return
    const { spreadMs } = this
    respond(spreadMs > 0 && answer.outcome === 'ok' ? { ...answer, waitMs: spreadMs } : answer)
  }

  /** Calls `listener` before the reply is sent, even if the request was cancelled. */
  onEnd(listener: Respond): void {
    this.#endListeners ??= []
    this.#endListeners.push(listener)
  }

  park(options?: ParkOptions): void {
    if (this.admission !== undefined) this.#tracker.park(this, options?.mustRun ?? false)
  }

  releaseAdmission(isCompleted: boolean): void {
    if (this.admission === undefined) return
    const { requests, bytes, queue } = this.admission
    this.admission = undefined
    queue.release(this)
    requests?.release(this.cost, isCompleted, this.request.principal)
    bytes?.release(this.bytes, isCompleted)
  }

  shedIfLate(now: number): void {
    if (
      this.isExpired(now) ||
      now - this.receivedAt < QUEUE_TIME_SHARE_MAX * this.request.timeoutMs
    )
      return
    this.respond(
      rejected(
        'overloaded',
        `the request was queued for ${Math.round(now - this.receivedAt)} ms of its ` +
          `${this.request.timeoutMs} ms timeout and was not run. Retry later or with a longer ` +
          'timeout'
      )
    )
  }

  isExpired(now: number): boolean {
    if (this.#respond === undefined) return true
    if (!this.#isCancelled && now < this.deadline) return false
    this.respond(
      rejected(
        'timeout',
        `the timeout of ${this.request.timeoutMs} ms passed before the request could run`
      )
    )
    return true
  }

  /**
   * Suppresses the reply. A read ends immediately; a write still runs if it was already proposed.
   */
  cancel(now: number): void {
    this.#isCancelled = true
    if (this.#isRead) this.isExpired(now)
  }
}

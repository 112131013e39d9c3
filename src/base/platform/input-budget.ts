import type { Timers } from './clock.ts'
import { countPerKind, GUARANTEED_BYTES, STALL_MS_MAX } from './output-budget.ts'

/** A sender that moves less than this within STALL_MS_MAX has stalled. */
export const PROGRESS_BYTES_MIN = 16 * 1024
/** Stalled senders may keep this share of the budget, so that a harmless pause ends no request. */
const STALLED_SHARE_MAX = 1 / 4
/** Even a paused socket holds its last reads, so one sender may wait per this much budget. */
const BYTES_PER_WAITER = 32 * 1024

const INPUT_KINDS = ['libp2p', 'websocket', 'http', 'redis', 's3'] as const
export type InputKind = (typeof INPUT_KINDS)[number]

export const ABORT_MESSAGES = {
  stalled:
    `the request made no progress for ${STALL_MS_MAX / 1_000} s while others needed its memory; ` +
    'send large requests without pauses',
  overloaded: 'too many large requests are waiting for memory on this node; retry later'
} as const
export type AbortReason = keyof typeof ABORT_MESSAGES

export interface Sender {
  readonly kind: InputKind
  /** The bytes that the peer has moved so far. Undefined while the request waits for the node. */
  progress(): number | undefined
  /** Must end the request and lead to the release of its claim. */
  abort(reason: AbortReason): void
}

/** The share of the budget that a request holds. Only InputBudget changes it. */
export interface Claim {
  readonly sender: Sender
  bytes: number
  hasWaited: boolean
  progress: number | undefined
  progressAt: number
}

interface Wait {
  readonly bytes: number
  readonly onGranted: () => void
}

/**
 * Limits the bytes that a node holds for incomplete and unanswered requests on all its connections.
 *
 * As in OutputBudget, a claim may grow to the size of what then remains free, so large requests
 * leave space for smaller ones. A claim of up to GUARANTEED_BYTES is not counted and never waits.
 *
 * Requests of unknown size grow while they arrive, and could fill the budget with none of them
 * complete. So one claim per interface, the longest waiter, is an overdraft: it grows outside the
 * budget, up to the size limit of its protocol, and never waits again unless it stalls.
 *
 * Frames from other nodes make no claims. Otherwise two nodes whose budgets are full of requests
 * for each other would deadlock.
 */
export class InputBudget {
  readonly bytesMax: number
  /** Claims that had to wait. */
  waits = 0
  /** Requests that did not fit and could not wait. */
  readonly rejected = countPerKind(INPUT_KINDS)
  /** Stalled senders that were aborted. */
  readonly closed = countPerKind(INPUT_KINDS)
  readonly #timers: Pick<Timers, 'soon'>
  readonly #holders = new Set<Claim>()
  /** In the order in which they are served. */
  readonly #waiting = new Map<Claim, Wait>()
  readonly #overdrafts = new Map<InputKind, Claim>()
  #usedBytes = 0
  #overdrawnBytes = 0
  #hasRejectedSinceTick = false
  #isScheduled = false

  constructor(bytesMax: number, timers: Pick<Timers, 'soon'>) {
    this.bytesMax = bytesMax
    this.#timers = timers
  }

  get usedBytes(): number {
    return this.#usedBytes
  }

  get waitingConnections(): number {
    return this.#waiting.size
  }

  open(sender: Sender): Claim {
    return { sender, bytes: 0, hasWaited: false, progress: undefined, progressAt: 0 }
  }

  isOverdraft(claim: Claim): boolean {
    return this.#overdrafts.get(claim.sender.kind) === claim
  }

  /** Sets the size of the claim if that needs no new overdraft, and then ends its wait. */
  tryResize(claim: Claim, bytes: number): boolean {
    const freeBytes = this.bytesMax - (this.#usedBytes - this.#overdrawnBytes - claim.bytes) - bytes
    if (bytes <= GUARANTEED_BYTES) this.release(claim)
    else if (bytes <= Math.max(claim.bytes, freeBytes) || this.isOverdraft(claim))
      this.#set(claim, bytes)
    else return false
    return true
  }

  /**
   * Returns false if the sender must pause. `onGranted` or `Sender.abort` follows, unless the claim
   * is released first. A claim that is already waiting keeps its place.
   */
  resizeOrWait(claim: Claim, bytes: number, onGranted: () => void): boolean {
    if (this.tryResize(claim, bytes)) return true
    if (this.#waiting.size === 0 && this.#tryOverdraw(claim, bytes)) return true
    if (!claim.hasWaited) this.waits++
    claim.hasWaited = true
    this.#waiting.set(claim, { bytes, onGranted })
    this.#schedule()
    return false
  }

  /** For an interface whose senders never pause. Returns false if it must reject the request. */
  resizeOrReject(claim: Claim, bytes: number): boolean {
    if (this.tryResize(claim, bytes) || this.#tryOverdraw(claim, bytes)) return true
    this.rejected[claim.sender.kind]++
    this.#hasRejectedSinceTick = true
    return false
  }

  /** Also ends a wait. The claim can be released or used again afterwards. */
  release(claim: Claim): void {
    if (claim.bytes === 0 && !claim.hasWaited) return
    this.#set(claim, 0)
    if (this.isOverdraft(claim)) this.#overdrafts.delete(claim.sender.kind)
    claim.hasWaited = false
    claim.progress = undefined
  }

  /** Aborts stalled senders if others need their bytes. Call it a few times a second. */
  tick(now: number): void {
    const isExhausted = this.#waiting.size > 0 || this.#hasRejectedSinceTick
    this.#hasRejectedSinceTick = false
    if (this.#holders.size === 0) return
    const stalled = [...this.#holders].filter((claim) => this.#hasStalled(claim, now))
    if (!isExhausted) return
    let keptBytes = 0
    for (const claim of stalled.sort((a, b) => a.bytes - b.bytes)) {
      keptBytes += claim.bytes
      const isTolerated = keptBytes <= STALLED_SHARE_MAX * this.bytesMax
      if (claim.bytes === 0 || (isTolerated && this.#tryEndOverdraft(claim))) continue
      claim.progress = undefined
      this.closed[claim.sender.kind]++
      claim.sender.abort('stalled')
    }
  }

  #hasStalled(claim: Claim, now: number): boolean {
    const progress = this.#waiting.has(claim) ? undefined : claim.sender.progress()
    const isComparable = progress !== undefined && claim.progress !== undefined
    if (isComparable && Math.abs(progress - (claim.progress ?? 0)) < PROGRESS_BYTES_MIN)
      return now - claim.progressAt >= STALL_MS_MAX
    claim.progress = progress
    claim.progressAt = now
    return false
  }

  /**
   * Moves a stalled claim into the budget, so that it need not be aborted for holding the
   * overdraft. That can exceed the budget, by at most STALLED_SHARE_MAX.
   */
  #tryEndOverdraft(claim: Claim): boolean {
    if (!this.isOverdraft(claim)) return true
    const countedBytes = this.#usedBytes - this.#overdrawnBytes + claim.bytes
    if (countedBytes > (1 + STALLED_SHARE_MAX) * this.bytesMax) return false
    this.#overdrafts.delete(claim.sender.kind)
    this.#overdrawnBytes -= claim.bytes
    this.#schedule()
    return true
  }

  #tryOverdraw(claim: Claim, bytes: number): boolean {
    if (this.#overdrafts.has(claim.sender.kind)) return false
    this.#set(claim, 0)
    this.#overdrafts.set(claim.sender.kind, claim)
    this.#set(claim, bytes)
    return true
  }

  #set(claim: Claim, bytes: number): void {
    const addedBytes = bytes - claim.bytes
    claim.bytes = bytes
    this.#usedBytes += addedBytes
    if (this.isOverdraft(claim)) this.#overdrawnBytes += addedBytes
    if (bytes === 0) this.#holders.delete(claim)
    else this.#holders.add(claim)
    this.#waiting.delete(claim)
    if (addedBytes < 0) this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.size === 0) return
    this.#isScheduled = true
    this.#timers.soon(() => {
      this.#isScheduled = false
      this.#grant()
    })
  }

  /** Serves the waiters that fit, and rejects the newest ones if too many remain. */
  #grant(): void {
    let places = this.bytesMax / BYTES_PER_WAITER
    const callbacks: (() => void)[] = []
    for (const [claim, { bytes, onGranted }] of this.#waiting) {
      if (this.tryResize(claim, bytes) || this.#tryOverdraw(claim, bytes)) callbacks.push(onGranted)
      else if (--places < 0 && claim.bytes === 0) {
        this.release(claim)
        this.rejected[claim.sender.kind]++
        callbacks.push(() => claim.sender.abort('overloaded'))
      }
    }
    // An overdraft that a callback releases must go to the longest waiter, in the next pass.
    for (const callback of callbacks) callback()
  }
}

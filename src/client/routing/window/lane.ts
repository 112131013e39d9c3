import type { Call } from '../calls/call.ts'
import { weightOf } from '../calls/cost.ts'
import { Shedding } from './shedding.ts'
import { reserveMsOf, type WaitingCall } from './waiting-call.ts'
import { WindowSize } from './window-size.ts'

/** The newest call goes first once the oldest has waited this long, or has no time left. */
const LONG_WAIT_MS = 4_000
/** While the newest calls go first, the oldest gets one turn in this many, so that none starves. */
const OLDEST_EVERY = 4
/** A generation lasts this many rounds, unless replies are prompt. */
const GENERATION_ROUNDS = 5
/** If a call is still refused after this share of its timeout, no other starts before its retry. */
const REFUSED_SHARE_MAX = 1 / 4
/** Delays vary, so a call needs time for this many, though at most for this share of its timeout. */
const DELAYS_NEEDED = 6
const NEEDED_SHARE_MAX = 0.9
/** The longest back-off of a call. */
const PAUSE_MS = 500

/**
 * The running and the queued calls of one class of cost.
 *
 * A running call takes room only for its own *generation* and the next, and each round of prompt
 * replies ends a generation. A call that lasts longer waits for something else than the cluster's
 * capacity: a lost partition, a lock, or its own callback, which may even await a queued call.
 */
export class Lane {
  readonly size: WindowSize
  readonly shedding = new Shedding()
  #generation = 0
  #rounds = 0
  /** The weights of the running calls of this generation, and of the previous one. */
  #current = 0
  #previous = 0
  /** The highest sum of both in this round. */
  #usedMax = 0
  #needsProbe = false
  #pausedUntil: number | undefined
  #turns = 0
  #oldest: WaitingCall | undefined
  #newest: WaitingCall | undefined

  constructor(roundMsMin: number) {
    this.size = new WindowSize(roundMsMin)
  }

  get hasRoom(): boolean {
    return this.#pausedUntil === undefined && this.#current + this.#previous < this.size.value
  }

  get hasQueue(): boolean {
    return this.#oldest !== undefined
  }

  /** Otherwise newer calls could take the node's room before each retry of a refused one. */
  onRefusal(call: Call, now: number): void {
    const { queues, timeoutMs } = call.options
    this.size.onRefusal(call)
    if (queues && now - call.startedAt > REFUSED_SHARE_MAX * timeoutMs)
      this.#pausedUntil = now + PAUSE_MS
  }

  advance(now: number): void {
    if (this.#pausedUntil !== undefined && now >= this.#pausedUntil) this.#pausedUntil = undefined
    const replies = this.size.endRound(now, this.#usedMax)
    if (replies === undefined) return
    this.#usedMax = this.#current + this.#previous
    this.#needsProbe = replies === 'silent' && this.hasQueue && this.#pausedUntil === undefined
    if (replies !== 'prompt' && ++this.#rounds < GENERATION_ROUNDS) return
    this.#generation++
    this.#rounds = 0
    this.#previous = this.#current
    this.#current = 0
  }

  onStart(call: WaitingCall): void {
    this.shedding.onStart()
    call.generation = this.#generation
    this.#current += weightOf(call.cost)
    this.#usedMax = Math.max(this.#usedMax, this.#current + this.#previous)
  }

  onEnd({ generation, cost }: WaitingCall): void {
    if (generation === this.#generation) this.#current -= weightOf(cost)
    else if (generation === this.#generation - 1) this.#previous -= weightOf(cost)
  }

  enqueue(call: WaitingCall): void {
    call.older = this.#newest
    if (call.older === undefined) this.#oldest = call
    else call.older.newer = call
    this.#newest = call
  }

  dequeue(call: WaitingCall): void {
    const { older, newer } = call
    if (older === undefined) this.#oldest = newer
    else older.newer = newer
    if (newer === undefined) this.#newest = older
    else newer.older = older
    call.older = call.newer = undefined
  }

  /** The call that may start now. */
  next(now: number): WaitingCall | undefined {
    // If the running calls hang, one more finds out whether other partitions answer.
    if (this.#needsProbe && !this.hasRoom) {
      this.#needsProbe = false
      return this.#newest
    }
    const oldest = this.#oldest
    if (oldest === undefined || !this.hasRoom) return undefined
    const isNext = now - oldest.calledAt < LONG_WAIT_MS || ++this.#turns % OLDEST_EVERY === 0
    if (isNext && this.#hasTime(oldest, now)) return oldest
    return this.#newest && this.#hasTime(this.#newest, now) ? this.#newest : undefined
  }

  /** Otherwise the call stays until its time is up, which keeps a remote caller from repeating it. */
  #hasTime({ limits, calledAt }: WaitingCall, now: number): boolean {
    const neededMs = Math.min(
      DELAYS_NEEDED * this.size.delayMs,
      NEEDED_SHARE_MAX * limits.timeoutMs
    )
    const leftMs = limits.timeoutMs - (now - calledAt)
    return !limits.hasFixedDeadline || leftMs >= Math.max(neededMs, reserveMsOf(limits))
  }
}

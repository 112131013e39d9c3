import type { Cancel, Clock, Timers } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import type { Random } from '../platform/random.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { IdempotentTransaction } from '../protocol/idempotency.ts'
import type { AbortReason } from '../protocol/result.ts'
import type { Work } from '../protocol/transaction.ts'
import type { CallOperation, CallOutcome, RequestOptions } from '../routing/types.ts'
import type { KeyModes, QueueSlot, Turns } from './key-queues.ts'
import { PessimisticLocks } from './pessimistic-locks.ts'
import { QueuedCall } from './queued-call.ts'
import { nameOfKey } from './transaction-steps.ts'

/** What carries the calls of a transaction, and what it waits by. A ClientDriver is one. */
export interface CallContext {
  call(
    operation: CallOperation,
    options: RequestOptions,
    done: (outcome: CallOutcome) => void
  ): Cancel
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
  /** Of all transactions over it. */
  readonly turns: Turns
}

/** Hears that it is its turn, or why it will not be. */
export type OnReady = (error: Failure | undefined) => void

/** The wait before another attempt: at most twice as long each time, and anything below it. */
const FIRST_WAIT_MS = 5
const WAIT_MS_MAX = 500
/**
 * From this attempt on the groups are prepared one after the other: slower, and of any that meet
 * again and again one gets through.
 */
const IN_ORDER_FROM = 3
/** After so many attempts that others stopped it takes the guards of its keys. */
const PESSIMISTIC_AFTER = 3
/** With less time left another attempt to commit would most likely end without an answer. */
const COMMIT_MS_MIN = 50
/**
 * Who is at the gates for so long, or has its guards, lets the others pass: a callback may be slow,
 * or wait for another transaction on the same keys.
 */
const HOLD_MS_MAX = 2_000

/** What the groups would say: nothing has to be sent for that. */
const ABORTED_BY_LOCK: CallOutcome = {
  ok: true,
  kind: 'transact',
  id: { session: '0'.repeat(32), seq: 0, anchor: 0 },
  decision: { type: 'aborted', why: 'guarded' },
  groups: []
}

interface Pause {
  readonly stop: Cancel
  readonly onReady: OnReady
}

interface QueueEntry {
  readonly modes: KeyModes
  readonly slot: QueueSlot
}

/** All calls and waits of one transaction up to its deadline, given up together. */
export class RetryLoop {
  readonly context: CallContext
  readonly options: RequestOptions
  readonly #deadline: number
  readonly #calls = new Set<QueuedCall>()
  #pause: Pause | undefined
  /** Its place at the gates. */
  #queueEntry: QueueEntry | undefined
  #locks: PessimisticLocks | undefined
  #stopHoldTimer: Cancel = () => {}
  #isCancelled = false
  #isDone = false
  /** Attempts to commit that were sent. */
  #commitsSent = 0
  /** Attempts of any kind that came to nothing. */
  #aborts = 0
  /** Of them, those that others stopped. */
  #conflicts = 0
  /** Since there was last a reason to hope for better. */
  #backOffs = 0
  /** Why the last of them did, or there was none. */
  #lastAbort: AbortReason | undefined

  constructor(context: CallContext, options: RequestOptions) {
    this.context = context
    this.options = options
    this.#deadline = context.clock.monotonic() + options.timeoutMs
  }

  /** Milliseconds to the deadline; below 0 after it. */
  get remainingMs(): number {
    return this.#deadline - this.context.clock.monotonic()
  }

  get isDone(): boolean {
    return this.#isDone
  }

  /** As Shell.call with all the time that is left; what is refused for load comes back. */
  call(operation: CallOperation, done: (outcome: CallOutcome) => void): Cancel {
    const error = this.#stopReason()
    if (error !== undefined) {
      done({ ok: false, failure: error })
      return () => {}
    }
    const call = new QueuedCall(this, operation, (outcome) => {
      this.#calls.delete(call)
      done(this.#explainTimeout(outcome))
    })
    this.#calls.add(call)
    call.start()
    return () => {
      if (this.#calls.has(call)) call.cancel()
    }
  }

  /** Why nothing more can be done, if so. */
  #stopReason(): Failure | undefined {
    if (this.#isCancelled) return failure('timeout', 'its caller stopped waiting')
    if (this.remainingMs > 0) return undefined
    return this.#lastAbort === undefined
      ? failure('timeout', this.#late)
      : this.#contention(this.#lastAbort)
  }

  /** A read that had no time left, because of what went before it. */
  #explainTimeout(outcome: CallOutcome): CallOutcome {
    const why = this.#lastAbort
    if (outcome.ok || why === undefined || this.#isCancelled) return outcome
    if (outcome.failure.code !== 'timeout') return outcome
    return { ok: false, failure: this.#contention(why) }
  }

  /**
   * One attempt to commit. Whoever waited for it till the last moment is told what is certain
   * instead.
   */
  transact(
    {
      checks,
      writes,
      idempotent
    }: Work & { readonly idempotent?: IdempotentTransaction | undefined },
    done: (outcome: CallOutcome) => void
  ): void {
    if (this.#lastAbort !== undefined && !this.#isCancelled && this.remainingMs < COMMIT_MS_MIN) {
      done({ ok: false, failure: this.#contention(this.#lastAbort) })
      return
    }
    if (this.#locks === undefined && this.#isContended({ checks, writes })) {
      done(ABORTED_BY_LOCK)
      return
    }
    const inOrder = ++this.#commitsSent >= IN_ORDER_FROM
    if (inOrder) probe('client: a transaction prepares its groups in order')
    const idempotency = idempotent === undefined ? {} : { idempotent }
    const lockChecks = this.#locks?.checksFor({ checks, writes }) ?? []
    const all = lockChecks.length === 0 ? checks : [...lockChecks, ...checks]
    this.call({ kind: 'transact', checks: all, writes, inOrder, ...idempotency }, (outcome) => {
      const isDecided = outcome.ok && outcome.kind === 'transact'
      if (isDecided && outcome.decision.type === 'committed') this.#locks?.markReleased(lockChecks)
      // What writes nothing changed nothing, whatever became of it.
      const isUnknown = !outcome.ok && outcome.failure.outcome === 'unknown'
      const isReadOnly = isUnknown && writes.length === 0 && idempotent === undefined
      if (isReadOnly) done({ ok: false, failure: failure('timeout', outcome.failure.message) })
      else done(outcome)
    })
  }

  #isContended({ checks, writes }: Work): boolean {
    const names = (): readonly string[] => [...checks, ...writes].map(({ key }) => nameOfKey(key))
    const { clock, turns } = this.context
    return turns.contendedKeys.hasAny(names, clock.monotonic())
  }

  /** Calls `then` in its turn, after a wait, because an attempt came to nothing. */
  retry(why: AbortReason, modes: KeyModes, onReady: OnReady): void {
    const bound = Math.min(WAIT_MS_MAX, FIRST_WAIT_MS * 2 ** Math.min(this.#backOffs++, 10))
    const resumeAt = this.context.clock.monotonic() + 1 + this.context.random.below(bound)
    this.#lastAbort = why
    this.#aborts++
    if (isConflict(why)) this.#conflicts++
    if (resumeAt >= this.#deadline) {
      this.releaseKeys()
      onReady(this.#contention(why))
      return
    }
    const afterBackOff: OnReady = (error) => {
      const waitMs = resumeAt - this.context.clock.monotonic()
      if (error !== undefined || waitMs <= 0) onReady(error)
      else this.#wait(waitMs, () => this.#stopReason(), onReady)
    }
    const isStuck = this.#locks !== undefined || this.#conflicts >= PESSIMISTIC_AFTER
    const needsLocks = why === 'guarded' || (isConflict(why) && isStuck)
    const next: OnReady = (error) => {
      if (error === undefined && needsLocks) this.#lockKeys(modes, { onReady, afterBackOff })
      else afterBackOff(error)
    }
    // Who has guards keeps them: at the gates others might be waited for who wait for these guards.
    if (this.#locks?.cover(modes)) next(undefined)
    // In line at once: who failed first is first, whatever its wait.
    else this.acquireKeys(modes, next)
  }

  /**
   * Where others guard their keys one can only stand in line with them. With more guards than
   * before it is time to try again, and without, to `rest`.
   */
  #lockKeys(
    modes: KeyModes,
    { onReady, afterBackOff }: { readonly onReady: OnReady; readonly afterBackOff: OnReady }
  ): void {
    const { remainingMs, context } = this
    if (this.#locks?.cover(modes) !== true) {
      probe('client: a transaction guards its keys')
      this.#locks?.release()
      this.#locks = new PessimisticLocks(context, modes)
    }
    let hasProgressed = false
    this.#wait(
      remainingMs,
      () => this.#contention('guarded'),
      (error) => (hasProgressed ? onReady(error) : afterBackOff(error))
    )
    this.#locks.acquireMore({ ...this.options, timeoutMs: remainingMs }, (hasMore) => {
      hasProgressed = hasMore
      if (hasMore) {
        this.#backOffs = 0
        this.#startHoldTimer()
      }
      this.#resume(undefined)
    })
  }

  /** Whether others are at the gates who would have to be waited for. */
  mustQueue(getModes: () => KeyModes): boolean {
    const { keyQueues } = this.context.turns
    return keyQueues.size > 0 && !keyQueues.areFree(getModes())
  }

  /**
   * Calls `then` when nobody else of this client is about to use these keys, and keeps them until
   * the end, `leave`, or another `enter` that wants more.
   */
  acquireKeys(modes: KeyModes, onReady: OnReady): void {
    const error = this.#stopReason()
    if (error !== undefined || this.#holds(modes)) {
      onReady(error)
      return
    }
    this.releaseKeys()
    const slot = this.context.turns.keyQueues.acquire(modes, () => {
      this.#startHoldTimer()
      this.#resume(undefined)
    })
    this.#queueEntry = { modes, slot }
    if (slot.isGranted) {
      this.#startHoldTimer()
      onReady(undefined)
      return
    }
    probe('client: a transaction waits for others of its client')
    this.#lastAbort ??= 'blocked'
    this.#wait(this.remainingMs, () => this.#contention('blocked'), onReady)
  }

  /** Lets others at the keys. */
  releaseKeys(): void {
    this.#locks?.release()
    this.#locks = undefined
    this.#releaseQueueSlot()
  }

  #releaseQueueSlot(): void {
    this.#stopHoldTimer()
    this.#stopHoldTimer = () => {}
    const held = this.#queueEntry
    this.#queueEntry = undefined
    held?.slot.release()
  }

  /** Nothing more is asked for. Calls that are out go on. */
  end(): void {
    this.#isDone = true
    this.releaseKeys()
  }

  /** Ends all of it: whoever waits for a call or a turn hears of it at once. */
  cancel(): void {
    this.#isCancelled = true
    for (const call of [...this.#calls]) if (this.#calls.has(call)) call.cancel()
    this.#resume(this.#stopReason())
    this.releaseKeys()
  }

  #startHoldTimer(): void {
    this.#stopHoldTimer()
    this.#stopHoldTimer = this.context.timers.after(HOLD_MS_MAX, () => {
      probe('client: a slow transaction lets others pass')
      // Who waits for guards keeps its place in that line.
      if (this.#locks?.isWaiting) this.#releaseQueueSlot()
      else this.releaseKeys()
    })
  }

  /** Whether it has a place inside that is good for these uses. */
  #holds(modes: KeyModes): boolean {
    if (this.#queueEntry === undefined || !this.#queueEntry.slot.isGranted) return false
    for (const [key, mode] of modes) {
      const held = this.#queueEntry.modes.get(key)
      if (held !== mode && held !== 'sole') return false
    }
    return true
  }

  #wait(ms: number, error: () => Failure | undefined, onReady: OnReady): void {
    const stop = this.context.timers.after(Math.max(0, ms), () => this.#resume(error()))
    this.#pause = { stop, onReady }
  }

  #resume(error: Failure | undefined): void {
    const pause = this.#pause
    this.#pause = undefined
    pause?.stop()
    pause?.onReady(error)
  }

  #contention(why: AbortReason): Failure {
    probe('client: a transaction does not get through')
    const tried = `${this.#aborts} ${this.#aborts === 1 ? 'attempt' : 'attempts'}`
    const vain = this.#aborts === 0 ? 'others came first' : `${tried} came to nothing`
    const message = `${vain} (last: ${why}), and ${this.#late}`
    return failure('contention', `${message}. ${CODES.contention.advice}`)
  }

  get #late(): string {
    return `no time is left of ${this.options.timeoutMs} ms`
  }
}

/** Whether it was stopped by others who want the same keys. */
function isConflict(why: AbortReason): boolean {
  return why === 'moved' || why === 'blocked' || why === 'guarded'
}

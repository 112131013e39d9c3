import type { Cancel, Clock, Timers } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import type { Random } from '../platform/random.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { Keyed } from '../protocol/idempotency.ts'
import type { AbortReason } from '../protocol/result.ts'
import type { Work } from '../protocol/transaction.ts'
import type { CallOperation, CallOutcome, DriverCall } from '../routing/types.ts'
import type { Pass, Turns, Uses } from './key-queues.ts'
import { Guards } from './pessimistic-locks.ts'
import { PatientCall } from './queued-call.ts'
import { nameOfKey } from './transaction-steps.ts'

/** What carries the calls of a transaction, and what it waits by. A ClientDriver is one. */
export interface Shell {
  call(operation: CallOperation, options: DriverCall, done: (outcome: CallOutcome) => void): Cancel
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
  /** Of all transactions over it. */
  readonly turns: Turns
}

/** Hears that it is its turn, or why it will not be. */
export type OnTurn = (late: Failure | undefined) => void

/** The wait before another attempt: at most twice as long each time, and anything below it. */
const FIRST_WAIT_MS = 5
const WAIT_MS_MAX = 500
/**
 * From this attempt on the groups are prepared one after the other: slower, and of any that meet
 * again and again one gets through.
 */
const IN_ORDER_FROM = 3
/** After so many attempts that others stopped it takes the guards of its keys. */
const GUARDED_AFTER = 3
/** With less time left another attempt to commit would most likely end without an answer. */
const COMMIT_MS_MIN = 50
/**
 * Who is at the gates for so long, or has its guards, lets the others pass: a callback may be slow,
 * or wait for another transaction on the same keys.
 */
const INSIDE_MS_MAX = 2_000

/** What the groups would say: nothing has to be sent for that. */
const GUARDED: CallOutcome = {
  ok: true,
  kind: 'transact',
  id: { session: '0'.repeat(32), seq: 0, anchor: 0 },
  decision: { type: 'aborted', why: 'guarded' },
  groups: []
}

interface Waiting {
  readonly stop: Cancel
  readonly then: OnTurn
}

interface Held {
  readonly uses: Uses
  readonly pass: Pass
}

/** All calls and waits of one transaction up to its deadline, given up together. */
export class Course {
  readonly shell: Shell
  readonly options: DriverCall
  readonly #deadline: number
  readonly #calls = new Set<PatientCall>()
  #waiting: Waiting | undefined
  /** Its place at the gates. */
  #held: Held | undefined
  #guards: Guards | undefined
  #stopInside: Cancel = () => {}
  #isGivenUp = false
  #isOver = false
  /** Attempts to commit that were sent. */
  #sent = 0
  /** Attempts of any kind that came to nothing. */
  #failed = 0
  /** Of them, those that others stopped. */
  #stopped = 0
  /** Since there was last a reason to hope for better. */
  #vain = 0
  /** Why the last of them did, or there was none. */
  #why: AbortReason | undefined

  constructor(shell: Shell, options: DriverCall) {
    this.shell = shell
    this.options = options
    this.#deadline = shell.clock.monotonic() + options.timeoutMs
  }

  /** Milliseconds to the deadline; below 0 after it. */
  get leftMs(): number {
    return this.#deadline - this.shell.clock.monotonic()
  }

  get isOver(): boolean {
    return this.#isOver
  }

  /** As Shell.call with all the time that is left; what is refused for load comes back. */
  call(operation: CallOperation, done: (outcome: CallOutcome) => void): Cancel {
    const late = this.#lateness()
    if (late !== undefined) {
      done({ ok: false, failure: late })
      return () => {}
    }
    const call = new PatientCall(this, operation, (outcome) => {
      this.#calls.delete(call)
      done(this.#told(outcome))
    })
    this.#calls.add(call)
    call.start()
    return () => {
      if (this.#calls.has(call)) call.cancel()
    }
  }

  /** Why nothing more can be done, if so. */
  #lateness(): Failure | undefined {
    if (this.#isGivenUp) return failure('timeout', 'its caller stopped waiting')
    if (this.leftMs > 0) return undefined
    return this.#why === undefined ? failure('timeout', this.#late) : this.#contention(this.#why)
  }

  /** A read that had no time left, because of what went before it. */
  #told(outcome: CallOutcome): CallOutcome {
    const why = this.#why
    if (outcome.ok || why === undefined || this.#isGivenUp) return outcome
    if (outcome.failure.code !== 'timeout') return outcome
    return { ok: false, failure: this.#contention(why) }
  }

  /**
   * One attempt to commit. Whoever waited for it till the last moment is told what is certain
   * instead.
   */
  transact(
    { checks, writes, keyed }: Work & { readonly keyed?: Keyed | undefined },
    done: (outcome: CallOutcome) => void
  ): void {
    if (this.#why !== undefined && !this.#isGivenUp && this.leftMs < COMMIT_MS_MIN) {
      done({ ok: false, failure: this.#contention(this.#why) })
      return
    }
    if (this.#guards === undefined && this.#isCrowded({ checks, writes })) {
      done(GUARDED)
      return
    }
    const inOrder = ++this.#sent >= IN_ORDER_FROM
    if (inOrder) sometimes('client: a transaction prepares its groups in order')
    const once = keyed === undefined ? {} : { keyed }
    const guards = this.#guards?.shownFor({ checks, writes }) ?? []
    const all = guards.length === 0 ? checks : [...guards, ...checks]
    this.call({ kind: 'transact', checks: all, writes, inOrder, ...once }, (outcome) => {
      const isDone = outcome.ok && outcome.kind === 'transact'
      if (isDone && outcome.decision.type === 'committed') this.#guards?.spent(guards)
      // What writes nothing changed nothing, whatever became of it.
      const isOpen = !outcome.ok && outcome.failure.outcome === 'unknown'
      const isHarmless = isOpen && writes.length === 0 && keyed === undefined
      if (isHarmless) done({ ok: false, failure: failure('timeout', outcome.failure.message) })
      else done(outcome)
    })
  }

  #isCrowded({ checks, writes }: Work): boolean {
    const names = (): readonly string[] => [...checks, ...writes].map(({ key }) => nameOfKey(key))
    const { clock, turns } = this.shell
    return turns.crowds.isAtAny(names, clock.monotonic())
  }

  /** Calls `then` in its turn, after a wait, because an attempt came to nothing. */
  again(why: AbortReason, uses: Uses, then: OnTurn): void {
    const bound = Math.min(WAIT_MS_MAX, FIRST_WAIT_MS * 2 ** Math.min(this.#vain++, 10))
    const resumeAt = this.shell.clock.monotonic() + 1 + this.shell.random.below(bound)
    this.#why = why
    this.#failed++
    if (isByOthers(why)) this.#stopped++
    if (resumeAt >= this.#deadline) {
      this.leave()
      then(this.#contention(why))
      return
    }
    const rest: OnTurn = (late) => {
      const waitMs = resumeAt - this.shell.clock.monotonic()
      if (late !== undefined || waitMs <= 0) then(late)
      else this.#wait(waitMs, () => this.#lateness(), then)
    }
    const isStuck = this.#guards !== undefined || this.#stopped >= GUARDED_AFTER
    const isGuarding = why === 'guarded' || (isByOthers(why) && isStuck)
    const next: OnTurn = (late) => {
      if (late === undefined && isGuarding) this.#guard(uses, { then, rest })
      else rest(late)
    }
    // Who has guards keeps them: at the gates others might be waited for who wait for these guards.
    if (this.#guards?.areGoodFor(uses)) next(undefined)
    // In line at once: who failed first is first, whatever its wait.
    else this.enter(uses, next)
  }

  /**
   * Where others guard their keys one can only stand in line with them. With more guards than
   * before it is time to try again, and without, to `rest`.
   */
  #guard(uses: Uses, { then, rest }: { readonly then: OnTurn; readonly rest: OnTurn }): void {
    const { leftMs, shell } = this
    if (this.#guards?.areGoodFor(uses) !== true) {
      sometimes('client: a transaction guards its keys')
      this.#guards?.giveBack()
      this.#guards = new Guards(shell, uses)
    }
    let isCloser = false
    this.#wait(
      leftMs,
      () => this.#contention('guarded'),
      (late) => (isCloser ? then(late) : rest(late))
    )
    this.#guards.takeMore({ ...this.options, timeoutMs: leftMs }, (areMore) => {
      isCloser = areMore
      if (areMore) {
        this.#vain = 0
        this.#inside()
      }
      this.#resume(undefined)
    })
  }

  /** Whether others are at the gates who would have to be waited for. */
  isBehind(usesOf: () => Uses): boolean {
    const { gates } = this.shell.turns
    return gates.size > 0 && !gates.areOpen(usesOf())
  }

  /**
   * Calls `then` when nobody else of this client is about to use these keys, and keeps them until
   * the end, `leave`, or another `enter` that wants more.
   */
  enter(uses: Uses, then: OnTurn): void {
    const late = this.#lateness()
    if (late !== undefined || this.#holds(uses)) {
      then(late)
      return
    }
    this.leave()
    const pass = this.shell.turns.gates.enter(uses, () => {
      this.#inside()
      this.#resume(undefined)
    })
    this.#held = { uses, pass }
    if (pass.isIn) {
      this.#inside()
      then(undefined)
      return
    }
    sometimes('client: a transaction waits for others of its client')
    this.#why ??= 'blocked'
    this.#wait(this.leftMs, () => this.#contention('blocked'), then)
  }

  /** Lets others at the keys. */
  leave(): void {
    this.#guards?.giveBack()
    this.#guards = undefined
    this.#leaveGates()
  }

  #leaveGates(): void {
    this.#stopInside()
    this.#stopInside = () => {}
    const held = this.#held
    this.#held = undefined
    held?.pass.leave()
  }

  /** Nothing more is asked for. Calls that are out go on. */
  end(): void {
    this.#isOver = true
    this.leave()
  }

  /** Ends all of it: whoever waits for a call or a turn hears of it at once. */
  cancel(): void {
    this.#isGivenUp = true
    for (const call of [...this.#calls]) if (this.#calls.has(call)) call.cancel()
    this.#resume(this.#lateness())
    this.leave()
  }

  #inside(): void {
    this.#stopInside()
    this.#stopInside = this.shell.timers.after(INSIDE_MS_MAX, () => {
      sometimes('client: a slow transaction lets others pass')
      // Who waits for guards keeps its place in that line.
      if (this.#guards?.isWaiting) this.#leaveGates()
      else this.leave()
    })
  }

  /** Whether it has a place inside that is good for these uses. */
  #holds(uses: Uses): boolean {
    if (this.#held === undefined || !this.#held.pass.isIn) return false
    for (const [key, use] of uses) {
      const held = this.#held.uses.get(key)
      if (held !== use && held !== 'sole') return false
    }
    return true
  }

  #wait(ms: number, late: () => Failure | undefined, then: OnTurn): void {
    const stop = this.shell.timers.after(Math.max(0, ms), () => this.#resume(late()))
    this.#waiting = { stop, then }
  }

  #resume(late: Failure | undefined): void {
    const waiting = this.#waiting
    this.#waiting = undefined
    waiting?.stop()
    waiting?.then(late)
  }

  #contention(why: AbortReason): Failure {
    sometimes('client: a transaction does not get through')
    const tried = `${this.#failed} ${this.#failed === 1 ? 'attempt' : 'attempts'}`
    const vain = this.#failed === 0 ? 'others came first' : `${tried} came to nothing`
    const message = `${vain} (last: ${why}), and ${this.#late}`
    return failure('contention', `${message}. ${CODES.contention.advice}`)
  }

  get #late(): string {
    return `no time is left of ${this.options.timeoutMs} ms`
  }
}

/** Whether it was stopped by others who want the same keys. */
function isByOthers(why: AbortReason): boolean {
  return why === 'moved' || why === 'blocked' || why === 'guarded'
}

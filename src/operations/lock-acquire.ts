import type { Cancel } from '../platform/clock.ts'
import { sometimes } from '../platform/code-probe.ts'
import type { Ongoing } from '../platform/wait-group.ts'
import { CODES, type Failure, failure, isRetryable } from '../protocol/errors.ts'
import type { GroupId } from '../protocol/ids.ts'
import { TIMEOUT_MS_MAX } from '../protocol/limits.ts'
import type {
  Granted,
  LockHolder,
  LockOperation,
  LockPlace,
  LockResult,
  LockVerdict,
  Lost
} from '../protocol/lock.ts'
import type { CallOutcome, DriverCall, SeenGroup } from '../routing/types.ts'
import {
  endOf,
  type Grant,
  type Heard,
  type LockOutcome,
  NOT_RENEWED,
  type Renewals,
  type WantedLock
} from './lock-renewal.ts'
import { PatientCall } from './queued-call.ts'
import type { Shell } from './retry-loop.ts'
import { nameOfKey } from './transaction-steps.ts'

/** What is needed to come to a lock. */
export interface LockShell {
  readonly shell: Shell
  readonly renewals: Renewals
  readonly watch: GrantWatch
  /** Requests whose places and locks are not known to be given back yet. */
  readonly leaving: Ongoing
}

interface Answered extends Heard {
  readonly result: LockResult
  readonly group: GroupId
}

/** Between two questions of one who was in line already, and has nobody to ask. */
const PAUSE_MS = 250
/** Of its ttl: a grant that is heard of later is renewed before it is handed out. */
const FRESH_SHARE = 1 / 2

/**
 * One way to a lock, from the question to the grant or the end of the wait. Whoever gives it up is
 * told at once; what is left behind, a place or a lock that was granted meanwhile, is given back.
 */
export class LockRequest {
  readonly #locks: LockShell
  readonly #wanted: WantedLock
  /** Its timeout is for each answer, beside the wait for the lock. */
  readonly #options: DriverCall
  readonly #done: (outcome: LockOutcome) => void
  /** When the wait is over, on the monotonic clock. */
  readonly #until: number
  #isGivenUp = false
  /** The place in the queue, if there is one. */
  #ticket: number | undefined
  /** Since when that place is good. */
  #since = 0
  #group: GroupId = 0
  /** By that group, as far as it said; 0: it said nothing. */
  #applied = 0
  #holder: LockHolder | undefined
  #asking: PatientCall | undefined
  #stops: Cancel[] = []
  /** Questions without an answer. */
  #open = 0

  constructor(
    locks: LockShell,
    wanted: WantedLock,
    options: DriverCall,
    done: (outcome: LockOutcome) => void
  ) {
    this.#locks = locks
    this.#wanted = wanted
    this.#options = options
    this.#done = done
    this.#until = locks.shell.clock.monotonic() + wanted.waitMs
  }

  start(): void {
    this.#ask()
  }

  /** Nobody waits any more: the caller is told why. */
  cancel(why: Failure): void {
    if (this.#isGivenUp) return
    this.#isGivenUp = true
    this.#locks.leaving.begin()
    this.#open++
    this.#stop()
    // What left already has to be heard of, to be given back.
    if (this.#asking?.isOut === false) this.#asking.cancel()
    else if (this.#ticket !== undefined) this.#leave(this.#ticket)
    this.#done({ ok: false, failure: why, groups: this.#groups })
    this.#answered()
  }

  /** Who was given up has gone when there is nothing left to hear of. */
  #answered(): void {
    if (--this.#open === 0 && this.#isGivenUp) this.#locks.leaving.end()
  }

  get #groups(): readonly SeenGroup[] {
    return this.#applied === 0 ? [] : [{ group: this.#group, applied: this.#applied }]
  }

  get #waitLeftMs(): number {
    return this.#isGivenUp ? 0 : this.#until - this.#locks.shell.clock.monotonic()
  }

  #ask(): void {
    const { key, guard, shared, ttlMs, owner } = this.#wanted
    const wait = this.#waitLeftMs > 0
    const operation = { type: 'acquire', key, guard, shared, wait, ttlMs, owner } as const
    let isOver = false
    const call = this.#command(operation, (answer) => {
      isOver = true
      this.#asking = undefined
      if (!('failure' in answer)) this.#asked(answer)
      else if (!this.#waitsOn(answer.failure)) this.#fail(answer.failure)
    })
    if (!isOver) this.#asking = call
  }

  /** Who stood in line once stays until its wait is over, whatever happens to the cluster. */
  #waitsOn(failed: Failure): boolean {
    if (this.#holder === undefined || this.#waitLeftMs <= PAUSE_MS) return false
    if (!isRetryable(failed) && failed.outcome !== 'unknown') return false
    this.#stops.push(this.#locks.shell.timers.after(PAUSE_MS, () => this.#askAgain()))
    return true
  }

  #asked({ result, since }: Answered): void {
    this.#since = since
    switch (result.type) {
      case 'granted':
        this.#granted(result.token, since)
        return
      case 'waiting':
        this.#holder = result.holder
        this.#wait(result.ticket)
        return
      case 'locked':
        this.#fail(this.#locked(result.holder))
        return
      case 'crowded':
        this.#fail(failure('overloaded', `too many wait for this lock. ${CODES.overloaded.advice}`))
        return
      default:
        this.#fail(failure('internal', `a lock answered as ${result.type}`))
    }
  }

  #wait(ticket: number): void {
    this.#ticket = ticket
    if (this.#waitLeftMs <= 0) {
      this.#leave(ticket)
      return
    }
    const { shell, renewals, watch } = this.#locks
    const { key, guard, shared, ttlMs } = this.#wanted
    const place = { key, guard, number: ticket }
    const lease = { group: this.#group, ttlMs, since: this.#since, isHeld: false }
    const keeper = {
      told: (verdict: LockVerdict, heard: Heard) => this.#told(verdict, heard),
      ranOut: () => {}
    }
    const keeping = renewals.keep({ ...place, ...lease }, keeper)
    this.#stops = [
      () => keeping.stop(),
      watch.watch({ ...place, shared }, (end, applied) => {
        this.#told(end, { since: this.#since, applied })
      })
    ]
    if (Number.isFinite(this.#until)) {
      this.#stops.push(shell.timers.after(this.#waitLeftMs, () => this.#leave(ticket)))
    }
  }

  /** By a renewal, or by the watch. */
  #told(verdict: LockVerdict, { since, applied }: Heard): void {
    this.#since = Math.max(this.#since, since)
    this.#applied = Math.max(this.#applied, applied)
    if (verdict.type === 'granted') this.#granted(verdict.token, this.#since)
    else if (verdict.type === 'lost') this.#askAgain()
  }

  /** The place is gone: it was not renewed in time. */
  #askAgain(): void {
    sometimes('client: a place in the queue of a lock is lost')
    this.#stop()
    this.#ticket = undefined
    if (this.#waitLeftMs > 0) this.#ask()
    else this.#fail(this.#locked(this.#holder))
  }

  /** The wait is over, or nobody waits any more. */
  #leave(ticket: number): void {
    this.#stop()
    this.#ticket = undefined
    const { key, guard } = this.#wanted
    this.#command({ type: 'leave', key, guard, ticket }, (answer) => {
      if ('failure' in answer) {
        this.#fail(answer.failure)
        return
      }
      const { result } = answer
      if (result.type === 'granted') {
        sometimes('client: a lock is granted as its wait ends')
        this.#granted(result.token, this.#since)
      } else this.#fail(this.#locked(result.type === 'left' ? result.holder : this.#holder))
    })
  }

  #granted(token: number, since: number): void {
    this.#stop()
    this.#ticket = undefined
    const { key, guard, ttlMs } = this.#wanted
    const grant = { key, guard, token, group: this.#group, ttlMs, since }
    const isFresh = this.#locks.shell.clock.monotonic() < since + ttlMs * FRESH_SHARE
    if (isFresh) this.#end(grant)
    else this.#confirm(grant)
  }

  #end(grant: Grant): void {
    const { shell } = this.#locks
    if (this.#isGivenUp) {
      this.#open++
      giveBack(shell, grant, this.#options, () => this.#answered())
    } else if (shell.clock.monotonic() < endOf(grant)) {
      const waited = this.#holder !== undefined
      this.#done({ ok: true, grant, waited, groups: this.#groups })
    } else {
      giveBack(shell, grant, this.#options)
      this.#fail(NOT_RENEWED)
    }
  }

  /** It was granted long ago: whether it still is, a renewal tells. */
  #confirm(grant: Grant): void {
    sometimes('client: a grant is heard of late')
    const { key, guard, token } = grant
    const places = [{ key, guard, number: token }]
    this.#command({ type: 'renew', places }, (answer) => {
      if ('failure' in answer) this.#fail(answer.failure)
      else if (isHeld(answer.result)) this.#end({ ...grant, since: answer.since })
      else this.#askAgain()
    })
  }

  #command(
    operation: LockOperation,
    then: (answer: Answered | { readonly failure: Failure }) => void
  ): PatientCall {
    const { shell } = this.#locks
    const { timeoutMs } = this.#options
    const since = shell.clock.monotonic()
    const isNeeded = (): boolean => operation.type !== 'acquire' || !this.#isGivenUp
    const caller = {
      shell,
      // Who has a place already is not kept from giving it up by those who want one.
      options: { ...this.#options, admitted: operation.type !== 'acquire' },
      get leftMs(): number {
        return since + timeoutMs - shell.clock.monotonic()
      },
      get isOver(): boolean {
        return !isNeeded()
      }
    }
    this.#open++
    const call = new PatientCall(caller, { kind: 'lock', operation }, (outcome) => {
      const answer = answerIn(outcome, since)
      if (!('failure' in answer)) {
        this.#group = answer.group
        this.#applied = Math.max(this.#applied, answer.applied)
      }
      then(answer)
      this.#answered()
    })
    call.start()
    return call
  }

  #locked(holder: LockHolder | undefined): Failure {
    const { owner = '', heldMs = 0 } = holder ?? {}
    const who = owner === '' ? 'another' : JSON.stringify(owner)
    const message = `the lock is held by ${who}, for ${heldMs} ms by now. ${CODES.locked.advice}`
    const by = { owner, since: Math.round(this.#locks.shell.clock.wall() - heldMs) }
    return { ...failure('locked', message), holder: by }
  }

  /** Whoever gave up was told already. */
  #fail(failed: Failure): void {
    this.#stop()
    if (!this.#isGivenUp) this.#done({ ok: false, failure: failed, groups: this.#groups })
  }

  #stop(): void {
    for (const stop of this.#stops.splice(0)) stop()
  }
}

/** Whoever is next gets it now, and not when its ttl is over; which it is if this has no answer. */
export function giveBack(
  shell: Pick<Shell, 'call'>,
  { key, guard, token }: Grant,
  options: DriverCall,
  done: () => void = () => {}
): void {
  const operation = { type: 'release', key, guard, token } as const
  shell.call({ kind: 'lock', operation }, { ...options, admitted: true }, () => done())
}

function answerIn(outcome: CallOutcome, since: number): Answered | { readonly failure: Failure } {
  if (!outcome.ok) return { failure: outcome.failure }
  if (outcome.kind === 'lock') return { ...outcome, since }
  return { failure: failure('internal', `a lock answered as ${outcome.kind}`) }
}

function isHeld(result: LockResult): boolean {
  return result.type === 'renewed' && result.verdicts[0]?.type === 'held'
}

/** A place in the queue of a lock. */
export interface QueuedPlace extends LockPlace {
  readonly shared: boolean
}

/** Hears that a place is over; `applied`: by the group of the lock, when it said so. */
export type OnEnd = (end: Granted | Lost, applied: number) => void

/**
 * Of one lock so many places are watched at once: those who share it are granted it together. Who
 * is not watched hears of its grant by its next renewal.
 */
const WATCHED_MAX = 64
/** Questions of one carrier that are out: it has other calls to make. */
const QUESTIONS_MAX = 256
/** After a question that had no answer, or could not be asked. */
const POLL_RETRY_MS = 200

class Watched {
  readonly place: QueuedPlace
  readonly onEnd: OnEnd
  /** The question that is out, or the pause before the next. */
  stop: Cancel | undefined

  constructor(place: QueuedPlace, onEnd: OnEnd) {
    this.place = place
    this.onEnd = onEnd
  }
}

/**
 * Asks for grants before they are made, so that they are heard of at once. Of those of one carrier
 * who wait for the same lock only the first asks: nobody behind it is granted the lock before it.
 * Nothing rests on this: renewals tell the same, later.
 */
export class GrantWatch {
  readonly #shell: Shell
  /** Of each lock, in the order of their tickets. */
  readonly #lines = new Map<string, Watched[]>()
  #questions = 0

  constructor(shell: Shell) {
    this.#shell = shell
  }

  /** Locks that are waited for. */
  get size(): number {
    return this.#lines.size
  }

  /** `onEnd` is called once, unless the result is called before. */
  watch(place: QueuedPlace, onEnd: OnEnd): Cancel {
    const name = nameOf(place)
    const line = this.#lines.get(name) ?? []
    const watched = new Watched(place, onEnd)
    // They come nearly in order: the search begins at the end.
    let at = line.length
    while (at > 0 && (line[at - 1]?.place.number ?? 0) > place.number) at--
    line.splice(at, 0, watched)
    this.#lines.set(name, line)
    this.#askFirst(line)
    return () => this.#remove(name, watched)
  }

  #remove(name: string, watched: Watched): void {
    const line = this.#lines.get(name)
    const at = line?.indexOf(watched) ?? -1
    if (line === undefined || at < 0) return
    line.splice(at, 1)
    watched.stop?.()
    if (line.length === 0) this.#lines.delete(name)
    else this.#askFirst(line)
  }

  /** The first, and those who share the lock with it. */
  #askFirst(line: readonly Watched[]): void {
    for (let i = 0; i < Math.min(line.length, WATCHED_MAX); i++) {
      const watched = line[i] as Watched
      if (i > 0 && !watched.place.shared) return
      if (watched.stop === undefined) this.#ask(watched)
      if (!watched.place.shared) return
    }
  }

  #ask(watched: Watched): void {
    if (this.#questions >= QUESTIONS_MAX) {
      watched.stop = this.#shell.timers.after(POLL_RETRY_MS, () => this.#ask(watched))
      return
    }
    const { key, guard, number } = watched.place
    let isOver = false
    this.#questions++
    // It waits as long as it takes: to give it up means to give up the place.
    const options = { timeoutMs: TIMEOUT_MS_MAX, admitted: true }
    const operation = { kind: 'await-grant', key, guard, number } as const
    const cancel = this.#shell.call(operation, options, (outcome) => {
      if (isOver) return
      isOver = true
      this.#questions--
      this.#answered(watched, outcome)
    })
    if (isOver) return
    watched.stop = () => {
      if (isOver) return
      isOver = true
      this.#questions--
      cancel()
    }
  }

  #answered(watched: Watched, outcome: CallOutcome): void {
    if (outcome.ok && outcome.kind === 'await-grant') {
      watched.stop = undefined
      this.#remove(nameOf(watched.place), watched)
      watched.onEnd(outcome.result, outcome.applied)
      return
    }
    watched.stop = this.#shell.timers.after(POLL_RETRY_MS, () => this.#ask(watched))
  }
}

function nameOf({ key, guard }: LockPlace): string {
  return (guard ? 'g' : 'l') + nameOfKey(key)
}

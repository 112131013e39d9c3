import type { Cancel } from '../platform/clock.ts'
import { WaitGroup } from '../platform/wait-group.ts'
import { errorOf, type Failure, failure } from '../protocol/errors.ts'
import type { RenewalStatus } from '../protocol/lock.ts'
import type { RequestOptions } from '../routing/types.ts'
import { GrantWatch, type LockDeps, LockRequest, releaseGrant } from './lock-acquire.ts'
import {
  type Grant,
  LOCK_LOST,
  type LockOutcome,
  type LockSpec,
  NOT_RENEWED,
  type Renewal,
  type RenewalListener,
  Renewals
} from './lock-renewal.ts'
import type { CallContext } from './retry-loop.ts'

/** Hears that a lock is free of its holder, or why nobody can tell. */
export type OnReleased = (failed: Failure | undefined) => void

const CANCELLED = failure('unavailable', 'its caller stopped waiting')

/** All locks of one carrier: those that are waited for and those that are held. */
export class LockManager {
  readonly #deps: LockDeps
  readonly #held = new Set<HeldLock>()
  readonly #requests = new Set<LockRequest>()
  /** Why there are no more of them, if so. */
  #closeReason: Failure | undefined

  constructor(context: CallContext) {
    const renewals = new Renewals(context)
    this.#deps = { context, renewals, watch: new GrantWatch(context), cleanups: new WaitGroup() }
  }

  /**
   * Gets a lock, in line with those who want it. `done` is called once, possibly before this
   * returns; the result gives it up, and `done` hears of that at once. What is granted is not kept
   * alive unless it is held.
   */
  acquire(spec: LockSpec, options: RequestOptions, done: (outcome: LockOutcome) => void): Cancel {
    if (this.#closeReason !== undefined) {
      done({ ok: false, failure: this.#closeReason })
      return () => {}
    }
    const request: LockRequest = new LockRequest(this.#deps, spec, options, (outcome) => {
      this.#requests.delete(request)
      done(outcome)
    })
    this.#requests.add(request)
    request.start()
    return () => {
      if (this.#requests.has(request)) request.cancel(CANCELLED)
    }
  }

  /** From now on the lock is kept alive until it is released or lost. */
  hold(grant: Grant, options: RequestOptions): HeldLock {
    const { context, renewals } = this.#deps
    const lock = new HeldLock(context, grant, {
      options,
      startRenewal: (listener) => {
        return renewals.add({ ...grant, number: grant.token, isHeld: true }, listener)
      },
      onEnd: () => this.#held.delete(lock)
    })
    this.#held.add(lock)
    return lock
  }

  /** Nobody gets a lock any more: who waits for one hears `why`. */
  rejectRequests(reason: Failure): void {
    this.#closeReason = reason
    for (const request of [...this.#requests]) request.cancel(reason)
  }

  /** Gives back all that is held or waited for, of which nobody hears but `why`; then `done`. */
  end(reason: Failure, done: () => void): void {
    this.rejectRequests(reason)
    const { cleanups } = this.#deps
    for (const lock of [...this.#held]) {
      cleanups.begin()
      lock.end(reason, () => cleanups.end())
    }
    cleanups.wait(done)
  }
}

/** `left`: a release had no answer; it is not renewed, and may be released again. */
type LockState = 'held' | 'releasing' | 'left' | 'released' | 'lost'

interface HeldLockDeps {
  readonly options: RequestOptions
  readonly startRenewal: (listener: RenewalListener) => Renewal
  /** It is held no more. */
  readonly onEnd: () => void
}

/** A lock that is held, by one handle or several. */
export class HeldLock implements RenewalListener {
  readonly grant: Grant
  readonly #context: CallContext
  readonly #deps: HeldLockDeps
  readonly #renewal: Renewal
  #controller: AbortController | undefined
  #handles = 0
  #state: LockState = 'held'
  /** Why nobody may go by the lock any more; undefined: nothing keeps them from it. */
  #abortReason: Failure | undefined
  /** Who waits for the answer to a release. */
  #onReleased: OnReleased[] = []

  constructor(context: CallContext, grant: Grant, deps: HeldLockDeps) {
    this.grant = grant
    this.#context = context
    this.#deps = deps
    this.#renewal = deps.startRenewal(this)
  }

  /** One more has to release it. */
  addHandle(): void {
    this.#handles++
  }

  get isHeld(): boolean {
    this.#checkExpiry()
    return this.#state === 'held'
  }

  /**
   * Aborted with `lock_lost` before the lease can have run out, or with `closed` before its client
   * gives the lock back; not by a release.
   */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController()
    this.#checkExpiry()
    if (this.#abortReason !== undefined) this.#controller.abort(errorOf(this.#abortReason))
    return this.#controller.signal
  }

  /** What was done under it has ended it, as is known from elsewhere. */
  markReleased(): void {
    if (this.#state !== 'held') return
    this.#renewal.stop()
    this.#end('released')
  }

  /** Its client closes: who works under the lock hears of that, and then it is released. */
  end(reason: Failure, done: OnReleased): void {
    this.#checkExpiry()
    if (this.#state === 'held') this.#abort(reason)
    this.release(done)
  }

  /** A handle is done with it. With the last one it is released. */
  releaseHandle(done: OnReleased): void {
    if (--this.#handles > 0) done(this.isHeld ? undefined : LOCK_LOST)
    else this.release(done)
  }

  release(done: OnReleased): void {
    this.#checkExpiry()
    if (this.#state === 'released') done(undefined)
    else if (this.#state === 'lost') done(LOCK_LOST)
    else {
      this.#onReleased.push(done)
      if (this.#state !== 'releasing') this.#sendRelease()
    }
  }

  onVerdict(verdict: RenewalStatus): void {
    if (verdict.type === 'lost' && this.#state === 'held') this.#lose(LOCK_LOST)
  }

  onExpired(): void {
    if (this.#state !== 'held') return
    this.#lose(NOT_RENEWED)
    releaseGrant(this.#context, this.grant, this.#deps.options)
  }

  /** After a pause of the process nobody may see a lock as held before its alarm has gone off. */
  #checkExpiry(): void {
    if (this.#state !== 'held' || this.#context.clock.monotonic() < this.#renewal.expiresAt) return
    this.#renewal.stop()
    this.onExpired()
  }

  #lose(reason: Failure): void {
    this.#end('lost')
    this.#abort(reason)
  }

  #abort(reason: Failure): void {
    this.#abortReason = reason
    this.#controller?.abort(errorOf(reason))
  }

  #sendRelease(): void {
    this.#state = 'releasing'
    this.#renewal.stop()
    const { key, guard, token } = this.grant
    const operation = { type: 'release', key, guard, token } as const
    const options = { ...this.#deps.options, admitted: true }
    this.#context.call({ kind: 'lock', operation }, options, (outcome) => {
      if (!outcome.ok) this.#finishRelease('left', outcome.failure)
      else if (outcome.kind === 'lock' && outcome.result.type === 'released') {
        this.#finishRelease('released', undefined)
      } else this.#finishRelease('lost', LOCK_LOST)
    })
  }

  #finishRelease(state: LockState, failed: Failure | undefined): void {
    this.#end(state)
    for (const done of this.#onReleased.splice(0)) done(failed)
  }

  #end(state: LockState): void {
    this.#state = state
    this.#deps.onEnd()
  }
}

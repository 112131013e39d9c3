import type { Cancel } from '../../base/platform/clock.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { JOBS_MAX } from '../../base/protocol/queue/jobs.ts'
import type { Lock } from '../../client/api/api.ts'
import { withCallers } from '../../client/calls/callers.ts'
import { followsAbort, hasCode, isTemporary } from '../../client/calls/promises.ts'
import type { WorkOptions } from './api.ts'
import { Claim } from './claim.ts'
import { ErrorReporter } from './error-reporter.ts'
import { PermanentError } from './failures.ts'
import { type Handler, HandlerCall, type HandlerOutcome } from './handler-call.ts'
import { runIsolated, runSuspect, treatmentOf } from './isolation.ts'
import { Slots } from './slots.ts'
import { jobKey, type Store } from './store.ts'
import { BACKOFF_MS_MAX, checkWorkOptions, type WorkSettings } from './work-options.ts'

const POLL_RETRY_MS = 200
/** Limits the jobs that are only being removed or unlocked, as a multiple of the concurrency. */
const UNFINISHED_PER_SLOT_MAX = 8
const INTERRUPTED = 'the last attempt did not end: its worker crashed or lost the lock of the job'
const STOPPED = failure('closed', 'the worker has stopped, so the job returns to its queue')

/** One call of `work`. */
export class Worker<T, V> {
  readonly #store: Store<T, V>
  readonly #handler: Handler<T, V>
  readonly #settings: WorkSettings
  readonly #errors: ErrorReporter
  readonly #slots: Slots
  readonly #stopper = new AbortController()
  readonly #stopped = Promise.withResolvers<void>()
  readonly #calls = new Set<HandlerCall<T, V>>()
  /** The calls that were running when the worker gave their jobs back. */
  readonly #abandoned: HandlerCall<T, V>[] = []
  /** The handlers that were running when the client began to close, by the locks of their jobs. */
  readonly #closing = new Map<Lock, Promise<void>>()
  readonly #unfinished = new Set<Promise<void>>()
  /** The offers whose handlers have not ended yet. */
  readonly #taken = new Set<Uint8Array>()
  #failure: { readonly error: unknown } | undefined
  #knowsLeader = false
  #failedPolls = 0
  #cancelGrace: Cancel | undefined
  #wake = (): void => {}

  constructor(store: Store<T, V>, options: WorkOptions, handler: Handler<T, V>) {
    this.#settings = checkWorkOptions(options)
    if (typeof handler !== 'function') throw invalid('the last argument of work must be a function')
    store.client.checkOpen()
    this.#store = store
    this.#handler = handler
    this.#errors = new ErrorReporter(store.name, store.client.context, this.#settings.onError)
    this.#slots = new Slots(this.#settings.concurrency, store.kv.runtime)
  }

  async run(): Promise<void> {
    const { signal, graceMs } = this.#settings
    if (signal?.aborted) return
    signal?.addEventListener('abort', this.#stop, { once: true })
    const { locks } = this.#store.client.context
    locks.onClose.add(this.#onClose)
    while (!this.#stopper.signal.aborted) await this.#poll().catch(this.#onError)
    await Promise.all(this.#unfinished)
    if (graceMs === undefined) await Promise.all(this.#abandoned.map(({ ended }) => ended))
    this.#cancelGrace?.()
    locks.onClose.delete(this.#onClose)
    signal?.removeEventListener('abort', this.#stop)
    if (this.#failure !== undefined) throw withCallers(this.#failure.error)
  }

  readonly #stop = (): void => {
    const { graceMs } = this.#settings
    if (graceMs !== undefined)
      this.#cancelGrace ??= this.#store.kv.runtime.after(graceMs, this.#abandon)
    this.#stopper.abort()
    this.#stopped.resolve()
    this.#slots.close()
    this.#wake()
  }

  readonly #onClose = (): void => {
    const { callbacks } = this.#store.client.context.locks
    for (const { claim, ended } of this.#calls) {
      const tracked = callbacks.track(() => ended)
      this.#closing.set(claim.lock, tracked)
    }
    this.#abandon()
  }

  /** Gives back the jobs whose handlers are still running. */
  readonly #abandon = (): void => {
    this.#stop()
    this.#abandoned.push(...this.#calls)
    for (const call of this.#calls) call.interrupt({ type: 'stopped', error: errorOf(STOPPED) })
  }

  /**
   * Ends the worker, unless the error only means that it has lost a job. The leader then offers
   * that job again.
   */
  readonly #onError = (error: unknown, job?: Claim<T, V>['job']): void => {
    const { signal } = this.#stopper
    const isClosing = this.#store.client.context.locks.closeReason !== undefined
    const isClosed = hasCode(error, 'closed') || (isClosing && hasCode(error, 'unavailable'))
    const isStop = signal.aborted && (error === signal.reason || isClosed)
    if (isStop || hasCode(error, 'locked')) return
    if (hasCode(error, 'contention') || followsAbort(error, signal)) {
      this.#errors.report('claim', error, job)
      return
    }
    this.#failure ??= { error }
    this.#stop()
  }

  async #poll(): Promise<void> {
    const { signal } = this.#stopper
    const room = UNFINISHED_PER_SLOT_MAX * this.#settings.concurrency - this.#unfinished.size
    const count = Math.min(this.#slots.capacity - this.#taken.size, room, JOBS_MAX)
    if (count <= 0) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
      return
    }
    try {
      if (!this.#knowsLeader) await this.#store.findLeader(signal)
      const ids = await this.#store.awaitJobs(count, signal)
      this.#knowsLeader = ids.length > 0
      this.#failedPolls = 0
      for (const id of ids) this.#start(id)
    } catch (error) {
      // An embedded node can stop although its client was not closed.
      if (hasCode(error, 'closed')) this.#abandon()
      if (!isTemporary(error)) throw error
      this.#knowsLeader = false
      // One failure is normal when the leader changes.
      if (++this.#failedPolls > 1) this.#errors.report('poll', error)
      await this.#store.kv.runtime.sleep(POLL_RETRY_MS, { signal })
    }
  }

  #start(id: Uint8Array): void {
    this.#taken.add(id)
    const task = this.#process(id)
      .catch(this.#onError)
      .finally(() => {
        this.#unfinished.delete(task)
        this.#makeRoom(id)
      })
    this.#unfinished.add(task)
  }

  #makeRoom(id: Uint8Array): void {
    this.#taken.delete(id)
    this.#wake()
  }

  async #process(id: Uint8Array): Promise<void> {
    const lock = await this.#store.raw.lock(jobKey('pending', id), this.#settings.lock)
    try {
      const claim = await Claim.read(this.#store, id, lock)
      if (claim === undefined) return
      // `close` keeps the lock until the end of the attempt is stored.
      await this.#store.client.pending
        .track(() => this.#attempt(claim))
        .catch((error: unknown) => this.#onError(error, claim.job))
    } finally {
      this.#makeRoom(id)
      const release = (): PromiseLike<void> => lock[Symbol.asyncDispose]()
      // The handler may never end, and `work` with a `grace` must not wait for it.
      if (this.#closing.has(lock)) void this.#closing.get(lock)?.then(release)
      else await release()
    }
  }

  async #attempt(claim: Claim<T, V>): Promise<void> {
    if (await claim.postponeIfBlocked()) return
    const treatment = treatmentOf(claim.stored, this.#settings.attempts)
    if (treatment === 'shared') await this.#runShared(claim)
    else if (treatment === 'suspect')
      await runSuspect(this.#store.client.context.workers, this.#stopped.promise, () =>
        this.#runShared(claim)
      )
    else if (treatment === 'isolated') await this.#runIsolated(claim)
    else if (await claim.moveToDeadLetters(INTERRUPTED)) {
      const { id, attempt } = claim.job
      this.#errors.report('dead', new Error(INTERRUPTED), { id, attempt: attempt - 1 })
    }
  }

  async #runShared(claim: Claim<T, V>): Promise<void> {
    let hasBegun = false
    if (!this.#slots.tryAcquire()) {
      if (this.#slots.isExclusive) return
      // A crash would use up this attempt for nothing, so only a first one is counted ahead.
      if (claim.job.attempt === 1 && this.#settings.attempts > 1) hasBegun = await claim.begin()
      if (!(await this.#slots.acquire())) return hasBegun ? claim.undo() : undefined
    }
    let outcome: HandlerOutcome
    try {
      if (!(hasBegun || (await claim.begin()))) return
      outcome = await this.#call(claim)
    } finally {
      this.#slots.release()
      this.#makeRoom(claim.stored.id)
    }
    await this.#settle(claim, outcome)
  }

  /**
   * The job stays alone until its outcome is stored, or the next job's crash would count for it.
   */
  #runIsolated(claim: Claim<T, V>): Promise<void> {
    const error = new Error(`the job ${claim.job.id} will run alone, because ${INTERRUPTED}`)
    this.#errors.report('isolated', error, claim.job)
    return runIsolated(this.#store.client.context.workers, this.#stopped.promise, () =>
      this.#slots.runExclusive(async () => {
        if (await claim.begin()) await this.#settle(claim, await this.#call(claim))
      })
    )
  }

  async #call(claim: Claim<T, V>): Promise<HandlerOutcome> {
    claim.lock.signal.throwIfAborted()
    if (this.#stopper.signal.aborted) return { type: 'stopped', error: errorOf(STOPPED) }
    const { runtime } = this.#store.kv
    const { timeoutMs } = this.#settings
    const call = new HandlerCall(claim, (error) => this.#errors.report('late', error, claim.job))
    const timeOut = (): void => {
      const message = `the handler did not end within its timeout of ${timeoutMs} ms`
      call.interrupt({ type: 'failed', error: errorOf(failure('timeout', message)) })
    }
    const cancelTimeout = timeoutMs === undefined ? undefined : runtime.after(timeoutMs, timeOut)
    const startedAt = runtime.monotonic()
    this.#calls.add(call)
    const outcome = await call.run(this.#handler)
    this.#calls.delete(call)
    cancelTimeout?.()
    this.#slots.recordHandler(runtime.monotonic() - startedAt)
    return outcome
  }

  async #settle(claim: Claim<T, V>, outcome: HandlerOutcome): Promise<void> {
    if (outcome.type === 'returned') await claim.remove()
    if (outcome.type === 'stopped') await claim.undo()
    if (outcome.type === 'failed') await this.#onFailure(claim, outcome.error)
  }

  async #onFailure(claim: Claim<T, V>, error: unknown): Promise<void> {
    const { signal, attempts, backoffMs } = this.#settings
    const { attempt } = claim.job
    const mayRetry = !(error instanceof PermanentError)
    // A handler may pass on the worker's own signal.
    const isStop = this.#stopper.signal.aborted && followsAbort(error, signal)
    if (mayRetry && isStop && !isTemporary(error)) return await claim.undo()
    let kind: 'attempt' | 'claim' | 'dead' = 'attempt'
    try {
      if (hasCode(error, 'unavailable') && (await claim.postponeIfUnavailable())) kind = 'claim'
      else if (mayRetry && attempt < attempts)
        await claim.postpone(error, delayAfter(attempt, backoffMs))
      else if (await claim.moveToDeadLetters(error)) kind = 'dead'
    } finally {
      this.#errors.report(kind, error, claim.job)
    }
  }
}

function delayAfter(attempt: number, backoffMs: number): number {
  const doublings = Math.min(attempt - 1, Math.log2(BACKOFF_MS_MAX))
  return Math.min(BACKOFF_MS_MAX, Math.ceil(backoffMs * 2 ** doublings))
}

import { isError } from '../../base/platform/errors.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { JOBS_MAX } from '../../base/protocol/queue.ts'
import type { LockOptions } from '../../client/api.ts'
import { checkInteger, checkNames } from '../../client/arguments.ts'
import { describeValue } from '../../client/codecs.ts'
import { checkLockOptions } from '../../client/locks.ts'
import { followsAbort, hasCode, isTemporary } from '../../client/promises.ts'
import type { WorkOptions } from './api.ts'
import { Claim } from './claim.ts'
import { callHandler, type Handler, type HandlerOutcome } from './handler-call.ts'
import { Slots } from './slots.ts'
import { jobKey, type Store } from './store.ts'

const CONCURRENCY_MAX = 1_000
const ATTEMPTS_DEFAULT = 5
const BACKOFF_MS_DEFAULT = 1_000
const BACKOFF_MS_MAX = 3_600_000
const POLL_RETRY_MS = 200
/** Limits the jobs that are only being removed or unlocked, as a multiple of the concurrency. */
const UNFINISHED_PER_SLOT_MAX = 8
const INTERRUPTED = 'the last attempt did not end: its worker crashed or lost the lock of the job'

/** One call of `work`. */
export class Worker<T, V> {
  readonly #store: Store<T, V>
  readonly #handler: Handler<T, V>
  readonly #concurrency: number
  readonly #attempts: number
  readonly #backoffMs: number
  readonly #lockOptions: LockOptions
  readonly #signal: AbortSignal | undefined
  readonly #slots: Slots
  readonly #stopper = new AbortController()
  readonly #unfinished = new Set<Promise<void>>()
  /** The offers whose handlers have not ended yet. */
  readonly #taken = new Set<Uint8Array>()
  #failure: { readonly error: unknown } | undefined
  #knowsLeader = false
  #wake = (): void => {}

  constructor(store: Store<T, V>, options: WorkOptions, handler: Handler<T, V>) {
    checkNames(options, ['concurrency', 'attempts', 'backoff', 'ttl', 'owner', 'signal'])
    if (typeof handler !== 'function') throw invalid('the last argument of work must be a function')
    store.client.checkOpen()
    const { concurrency, attempts, backoff, ...lockOptions } = options
    const { signal, request } = checkLockOptions(lockOptions)
    this.#store = store
    this.#handler = handler
    this.#concurrency = checkInteger(concurrency, 'concurrency', 1, CONCURRENCY_MAX) ?? 1
    this.#attempts = checkInteger(attempts, 'attempts', 1) ?? ATTEMPTS_DEFAULT
    this.#backoffMs = checkInteger(backoff, 'backoff', 0, BACKOFF_MS_MAX) ?? BACKOFF_MS_DEFAULT
    this.#lockOptions = { ttl: request.ttlMs, owner: request.owner, wait: 0 }
    this.#signal = signal
    this.#slots = new Slots(this.#concurrency, store.kv.runtime)
  }

  async run(): Promise<void> {
    if (this.#signal?.aborted) return
    this.#signal?.addEventListener('abort', this.#stop, { once: true })
    const { watches } = this.#store.client
    const endedByClose = { return: this.#stop }
    watches.add(endedByClose)
    while (!this.#stopper.signal.aborted) await this.#poll().catch(this.#onError)
    await Promise.all(this.#unfinished)
    watches.delete(endedByClose)
    this.#signal?.removeEventListener('abort', this.#stop)
    if (this.#failure !== undefined) throw this.#failure.error
  }

  readonly #stop = (): void => {
    this.#stopper.abort()
    this.#slots.close()
    this.#wake()
  }

  /**
   * Ends the worker, unless the error only means that it has lost a job. The leader then offers
   * that job again.
   */
  readonly #onError = (error: unknown): void => {
    const isExpected = hasCode(error, 'locked', 'contention')
    if (!isExpected && !followsAbort(error, this.#stopper.signal)) this.#fail(error)
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    this.#stop()
  }

  async #poll(): Promise<void> {
    const { signal } = this.#stopper
    const room = UNFINISHED_PER_SLOT_MAX * this.#concurrency - this.#unfinished.size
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
      for (const id of ids) this.#start(id)
    } catch (error) {
      if (!isTemporary(error)) throw error
      this.#knowsLeader = false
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
    const lock = await this.#store.raw.lock(jobKey('pending', id), this.#lockOptions)
    try {
      const claim = await Claim.read(this.#store, id, lock)
      if (claim === undefined) return
      if (claim.attempt <= this.#attempts) await this.#attempt(claim)
      else await claim.moveToDeadLetters(INTERRUPTED)
    } finally {
      this.#makeRoom(id)
      await lock[Symbol.asyncDispose]()
    }
  }

  async #attempt(claim: Claim<T, V>): Promise<void> {
    let hasBegun = false
    if (!this.#slots.tryAcquire()) {
      // A crash would use up this attempt for nothing, so only a first one is counted ahead.
      if (claim.attempt === 1 && this.#attempts > 1) hasBegun = await claim.begin()
      if (!(await this.#slots.acquire())) return hasBegun ? claim.undo() : undefined
    }
    let outcome: HandlerOutcome
    try {
      if (!(hasBegun || (await claim.begin())) || claim.lock.signal.aborted) return
      outcome = await this.#call(claim)
    } finally {
      this.#slots.release()
      this.#makeRoom(claim.id)
    }
    if (outcome.type === 'returned') await claim.remove()
    if (outcome.type === 'failed') await this.#onFailure(claim, outcome.error)
  }

  async #call(claim: Claim<T, V>): Promise<HandlerOutcome> {
    const { runtime } = this.#store.kv
    const startedAt = runtime.monotonic()
    try {
      return await callHandler(this.#handler, this.#store, claim)
    } catch (error) {
      this.#fail(error)
      return { type: 'completed' }
    } finally {
      this.#slots.recordHandler(runtime.monotonic() - startedAt)
    }
  }

  async #onFailure(claim: Claim<T, V>, error: unknown): Promise<void> {
    if (hasCode(error, 'unavailable') && (await claim.postponeIfUnavailable())) return
    const { attempt } = claim
    const text = isError(error) || typeof error === 'string' ? String(error) : describeValue(error)
    if (attempt >= this.#attempts) return claim.moveToDeadLetters(text)
    const doublings = Math.min(attempt - 1, Math.log2(BACKOFF_MS_MAX))
    return claim.postpone(
      text,
      Math.min(BACKOFF_MS_MAX, Math.ceil(this.#backoffMs * 2 ** doublings))
    )
  }
}

import { errorMessage } from '../../base/platform/errors.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import { errorOf, invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh, Lock, LockOptions } from '../api/api.ts'
import type { Key } from '../api/key-api.ts'
import { checkNames, checkValue } from '../calls/arguments.ts'
import { type ClientInternals, internalsOf } from '../calls/internals.ts'
import {
  followsAbort,
  hasCode,
  isTemporary,
  onAbort,
  runCall,
  toPromise
} from '../calls/promises.ts'
import { tracePromise } from '../calls/tracing.ts'
import { bytes } from '../codecs/codecs.ts'
import { outsideTransactions } from '../operations/callback-context.ts'
import { releaseGrant, renewedGrant } from '../operations/locks/lock-acquire.ts'
import type { HeldLock } from '../operations/locks/lock-manager.ts'
import type { Grant, LockOutcome, LockSpec } from '../operations/locks/lock-renewal.ts'
import { keepLeased } from './keep-leased.ts'
import { checkLockOptions, LockHandle } from './locks.ts'

/** Options of `hold`. The holders of a semaphore have no value, because they share one key. */
export type HoldOptions<V = unknown> = Pick<LockOptions, 'ttl' | 'owner'> & {
  /** Ends `hold`, which aborts the callback's `lock.signal`, releases the lock and resolves. */
  signal?: AbortSignal | undefined
} & (HeldValue<V> | (Pick<LockOptions, 'limit'> & { value?: never }))

/** The options of `hold` for an exclusive lock. */
interface HeldValue<V> {
  /** Stored under the lock's key while the lock is held, and again if it is deleted or replaced. */
  value?: V | undefined
  /** Not allowed together with `value`. */
  limit?: never
}

interface Candidacy {
  readonly key: Key
  readonly spec: LockSpec
  readonly value: Uint8Array | undefined
  /** Aborts with the caller's signal, and when the client closes. */
  readonly signal: AbortSignal
  readonly run: (lock: Lock) => unknown
}

/** The delay between attempts is at most this share of the TTL, as for renewals. */
const RETRY_SHARE = 1 / 20
const RETRY_MS_MAX = 1_000
/** A callback fails once or twice in an outage, which needs no warning. */
const SILENT_FAILURES = 2
const WARNING_INTERVAL_MS = 60_000
const BUG_NAMES = /^(Assertion|Range|Reference|Syntax|Type)Error$/

/**
 * Waits for the lock `key`, leases `value` to it under the same key, and calls `run`. If the lock
 * is lost or the cluster is unavailable, waits until `run` has ended, and starts again. Resolves
 * when `run` returns while it holds the lock. If `signal` aborts or the client closes, aborts
 * `lock.signal`, keeps the lock until `run` has ended, and resolves.
 *
 * After a loss, any error of `run` counts as its effect, except the error of a bug, such as a
 * `TypeError` whose `cause` is not the abort. If the key is deleted, or overwritten without the
 * lease, the next renewal restores it. Rejects if it cannot write the key. If `run` keeps failing
 * or losing the lock, emits a process warning with the code `KEYMESH_HOLD`, at most once a minute.
 * @example
 * await hold(kv, 'scheduler', { value: address, signal }, (lock) => runTasks(lock))
 */
export async function hold<V>(
  kv: KeyMesh<V>,
  key: Key,
  options: HoldOptions<V> = {},
  run: (lock: Lock) => unknown = untilAborted
): Promise<void> {
  const client = internalsOf(kv, 'hold')
  client.checkOpen()
  checkNames(options, ['value', 'signal', 'ttl', 'owner', 'limit'])
  if (typeof run !== 'function') throw invalid('the last argument of hold must be a function')
  const { value, ...lockOptions } = options
  const { signal, request } = checkLockOptions({ ...lockOptions, wait: Number.POSITIVE_INFINITY })
  if (value !== undefined && request.shared)
    throw invalid('value and limit cannot be combined, because all holders would write one key')
  const { locks } = client.context
  if (locks.closeReason !== undefined) throw errorOf(locks.closeReason)
  const stopper = new AbortController()
  const holder = new Holder(kv.namespace('', { codec: bytes }), client, {
    spec: { ...request, key: client.namespace.fullKey(key) },
    key: typeof key === 'string' ? key : new Uint8Array(key),
    value: value === undefined ? undefined : checkValue(client.namespace.codec, value),
    signal: stopper.signal,
    run
  })
  const stop = (reason: unknown): void => stopper.abort(reason)
  const stopListening = onAbort(signal, stop)
  locks.onClose.add(stop)
  try {
    const serve = () => locks.cleanups.track(() => holder.run())
    await tracePromise('hold', [key, options], () => outsideTransactions(serve))
  } finally {
    locks.onClose.delete(stop)
    stopListening()
  }
}

class Holder {
  readonly #kv: KeyMesh<Uint8Array>
  readonly #client: ClientInternals<unknown>
  readonly #candidacy: Candidacy
  /**
   * The latest grant, until it is known to have ended. Time without a leader does not count on the
   * server, so a grant that the client has given up may still be held, and its key still be there.
   */
  #grant: Grant | undefined
  #writtenToken = 0
  /** Why the callback's latest run has ended without ending `hold`, until that is counted. */
  #failure: { readonly reason: unknown } | undefined
  #failures = 0
  #warnedAt = Number.NEGATIVE_INFINITY

  constructor(kv: KeyMesh<Uint8Array>, client: ClientInternals<unknown>, candidacy: Candidacy) {
    this.#kv = kv
    this.#client = client
    this.#candidacy = candidacy
  }

  async run(): Promise<void> {
    const { signal, spec } = this.#candidacy
    const { context, timeoutMs } = this.#client
    const { runtime } = this.#kv
    const delayMs = Math.min(RETRY_MS_MAX, spec.ttlMs * RETRY_SHARE)
    try {
      while (!(await this.#attempt())) {
        await runtime.sleep(delayMs * runtime.random(), { signal })
        this.#reportFailure()
      }
    } catch (error) {
      if (!signal.aborted || !followsAbort(error, signal)) throw error
    } finally {
      // If the release fails, the lock expires.
      const grant = this.#grant
      if (grant) await new Promise((done) => releaseGrant(context, grant, { timeoutMs }, done))
    }
  }

  /** Returns false if it has to start again. */
  async #attempt(): Promise<boolean> {
    try {
      if (!(await this.#renew())) this.#grant = await this.#acquire()
      return await this.#serve(this.#grant as Grant)
    } catch (error) {
      // A grant that arrives too late to be used fails with `lock_lost`.
      if (isTemporary(error) || (this.#grant === undefined && hasCode(error, 'lock_lost')))
        return false
      throw error
    }
  }

  async #serve(grant: Grant): Promise<boolean> {
    const { context, timeoutMs } = this.#client
    const held = context.locks.hold(grant, { timeoutMs, isResumable: true })
    try {
      await context.locks.callbacks.track(() => this.#call(held))
      if (!held.isLost) return true
    } catch (error) {
      if (held.isLost && followsAbort(error, held.signal)) return false
      const isUnwritten = this.#candidacy.value !== undefined && this.#writtenToken !== grant.token
      if (isUnwritten && hasCode(error, 'contention')) return false
      // While this grant is held, the failed fence was that of another lock.
      if (!hasCode(error, 'fenced') || (await this.#renew())) throw error
    } finally {
      if (context.locks.closeReason !== undefined) await context.locks.drained
      held.abandon()
    }
    return false
  }

  async #call(held: HeldLock): Promise<void> {
    const { key, value, signal } = this.#candidacy
    const lock = new LockHandle(key, held)
    const unwritable = new AbortController()
    signal.throwIfAborted()
    const stopListening = onAbort(signal, (reason) => held.interrupt(reason))
    try {
      if (value !== undefined) {
        if (this.#writtenToken !== lock.token)
          await this.#kv.put(key, value, { lease: lock, signal: lock.signal })
        this.#writtenToken = lock.token
        keepLeased(this.#kv, lock, value, (error) => {
          unwritable.abort(error)
          held.interrupt(error)
        })
      }
      lock.signal.throwIfAborted()
      await this.#runCallback(lock)
    } catch (error) {
      if (!isInterruption(error, held)) throw error
      if (!unwritable.signal.aborted) throw lock.signal.reason
    } finally {
      stopListening()
    }
    unwritable.signal.throwIfAborted()
  }

  async #runCallback(lock: Lock): Promise<void> {
    const { run } = this.#candidacy
    try {
      await run(lock)
      if (run !== untilAborted) this.#failure = { reason: lock.signal.reason }
    } catch (error) {
      this.#failure = { reason: error }
      throw error
    }
  }

  #reportFailure(): void {
    const failure = this.#failure
    this.#failure = undefined
    if (failure === undefined || ++this.#failures <= SILENT_FAILURES) return
    const { clock, warn } = this.#client.context
    if (clock.monotonic() < this.#warnedAt + WARNING_INTERVAL_MS) return
    this.#warnedAt = clock.monotonic()
    const name = JSON.stringify(losslessText(this.#candidacy.spec.key))
    const message =
      `the callback of hold() for the lock ${name} has failed ${this.#failures} times, and will ` +
      `run again; the last cause: ${errorMessage(failure.reason)}`
    warn?.(message, 'KEYMESH_HOLD')
  }

  async #acquire(): Promise<Grant> {
    const { context, timeoutMs } = this.#client
    const { spec, signal } = this.#candidacy
    const { grant } = await toPromise(signal, (done: (outcome: LockOutcome) => void) =>
      context.locks.acquire(spec, { timeoutMs }, done)
    )
    return grant
  }

  /** Returns whether the latest grant is still held. A new request would queue behind it. */
  async #renew(): Promise<boolean> {
    const grant = this.#grant
    if (grant === undefined) return false
    const { context, timeoutMs } = this.#client
    const { signal } = this.#candidacy
    const { key, isInternal, token, ttlMs } = grant
    const operation = { type: 'renew', entries: [{ key, isInternal, number: token }] } as const
    const options = { timeoutMs: Math.min(timeoutMs, ttlMs / 2) }
    const since = context.clock.monotonic()
    const { result } = await runCall(context, { kind: 'mutate-lock', operation }, options, signal)
    this.#grant = renewedGrant(grant, result, since)
    return this.#grant !== undefined
  }
}

/**
 * Whether the callback has failed because `lock.signal` aborted. A library may report that with any
 * error. In doubt, a candidate that has lost its lock goes on, and one that was stopped rejects.
 */
function isInterruption(error: unknown, { signal, isLost }: HeldLock): boolean {
  if (!signal.aborted) return false
  return followsAbort(error, signal) || (isLost && !BUG_NAMES.test(Object(error).name))
}

const untilAborted = ({ signal }: Lock) => new Promise((resolve) => onAbort(signal, resolve))

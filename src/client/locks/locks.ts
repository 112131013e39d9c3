import { rejection, withCallers } from '../calls/callers.ts'
import '../../base/platform/async-dispose.ts'
import { shareClasses } from '../../base/platform/package-copies.ts'
import { compareBytes, utf8 } from '../../base/protocol/bytes.ts'
import type { LockView } from '../../base/protocol/commands/lock.ts'
import { type LockCheck, leaseProblem } from '../../base/protocol/commit/transaction.ts'
import { errorOf, type Failure, invalid, KeyMeshError } from '../../base/protocol/errors.ts'
import {
  LOCK_OWNER_BYTES_MAX,
  LOCK_TTL_MS_MAX,
  LOCK_TTL_MS_MIN,
  LOCK_WAIT_MS_MAX,
  SEMAPHORE_LIMIT_MAX
} from '../../base/protocol/limits.ts'
import type { Fence, KeyMesh, Lock, LockOptions, LockStatus } from '../api/api.ts'
import type { Key } from '../api/key-api.ts'
import {
  checkInteger,
  checkLifetime,
  checkNames,
  checkSignal,
  checkTimeout,
  keyPart,
  refuseUndefined
} from '../calls/arguments.ts'
import { onAbort } from '../calls/promises.ts'
import type { HeldLock } from '../operations/locks/lock-manager.ts'
import { LOCK_LOST } from '../operations/locks/lock-renewal.ts'
import { distinct } from '../operations/transactions/transaction-steps.ts'

export const LOCK_TTL_MS_DEFAULT = 10_000
export const LOCK_WAIT_MS_DEFAULT = 5_000

const CALL_OPTIONS = ['signal', 'timeout', 'within']
const LOCK_OPTIONS = ['ttl', 'wait', 'shared', 'limit', 'owner'] as const

/** The locks acquired by `lockAll`. Supports `await using`. */
export interface Locks extends AsyncDisposable {
  /** One lock per distinct key, in byte order of the keys. */
  readonly all: readonly Lock[]
  /** Aborted when any of the locks is lost. */
  readonly signal: AbortSignal
  /** Releases all the locks. Rejects with `lock_lost` if one was already lost. */
  release(): Promise<void>
}

/**
 * A handle of a held lock. Each re-entry with the `within` option adds a handle, and the lock is
 * held until all handles are released. Other versions of the package use `fullKey` and `share`.
 */
export class LockHandle implements Lock {
  readonly key: Key
  readonly token: number
  readonly #lease: HeldLock
  #isDetached = false
  #released: Promise<void> | undefined

  /** `key` is relative to the caller's namespace, and must not be modified afterwards. */
  constructor(key: Key, lease: HeldLock) {
    this.key = key
    this.token = lease.grant.token
    this.#lease = lease
    lease.handles++
  }

  /** The key including the namespace prefix. */
  get fullKey(): Uint8Array {
    return this.#lease.grant.key
  }

  get signal(): AbortSignal {
    return this.#lease.signal
  }

  onceKeyUnleased(listener: () => void): void {
    this.#lease.onceKeyUnleased(listener)
  }

  /** Returns another handle of the same lock. Throws lock_lost if it is no longer held. */
  share(): LockHandle {
    if (!this.#isDetached && this.#lease.isHeld) return new LockHandle(this.key, this.#lease)
    throw errorOf(LOCK_LOST)
  }

  release(): Promise<void> {
    if (this.#released !== undefined) return this.#released
    let canRetry = false
    const released = new Promise<void>((resolve) => {
      const done = (failed: Failure | undefined): void => {
        // Do not cache a failed release, so that the caller can retry it.
        canRetry = failed !== undefined && failed.code !== 'lock_lost'
        if (canRetry) this.#released = undefined
        if (failed === undefined) resolve()
        else resolve(rejection(() => errorOf(failed)))
      }
      const isLast = this.#isDetached || --this.#lease.handles === 0
      this.#isDetached = true
      if (isLast) this.#lease.release(done)
      else done(this.#lease.isHeld ? undefined : LOCK_LOST)
    })
    if (!canRetry) this.#released = released
    return released
  }

  /** Ignores failures: `signal` reports a lost lock, and an unreleased lock expires. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().then(undefined, (error: unknown) => {
      if (!(error instanceof KeyMeshError)) throw error
    })
  }
}

shareClasses({ LockHandle })

export function checkLockOptions(options: LockOptions = {}) {
  checkNames(options, [...LOCK_OPTIONS, ...CALL_OPTIONS])
  refuseUndefined(options, ['limit'])
  const limit = checkInteger(options.limit, 'limit', 1, SEMAPHORE_LIMIT_MAX)
  const { ttl, wait, shared = limit !== undefined, owner = '' } = options
  if (typeof shared !== 'boolean') throw invalid('shared must be true or false')
  if (!shared && limit !== undefined) throw invalid('a lock with a limit is shared; omit shared')
  const ttlMs = checkLifetime(ttl, 'ttl', LOCK_TTL_MS_MIN, LOCK_TTL_MS_MAX) ?? LOCK_TTL_MS_DEFAULT
  const [signal, timeout] = [checkSignal(options.signal), checkTimeout(options.timeout)]
  const waitMs = checkWait(wait)
  const request = { isInternal: false, shared, limit, ttlMs, waitMs, owner: checkOwner(owner) }
  const within = 'within' in options ? checkWithin(options) : undefined
  return { signal, timeout, request, within }
}

function checkWait(wait: unknown): number {
  if (wait === Number.POSITIVE_INFINITY) return wait
  return checkInteger(wait, 'wait', 0, LOCK_WAIT_MS_MAX) ?? LOCK_WAIT_MS_DEFAULT
}

function checkOwner(owner: unknown): string {
  const isText = typeof owner === 'string' && owner.isWellFormed()
  if (isText && utf8(owner).length <= LOCK_OWNER_BYTES_MAX) return owner
  throw invalid(`owner must be valid Unicode text of at most ${LOCK_OWNER_BYTES_MAX} bytes`)
}

/**
 * Validates the `within` option. An explicit `undefined` is rejected: ignoring it could make the
 * caller wait for a lock that it already holds.
 */
function checkWithin({ within, ...options }: LockOptions): LockHandle {
  if (!(within instanceof LockHandle))
    throw invalid('the option "within" must be a lock returned by kv.lock()')
  const other = LOCK_OPTIONS.find((name) => options[name] !== undefined)
  if (other === undefined) return within
  throw invalid(`"${other}" cannot be combined with "within", because the lock is already held`)
}

/**
 * Converts a fence to a transaction check. A LockHandle has its full key; the key of a plain object
 * is relative to `namespace`.
 */
export function lockCheck(namespace: { fullKey(key: Key): Uint8Array }, fence: Fence): LockCheck {
  const key = fence instanceof LockHandle ? fence.fullKey : namespace.fullKey(fence.key)
  return { type: 'lock', key, isInternal: false, token: fence.token }
}

/** Makes `fence` also lease `key` to its grant. Throws invalid_argument. */
export function leaseCheck(fence: LockCheck, key: Uint8Array): LockCheck {
  const problem = leaseProblem(fence.key, key)
  if (problem !== undefined) throw invalid(problem)
  return { ...fence, leasedKey: key }
}

export function lockStatusOf({ token, waiters, holders, held }: LockView): LockStatus {
  if (held === undefined) return { held: false, token }
  const { owner, expiresInMs: expiresIn, shared, limit } = held
  const holder = { token: held.token, owner, expiresIn }
  return { held: true, ...holder, waiters, shared, holders, ...(limit && { limit }) }
}

/**
 * Locks several keys, one after another in byte order, so that concurrent calls cannot deadlock.
 * `wait` applies to each key. If one lock cannot be acquired, the earlier ones are released.
 */
export async function lockAll(
  kv: KeyMesh,
  keys: readonly Key[],
  options?: Omit<LockOptions, 'within'>
): Promise<Locks> {
  if (!Array.isArray(keys) || keys.length === 0) throw invalid('keys must be a non-empty array')
  const sorted = distinct(keys.map((key: Key) => new Uint8Array(keyPart(key)))).toSorted(
    compareBytes
  )
  const all: Lock[] = []
  try {
    for (const key of sorted) all.push(await kv.lock(key, options))
  } catch (error) {
    await disposeAll(all)
    throw error
  }
  // The edge runtime of Next.js lacks AbortSignal.any.
  const anyLost = new AbortController()
  for (const { signal } of all) onAbort(signal, (reason) => anyLost.abort(reason))
  return {
    all,
    signal: anyLost.signal,
    release: () => releaseAll(all),
    [Symbol.asyncDispose]: () => disposeAll(all)
  }
}

/** Tries to release every lock, even if some releases fail. */
async function releaseAll(locks: readonly Lock[]): Promise<void> {
  const results = await Promise.allSettled(locks.map((lock) => lock.release()))
  for (const result of results) if (result.status === 'rejected') throw withCallers(result.reason)
}

async function disposeAll(locks: readonly Lock[]): Promise<void> {
  await Promise.all(locks.map((lock) => lock[Symbol.asyncDispose]()))
}

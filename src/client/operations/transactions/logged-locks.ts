import type { Cancel } from '../../../base/platform/clock.ts'
import { PESSIMISTIC_LOCKS_MAX } from '../../../base/protocol/limits.ts'
import { keysOfWork, type LockCheck, type Work } from '../../../base/protocol/transaction.ts'
import type { RequestOptions } from '../../routing/types.ts'
import type { CallContext } from '../call-context.ts'
import type { HeldLock, LockManager } from '../locks/lock-manager.ts'
import type { KeyModes, LockMode } from './key-queues.ts'
import { nameOfKey } from './transaction-steps.ts'

/**
 * How long a crashed client blocks the keys that it has locked. Fixed, because lost locks cost only
 * an attempt.
 */
const TTL_MS = 2_000

interface PessimisticLock {
  readonly mode: LockMode
  readonly lock: HeldLock
}

/**
 * Locks a few keys through the log, in a cluster that is too old for TransactionLocks. Isolation
 * does not depend on these locks. They cannot deadlock, because transactions acquire them in byte
 * order and wait for nothing else meanwhile.
 * Each lock costs a log sync, and one is usually enough, since conflicting transactions tend to use
 * the same keys. So one key is locked first, and more only after another abort.
 */
export class LoggedLocks {
  readonly #context: CallContext
  readonly #locks: LockManager
  readonly #modes: KeyModes
  readonly #held = new Map<string, PessimisticLock>()
  #isWaiting = false
  #isDone = false
  #cancel: Cancel = () => {}

  constructor(context: CallContext, modes: KeyModes) {
    this.#context = context
    this.#locks = context.locks
    this.#modes = lockableKeys(modes)
  }

  get isWaiting(): boolean {
    return this.#isWaiting
  }

  /**
   * Whether these locks can be reused for `modes`: they were created for all of its keys, in the
   * same modes, and no acquired lock has been lost.
   */
  cover(modes: KeyModes): boolean {
    const needed = lockableKeys(modes)
    const isSame = [...needed].every(([name, mode]) => this.#modes.get(name) === mode)
    return isSame && [...this.#held.values()].every(({ lock }) => lock.isHeld)
  }

  /**
   * Doubles the number of held locks, or acquires the first lock. Stops at the first failure.
   * `done` may be called synchronously, and is not called after `release`.
   */
  acquireMore(options: RequestOptions, done: (hasMore: boolean) => void): void {
    const before = this.#held.size
    const remaining = [...this.#modes].slice(before, Math.max(1, 2 * before))
    const acquireNext = (isHeld: boolean): void => {
      const next = isHeld ? remaining.shift() : undefined
      this.#isWaiting = next !== undefined
      if (next === undefined) done(this.#held.size > before)
      else this.#acquire(next, options, acquireNext)
    }
    acquireNext(true)
  }

  /** The checks that prove to the groups that this transaction holds the locks. */
  checksFor(work: Work): readonly LockCheck[] {
    const names = new Set(keysOfWork(work).map(nameOfKey))
    return [...this.#held].flatMap(([name, { lock }]) => {
      const { key, token } = lock.grant
      return names.has(name) ? [{ type: 'lock', guard: true, key, token } as const] : []
    })
  }

  /**
   * Marks the exclusive locks in `checks` as released. Call after a commit, because the commit has
   * already released them on the server.
   */
  markReleased(checks: readonly LockCheck[]): void {
    for (const { key } of checks) {
      const held = this.#held.get(nameOfKey(key))
      if (held?.mode === 'exclusive') held.lock.markReleased()
    }
  }

  release(): void {
    if (this.#isDone) return
    this.#isDone = true
    this.#cancel()
    // If a release fails, the lock expires after its TTL.
    for (const { lock } of this.#held.values()) if (lock.isHeld) lock.release(() => {})
  }

  #acquire(
    [name, mode]: [string, LockMode],
    options: RequestOptions,
    done: (isHeld: boolean) => void
  ): void {
    const key = Uint8Array.from(name, (char) => char.charCodeAt(0))
    const settings = { guard: true, shared: mode === 'shared', ttlMs: TTL_MS, owner: '' }
    const spec = { key, ...settings, waitMs: Number.POSITIVE_INFINITY }
    this.#cancel = this.#locks.acquire(spec, options, (outcome) => {
      if (this.#isDone) return
      if (outcome.ok) {
        const { clock, contendedKeys } = this.#context
        if (outcome.waited) contendedKeys.add(name, clock.monotonic())
        this.#held.set(name, { mode, lock: this.#locks.hold(outcome.grant, options) })
      }
      done(outcome.ok)
    })
  }
}

function lockableKeys(modes: KeyModes): KeyModes {
  const names = [...modes.keys()].sort().slice(0, PESSIMISTIC_LOCKS_MAX)
  return new Map(names.map((name) => [name, modes.get(name) ?? 'exclusive']))
}

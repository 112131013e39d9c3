import type { Cancel } from '../platform/clock.ts'
import { PESSIMISTIC_LOCKS_MAX } from '../protocol/limits.ts'
import type { LockCheck, Work } from '../protocol/transaction.ts'
import type { RequestOptions } from '../routing/types.ts'
import type { KeyModes, LockMode } from './key-queues.ts'
import type { HeldLock, LockManager } from './lock-manager.ts'
import type { CallContext } from './retry-loop.ts'
import { nameOfKey } from './transaction-steps.ts'

/** For so long a client that vanishes keeps others from the keys it guards. */
const TTL_MS = 2_000

interface PessimisticLock {
  readonly mode: LockMode
  readonly lock: HeldLock
}

/**
 * The store's own locks on the keys of one transaction, see docs/locks.md: while it has them nobody
 * else changes these keys, or relies on what it changes. All who do so take them in byte order, and
 * wait for nothing else meanwhile: so nobody waits in a circle.
 *
 * Each costs a log sync, and most who meet do so at all of their keys: the first one often keeps
 * them apart. So more are taken only where that was not enough.
 */
export class PessimisticLocks {
  readonly #context: CallContext
  readonly #locks: LockManager
  readonly #modes: KeyModes
  readonly #held = new Map<string, PessimisticLock>()
  #isWaiting = false
  #isDone = false
  #cancel: Cancel = () => {}

  constructor(context: CallContext, modes: KeyModes) {
    this.#context = context
    this.#locks = context.turns.locksOf(context)
    this.#modes = lockableKeys(modes)
  }

  /** Whether it stands in line for one of them. */
  get isWaiting(): boolean {
    return this.#isWaiting
  }

  /** Whether those that were taken are still held, and as good for `uses`. */
  cover(modes: KeyModes): boolean {
    const needed = lockableKeys(modes)
    const isSame = [...needed].every(([name, mode]) => this.#modes.get(name) === mode)
    return isSame && [...this.#held.values()].every(({ lock }) => lock.isHeld)
  }

  /**
   * Takes twice as many as before. `then` hears whether there are more now: once, possibly before
   * this returns, unless they are given back before. One that cannot be had ends it: nothing rests
   * on guards.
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

  /** Those of the keys of `work`, for the groups to see. */
  checksFor({ checks, writes }: Work): readonly LockCheck[] {
    const names = new Set([...checks, ...writes].map(({ key }) => nameOfKey(key)))
    return [...this.#held].flatMap(([name, { lock }]) => {
      const { key, token } = lock.grant
      return names.has(name) ? [{ type: 'lock', guard: true, key, token } as const] : []
    })
  }

  /** `shown` were seen by groups that committed: they ended those that nobody shares. */
  markReleased(checks: readonly LockCheck[]): void {
    for (const { key } of checks) {
      const held = this.#held.get(nameOfKey(key))
      if (held?.mode === 'sole') held.lock.markReleased()
    }
  }

  release(): void {
    if (this.#isDone) return
    this.#isDone = true
    this.#cancel()
    // Whoever gets no answer has lost them after their ttl.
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
        const { clock, turns } = this.#context
        if (outcome.waited) turns.contendedKeys.add(name, clock.monotonic())
        this.#held.set(name, { mode, lock: this.#locks.hold(outcome.grant, options) })
      }
      done(outcome.ok)
    })
  }
}

/** In byte order: names have one character for each byte. */
function lockableKeys(modes: KeyModes): KeyModes {
  const names = [...modes.keys()].sort().slice(0, PESSIMISTIC_LOCKS_MAX)
  return new Map(names.map((name) => [name, modes.get(name) ?? 'sole']))
}

import type { Cancel } from '../platform/clock.ts'
import { GUARDS_SHOWN_MAX } from '../protocol/limits.ts'
import type { LockCheck, Work } from '../protocol/transaction.ts'
import type { DriverCall } from '../routing/types.ts'
import type { Use, Uses } from './key-queues.ts'
import type { Holding, LockKeeper } from './lock-manager.ts'
import type { Shell } from './retry-loop.ts'
import { nameOfKey } from './transaction-steps.ts'

/** For so long a client that vanishes keeps others from the keys it guards. */
const TTL_MS = 2_000

interface Held {
  readonly use: Use
  readonly holding: Holding
}

/**
 * The store's own locks on the keys of one transaction, see docs/locks.md: while it has them nobody
 * else changes these keys, or relies on what it changes. All who do so take them in byte order, and
 * wait for nothing else meanwhile: so nobody waits in a circle.
 *
 * Each costs a log sync, and most who meet do so at all of their keys: the first one often keeps
 * them apart. So more are taken only where that was not enough.
 */
export class Guards {
  readonly #shell: Shell
  readonly #locks: LockKeeper
  readonly #wanted: Uses
  readonly #held = new Map<string, Held>()
  #isWaiting = false
  #isOver = false
  #cancel: Cancel = () => {}

  constructor(shell: Shell, uses: Uses) {
    this.#shell = shell
    this.#locks = shell.turns.locksOf(shell)
    this.#wanted = firstOf(uses)
  }

  /** Whether it stands in line for one of them. */
  get isWaiting(): boolean {
    return this.#isWaiting
  }

  /** Whether those that were taken are still held, and as good for `uses`. */
  areGoodFor(uses: Uses): boolean {
    const wanted = firstOf(uses)
    const isSame = [...wanted].every(([name, use]) => this.#wanted.get(name) === use)
    return isSame && [...this.#held.values()].every(({ holding }) => holding.isHeld)
  }

  /**
   * Takes twice as many as before. `then` hears whether there are more now: once, possibly before
   * this returns, unless they are given back before. One that cannot be had ends it: nothing rests
   * on guards.
   */
  takeMore(options: DriverCall, then: (areMore: boolean) => void): void {
    const before = this.#held.size
    const left = [...this.#wanted].slice(before, Math.max(1, 2 * before))
    const go = (isHeld: boolean): void => {
      const next = isHeld ? left.shift() : undefined
      this.#isWaiting = next !== undefined
      if (next === undefined) then(this.#held.size > before)
      else this.#take(next, options, go)
    }
    go(true)
  }

  /** Those of the keys of `work`, for the groups to see. */
  shownFor({ checks, writes }: Work): readonly LockCheck[] {
    const names = new Set([...checks, ...writes].map(({ key }) => nameOfKey(key)))
    return [...this.#held].flatMap(([name, { holding }]) => {
      const { key, token } = holding.grant
      return names.has(name) ? [{ type: 'lock', guard: true, key, token } as const] : []
    })
  }

  /** `shown` were seen by groups that committed: they ended those that nobody shares. */
  spent(shown: readonly LockCheck[]): void {
    for (const { key } of shown) {
      const held = this.#held.get(nameOfKey(key))
      if (held?.use === 'sole') held.holding.spent()
    }
  }

  giveBack(): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#cancel()
    // Whoever gets no answer has lost them after their ttl.
    for (const { holding } of this.#held.values()) if (holding.isHeld) holding.release(() => {})
  }

  #take([name, use]: [string, Use], options: DriverCall, then: (isHeld: boolean) => void): void {
    const key = Uint8Array.from(name, (one) => one.charCodeAt(0))
    const how = { guard: true, shared: use === 'shared', ttlMs: TTL_MS, owner: '' }
    const wanted = { key, ...how, waitMs: Number.POSITIVE_INFINITY }
    this.#cancel = this.#locks.request(wanted, options, (outcome) => {
      if (this.#isOver) return
      if (outcome.ok) {
        const { clock, turns } = this.#shell
        if (outcome.waited) turns.crowds.met(name, clock.monotonic())
        this.#held.set(name, { use, holding: this.#locks.hold(outcome.grant, options) })
      }
      then(outcome.ok)
    })
  }
}

/** In byte order: names have one character for each byte. */
function firstOf(uses: Uses): Uses {
  const names = [...uses.keys()].sort().slice(0, GUARDS_SHOWN_MAX)
  return new Map(names.map((name) => [name, uses.get(name) ?? 'sole']))
}

import { expect, test } from 'vitest'
import type { Random } from '../../../../src/base/platform/random.ts'
import { KeyMeshError } from '../../../../src/base/protocol/errors.ts'
import type { KeyMesh, Lock } from '../../../../src/client/api/api.ts'
import { openKeyMesh } from '../../../../src/client/keymesh.ts'
import { scaled } from '../../../scale.ts'
import { ModelStore } from '../model-store.ts'

// A client whose lock signal is not aborted must hold the lock, and no lock or queue entry may
// leak. Several clients run against a model in virtual time, with lost replies, cancellations and
// outages. Held locks are checked every millisecond.

const SEEDS = scaled(5, 15)
const CLIENTS = 3
const ACTORS = 8
const ROUNDS = 8
const KEYS = ['a', 'b']
const TTL_MS = 400
const QUIET_MS = 200
const STEPS_MAX = 200_000

class Trial {
  readonly store: ModelStore
  readonly held = new Set<Lock>()
  readonly #random: Random
  readonly #clients: readonly KeyMesh[]
  grants = 0
  losses = 0

  constructor(seed: string) {
    this.store = new ModelStore(seed)
    this.#random = this.store.sim.random.fork('trial')
    const backend = { context: this.store.context, close: (done: () => void) => done() }
    const defaults = { timeoutMs: 300, consistency: 'strong' } as const
    this.#clients = Array.from({ length: CLIENTS }, () => openKeyMesh(backend, defaults))
  }

  /** Each actor holds a lock for up to `holdMs`. */
  async run(percentLost: number, holdMs: number): Promise<void> {
    this.store.isLost = () => this.#random.below(100) < percentLost
    const all = Promise.all(Array.from({ length: ACTORS }, () => this.#act(holdMs)))
    let isOver = false
    const over = (): void => {
      isOver = true
    }
    all.then(over, over)
    for (let steps = 0; !isOver && steps < STEPS_MAX; steps++) {
      for (let turns = 0; turns < 10; turns++) await Promise.resolve()
      if (percentLost > 0 && this.#random.below(500) === 0) this.#startOutage()
      this.store.run(1)
      this.#checkHeldLocks()
    }
    await all
  }

  #startOutage(): void {
    this.store.silent = true
    this.store.process.timers.after(this.#random.below(2 * TTL_MS), () => {
      this.store.silent = false
    })
  }

  #checkHeldLocks(): void {
    for (const lock of this.held) {
      if (lock.signal.aborted) {
        this.losses++
        this.held.delete(lock)
        continue
      }
      const key = Buffer.from(lock.key as string)
      const isHeld = this.store.locks.holds({
        type: 'lock',
        key,
        isInternal: false,
        token: lock.token
      })
      expect(isHeld, `token ${lock.token} at ${this.store.sim.now} ms`).toBe(true)
    }
  }

  async #act(holdMs: number): Promise<void> {
    for (let round = 0; round < ROUNDS; round++) {
      const kv = this.#clients[this.#random.below(CLIENTS)] as KeyMesh
      const key = KEYS[this.#random.below(KEYS.length)] as string
      const controller = new AbortController()
      const gaveUp = new Error('gave up')
      if (this.#random.below(3) === 0) {
        this.store.process.timers.after(this.#random.below(300), () => controller.abort(gaveUp))
      }
      const { signal } = controller
      const options = { ttl: TTL_MS, wait: this.#random.below(600), signal }
      try {
        const lock = await kv.lock(key, { ...options, shared: this.#random.below(4) === 0 })
        this.grants++
        this.held.add(lock)
        await this.#after(this.#random.below(holdMs))
        this.held.delete(lock)
        await lock.release()
      } catch (error) {
        if (error !== gaveUp && !(error instanceof KeyMeshError)) throw error
      }
    }
  }

  #after(ms: number): Promise<void> {
    return new Promise((resolve) => {
      this.store.process.timers.after(ms, resolve)
    })
  }
}

test('without message loss, all locks and queue entries are released promptly', async () => {
  let grants = 0
  for (let seed = 1; seed <= SEEDS; seed++) {
    const trial = new Trial(`kept ${seed}`)
    await trial.run(0, 100)
    trial.store.run(QUIET_MS)
    expect(trial.store.locks.nextEnd, `seed ${seed}`).toBe(Number.POSITIVE_INFINITY)
    expect(trial.losses, `seed ${seed}`).toBe(0)
    grants += trial.grants
  }
  expect(grants).toBeGreaterThan(SEEDS * 20)
})

test('with message loss, the holder gives a lock up before it expires', async () => {
  let grants = 0
  let losses = 0
  for (let seed = 1; seed <= SEEDS; seed++) {
    const trial = new Trial(`lost ${seed}`)
    await trial.run(15, 700)
    trial.store.isLost = () => false
    trial.store.run(2 * TTL_MS)
    trial.store.locks.expire()
    expect(trial.store.locks.nextEnd, `seed ${seed}`).toBe(Number.POSITIVE_INFINITY)
    grants += trial.grants
    losses += trial.losses
  }
  expect(grants).toBeGreaterThan(SEEDS * 10)
  expect(losses).toBeGreaterThan(0)
})

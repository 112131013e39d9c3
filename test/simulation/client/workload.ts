import { isDeepStrictEqual } from 'node:util'
import { expect } from 'vitest'
import { KeyMeshError, OutOfBoundsError } from '../../../src/base/protocol/errors.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Mirror } from '../../../src/client/api/mirror-api.ts'
import type { WatchEvent } from '../../../src/client/api/watch-api.ts'
import { mirror } from '../../../src/client/watches/mirror.ts'
import type { Program } from '../../support/simulation/program.ts'

const PREFIX = 'app/'
/** They share a partition, and are so far apart that a scan reads them in different pages. */
const [USER, PASSWORD] = ['app/{login}a', 'app/{login}z']
const FILLERS = ['b', 'c', 'd'].map((name) => `app/{login}${name}`)
const FILLER = 'x'.repeat(140 * 1024)
const ACCOUNTS = Array.from({ length: 5 }, (_, i) => `app/account${i}`)
const BALANCE = 10
const WINDOW = { key: 'app/window', ttl: 700, max: 4 }
const QUOTA = { key: 'app/quota', max: 40 }

/** A client that follows the keys throughout, and is cut off now and then. */
const READER = 'reader'
const PATIENT = { timeout: 120_000 }
const CATCH_UP_SECONDS_MAX = 30

type View = Pick<Mirror<unknown>, 'get'>

/**
 * Rate limits, transfers and changes of a configuration, which mirrors and watches follow. Every
 * read is checked as it is made: no limit is exceeded, and no value goes back in time.
 */
export class Workload {
  readonly counts = { loads: 0, reloads: 0, admitted: 0, refused: 0, transfers: 0, overdrafts: 0 }
  readonly #program: Program
  #reader!: KeyMesh
  #mirror!: Mirror<unknown>
  readonly #quotaValues: number[] = []
  /** The calls that have neither succeeded nor definitely failed. */
  #unknownQuotaCalls = 0
  /** The highest acknowledged version of the login. */
  #login = 0
  #isStopped = false

  constructor(program: Program) {
    this.#program = program
  }

  async prepare(): Promise<void> {
    const ops = [
      ...FILLERS.map((put) => ({ put, value: FILLER })),
      ...ACCOUNTS.map((put) => ({ put, value: BALANCE })),
      ...[USER, PASSWORD].map((put) => ({ put, value: 0 }))
    ]
    const { clients, connect } = this.#program
    await Promise.all(ops.map(({ put, value }) => clients[0].put(put, value, PATIENT)))
    this.#reader = await connect(READER)
    this.#mirror = await mirror(this.#reader, { prefix: PREFIX, ...PATIENT })
  }

  /** Runs until `stop`, and then compares the reader's mirror with a scan. */
  async run(): Promise<void> {
    const { runtime, inAnyClient } = this.#program
    const repeat = async (step: () => Promise<void>): Promise<void> => {
      while (!this.#isStopped) {
        await step().catch((error) => this.#ignoreFault(error))
        await runtime.sleep(runtime.random() * 150)
      }
    }
    const following = this.#follow(this.#mirror)
    const steps = [this.#limit, this.#transfer, this.#configure, this.#openMirror, this.#watch]
    const loops = [...steps, ...steps].map((step) => repeat(() => inAnyClient(step)))
    loops.push(
      repeat(() => this.#watch(this.#reader)),
      repeat(this.#cutReader)
    )
    await Promise.race([following, Promise.all(loops)])
    await Promise.race([following, this.#checkFinalState()])
  }

  stop(): void {
    this.#isStopped = true
  }

  readonly #cutReader = async (): Promise<void> => {
    const { cluster, runtime } = this.#program
    await runtime.sleep(runtime.random() * 3_000)
    const nodes = cluster.nodes.map(({ name }) => name)
    const heal = cluster.network.partition([READER], nodes)
    await runtime.sleep(runtime.random() * 2_000)
    heal()
  }

  readonly #limit = async (kv: KeyMesh): Promise<void> => {
    const { key, ttl, max } = WINDOW
    try {
      const { value, expiresIn } = await kv.increment(key, 1, { ttl, max })
      this.counts.admitted++
      expect(value).toBeLessThanOrEqual(max)
      expect(expiresIn).toBeLessThanOrEqual(ttl)
    } catch (error) {
      if (!(error instanceof OutOfBoundsError)) throw error
      this.counts.refused++
      expect(error).toMatchObject({ key, value: max, expiresIn: expect.any(Number) })
    }
    try {
      this.#unknownQuotaCalls++
      this.#quotaValues.push((await kv.increment(QUOTA.key, 1, { max: QUOTA.max })).value)
      this.#unknownQuotaCalls--
    } catch (error) {
      if (error instanceof KeyMeshError && error.outcome !== 'unknown') this.#unknownQuotaCalls--
      if (!(error instanceof OutOfBoundsError)) throw error
    }
  }

  readonly #transfer = async (kv: KeyMesh): Promise<void> => {
    const [from, to] = [this.#pick(ACCOUNTS), this.#pick(ACCOUNTS)]
    const amount = this.#pick([1, 4, 9])
    try {
      if (amount === 4) {
        await kv.batch([
          { increment: from, by: -amount, min: 0 },
          { increment: to, by: amount }
        ])
      } else {
        await kv.transaction(async (tx) => {
          await tx.get(USER)
          tx.increment(from, -amount, { min: 0 })
          tx.increment(to, amount)
        })
      }
      this.counts.transfers++
    } catch (error) {
      if (!(error instanceof OutOfBoundsError)) throw error
      this.counts.overdrafts++
      expect(error.key).toBe(from)
      expect(error.value).toBeLessThan(amount)
    }
  }

  readonly #configure = async (kv: KeyMesh): Promise<void> => {
    const flag = `app/flag${this.#pick([1, 2, 3, 4])}`
    const write = this.#pick([
      { delete: flag },
      { put: flag, value: 1, ttl: this.#pick([30, 900]) }
    ])
    const [{ value }] = await kv.batch([{ increment: USER }, { increment: PASSWORD }, write])
    this.#login = Math.max(this.#login, value)
  }

  readonly #openMirror = async (kv: KeyMesh): Promise<void> => {
    const acknowledged = this.#login
    const copy = await mirror(kv, { prefix: PREFIX, timeout: 5_000 })
    expect(copy.get(USER)).toBeGreaterThanOrEqual(acknowledged)
    this.counts.loads++
    this.#program.runtime.after(1_000, () => copy.close())
    await this.#follow(copy)
  }

  /** Reads slowly, so that the keys change during the load. */
  readonly #watch = async (kv: KeyMesh): Promise<void> => {
    const { runtime } = this.#program
    const checker = new EventChecker()
    const end = runtime.monotonic() + (kv === this.#reader ? 60_000 : 3_000)
    for await (const event of kv.watch({ prefix: PREFIX, initial: true })) {
      checker.check(event)
      if (event.type === 'reset' && checker.resets > 1) this.counts.reloads++
      if (this.#isStopped || runtime.monotonic() > end) return
      if (runtime.random() < 0.1) await runtime.sleep(this.#pick([20, 20, 100, 1_000]))
    }
  }

  async #follow(copy: Mirror<unknown>): Promise<void> {
    const revisions = new Map([...copy.keys()].map((key) => [key, copy.getEntry(key)?.revision]))
    checkView(copy)
    for await (const changes of copy.changes()) {
      checkView(copy)
      for (const [key, entry] of changes) {
        if (entry === undefined) continue
        expect(entry.revision, key).toBeGreaterThan(revisions.get(key) ?? 0)
        revisions.set(key, entry.revision)
      }
    }
  }

  async #checkFinalState(): Promise<void> {
    const { runtime } = this.#program
    const kv = this.#reader
    const stored = new Map<string, unknown>()
    for (let attempt = 1; ; attempt++) {
      await runtime.sleep(1_000)
      stored.clear()
      for await (const { key, value } of kv.scan({ prefix: PREFIX, ...PATIENT }))
        stored.set(key, value)
      if (isDeepStrictEqual(new Map(this.#mirror), stored)) break
      expect(attempt, 'seconds until the mirror equals a scan').toBeLessThan(CATCH_UP_SECONDS_MAX)
    }
    const balances = await kv.getMany<number>(ACCOUNTS, PATIENT)
    const total = balances.reduce((sum: number, balance) => sum + (balance ?? 0), 0)
    expect(total).toBe(BALANCE * ACCOUNTS.length)
    const { length } = this.#quotaValues
    expect(new Set(this.#quotaValues).size).toBe(length)
    const used = Number(stored.get(QUOTA.key) ?? 0)
    expect(used).toBeGreaterThanOrEqual(length)
    expect(used).toBeLessThanOrEqual(Math.min(QUOTA.max, length + this.#unknownQuotaCalls))
  }

  #ignoreFault(error: unknown): void {
    if (!(error instanceof KeyMeshError)) throw error
    if (!error.retryable && error.outcome !== 'unknown') throw error
  }

  #pick<T>(items: readonly T[]): T {
    return items[Math.floor(this.#program.runtime.random() * items.length)] as T
  }
}

class EventChecker {
  resets = 0
  readonly #revisions = new Map<string, number>()
  readonly #values = new Map<string, unknown>()
  #isSynced = false

  check(event: WatchEvent<unknown>): void {
    if (event.type === 'reset') {
      this.resets++
      this.#values.clear()
      this.#isSynced = false
    } else if (event.type === 'synced') {
      this.#isSynced = true
      checkView(this.#values as View)
    } else if (event.type !== 'progress') this.#checkChange(event)
  }

  #checkChange(event: WatchEvent<unknown> & { type: 'put' | 'delete' }): void {
    const { key, revision, cursor } = event
    expect(cursor !== '').toBe(this.#isSynced)
    const lowest = (this.#revisions.get(key) ?? 0) + (this.#isSynced ? 1 : 0)
    expect(revision, key).toBeGreaterThanOrEqual(lowest)
    this.#revisions.set(key, revision)
    // A window counts up from 1, and only its expiry ends it.
    if (key === WINDOW.key && this.#isSynced) {
      const next = { type: 'put', value: Number(this.#values.get(key) ?? 0) + 1 }
      expect(event).toMatchObject(event.type === 'put' ? next : { expired: true })
    }
    if (event.type === 'put') this.#values.set(key, event.value)
    else this.#values.delete(key)
  }
}

function checkView(view: View): void {
  expect(view.get(USER)).toBeTypeOf('number')
  expect(view.get(PASSWORD)).toBe(view.get(USER))
  for (const key of ACCOUNTS) expect(view.get(key)).toBeGreaterThanOrEqual(0)
  for (const { key, max } of [WINDOW, QUOTA]) expect(view.get(key) ?? 0).toBeLessThanOrEqual(max)
}

import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../../src/base/platform/random.ts'
import type { SessionOperation } from '../../support/checkers/register/follower-reads.ts'
import type { Call } from '../../support/checkers/register/register.ts'
import { type Caller, type KeyRequest, sendOnce, sendUntilOk } from '../callers.ts'
import { Counters } from './counters.ts'
import { Elements } from './elements.ts'
import { TransactionWorkload } from './transactions.ts'

/** Number of active keys. */
const KEYS = 6
/** A key is retired after this many unknown outcomes, because each doubles the checker's search. */
const UNKNOWN_MAX = 8
/** A key is also retired after this many calls, to bound the length of its history. */
const CALLS_MAX = 3_000
const PAUSE_MS_MAX = 20
/** Back-off after a connection error. */
const REFUSED_PAUSE_MS = 50

export interface History {
  readonly registers: readonly SessionOperation[]
  /** Includes retired keys. */
  readonly keys: readonly string[]
  readonly counters: Counters
  readonly elements: Elements
  readonly transactions: TransactionWorkload
}

/** Runs random single-key operations and transactions from many callers and records the history. */
export class Workload {
  readonly #name: string
  readonly #random: Random
  readonly #history: SessionOperation[] = []
  readonly #counters: Counters
  readonly #elements: Elements
  readonly #transactions: TransactionWorkload
  /** The active keys, with their numbers of calls and unknown outcomes. */
  readonly #active: { name: string; calls: number; unknown: number }[] = []
  readonly #keys: string[] = []
  readonly #loops: Promise<void>[] = []
  readonly #waiting: { readonly count: number; readonly resolve: () => void }[] = []
  #values = 0
  #answered = 0
  #isDone = false

  constructor(name: string, random: Random) {
    this.#name = name
    this.#random = random
    this.#counters = new Counters(`${name}/count`, random)
    this.#elements = new Elements(`${name}/set`, random)
    this.#transactions = new TransactionWorkload(`${name}/ledger`, random)
    for (let i = 0; i < KEYS; i++) this.#replaceKey(i)
  }

  /** Number of successful calls. */
  get answered(): number {
    return this.#answered
  }

  get history(): History {
    const [registers, keys] = [this.#history, this.#keys]
    const [counters, elements, transactions] = [this.#counters, this.#elements, this.#transactions]
    return { registers, keys, counters, elements, transactions }
  }

  start(callers: readonly Caller[]): void {
    for (const caller of callers) this.#loops.push(this.#loop(caller))
  }

  /** Waits until `count` further calls have succeeded. Returns false on timeout. */
  async waitForCalls(count: number, withinMs: number): Promise<boolean> {
    const target = this.#answered + count
    const reached = new Promise<boolean>((resolve) => {
      this.#waiting.push({ count: target, resolve: () => resolve(true) })
    })
    const control = new AbortController()
    const timeout = wait(withinMs, false, { signal: control.signal }).catch(() => false)
    const isReached = await Promise.race([reached, timeout])
    control.abort()
    return isReached
  }

  /** Resolves when the calls in flight have completed. */
  async stop(): Promise<void> {
    this.#isDone = true
    await Promise.all(this.#loops)
  }

  /** Reads the final state and resolves unknown outcomes. Requires `stop` and a healthy cluster. */
  async finish(caller: Caller): Promise<string[]> {
    const unread: string[] = []
    for (const key of this.#keys) {
      const request = { key, call: { type: 'get' }, consistency: 'strong' } as const
      const code = await this.#send(caller, request, sendUntilOk)
      if (code !== '') unread.push(`${key} cannot be read on a healthy cluster: ${code}`)
    }
    unread.push(...(await this.#counters.finish(caller)))
    unread.push(...(await this.#elements.finish(caller)))
    unread.push(...(await this.#transactions.finish(caller)))
    return unread
  }

  async #loop(caller: Caller): Promise<void> {
    while (!this.#isDone) {
      const code = await this.#step(caller)
      if (code === '') this.#countSuccess()
      const pause = this.#random.below(PAUSE_MS_MAX)
      await wait(code === 'connection' ? REFUSED_PAUSE_MS : pause)
    }
  }

  #step(caller: Caller): Promise<string> {
    const choice = this.#random.below(16)
    if (choice < 1) return this.#counters.step(caller)
    if (choice < 3) return this.#elements.step(caller)
    if (choice < 9) return this.#transactions.step(caller)
    const at = this.#random.below(KEYS)
    const active = this.#active[at]
    if (active === undefined || active.unknown >= UNKNOWN_MAX || active.calls >= CALLS_MAX) {
      this.#replaceKey(at)
    }
    const key = this.#active[at]?.name ?? ''
    const call = this.#draw()
    const consistency = call.type === 'get' ? this.#drawConsistency() : 'strong'
    return this.#send(caller, { key, call, consistency })
  }

  async #send(caller: Caller, request: KeyRequest, send = sendOnce): Promise<string> {
    const { key, call, consistency } = request
    const active = this.#active.find(({ name }) => name === key)
    if (active !== undefined) active.calls++
    const called = performance.now()
    const { outcome, stalenessMs, code } = await send(caller, request)
    const isUnknown = outcome.type === 'unknown'
    if (isUnknown && call.type !== 'get' && active !== undefined) active.unknown++
    const returned = isUnknown ? undefined : performance.now()
    const { name: client, session } = caller
    const seen = { client, session, key, called, returned, call, outcome }
    const followerRead = consistency === 'strong' ? {} : { guarantee: { consistency, stalenessMs } }
    this.#history.push({ ...seen, ...followerRead })
    return code
  }

  #draw(): Call {
    const below = (bound: number): number => this.#random.below(bound)
    const condition = below(4) === 0 ? { ifRevision: this.#knownRevision() } : {}
    const choice = below(12)
    if (choice < 5) return { type: 'get' }
    if (choice < 8) return { type: 'put', value: `v${++this.#values}`, ...condition }
    if (choice < 9) return { type: 'put', value: String(below(100)), ...condition }
    if (choice < 10) return { type: 'increment', by: 1 + below(3) }
    return choice < 11 ? { type: 'delete', ...condition } : { type: 'touch', ...condition }
  }

  /** Returns the revision of a recent response for any key, or 0. */
  #knownRevision(): number {
    const recent = this.#history.at(-1 - this.#random.below(20))?.outcome
    if (recent?.type !== 'ok' || !('revision' in recent.answer)) return 0
    return recent.answer.revision
  }

  #drawConsistency(): KeyRequest['consistency'] {
    const choice = this.#random.below(10)
    if (choice < 6) return 'strong'
    return choice < 8 ? 'session' : 'eventual'
  }

  #replaceKey(at: number): void {
    const name = `${this.#name}/${this.#keys.length}`
    this.#keys.push(name)
    this.#active[at] = { name, calls: 0, unknown: 0 }
  }

  #countSuccess(): void {
    this.#answered++
    for (let i = this.#waiting.length - 1; i >= 0; i--) {
      if ((this.#waiting[i]?.count ?? 0) > this.#answered) continue
      this.#waiting.splice(i, 1)[0]?.resolve()
    }
  }
}

import type { CallContext } from '../../src/operations/retry-loop.ts'
import { runTransaction } from '../../src/operations/transaction.ts'
import type { StepResult, TransactionStep } from '../../src/operations/transaction-steps.ts'
import type { Random } from '../../src/platform/random.ts'
import { utf8, utf8Text } from '../../src/protocol/bytes.ts'
import type { Failure } from '../../src/protocol/errors.ts'
import type { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { Violation } from '../../src/simulation/violation.ts'
import type { Life } from '../../src/simulation/world.ts'
import { checkCounter, type Increment } from './checkers/counter.ts'

const KEYS = ['rush/a', 'rush/b', 'rush/c'] as const
const PAUSE_MS_MAX = 400
const AT_ONCE_MAX = 4
const TIMEOUT_MS = 4_000
/** What a rush on a calm cluster may take, and how many of each carrier are in it. */
export const RUSH_MS_MAX = 20_000
const RUSH_OF_EACH = 3

type End =
  | { readonly results: readonly StepResult[] }
  | { readonly failed: Pick<Failure, 'code' | 'message' | 'outcome'> }

const DEAD = {
  code: 'unknown_outcome',
  message: 'its process died',
  outcome: 'unknown'
} as const

/**
 * Goal: of all who change the same few keys at once, by what they read or with plain writes, in
 * many clients and through many nodes, everybody gets through; each change counts once; and who
 * dies in the middle of it keeps nobody from his keys for long. Method: the library's own
 * transactions, as they are in the processes that run them, die and are paused.
 */
export class Rush {
  calls = 0
  inFlight = 0
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #life: Life
  readonly #added = new Map<string, Increment[]>(KEYS.map((key) => [key, []]))
  readonly #last = new Map<string, number>()
  #late: string | undefined
  #working = true

  constructor(
    cluster: SimulatedCluster,
    { random, life }: { readonly random: Random; readonly life: Life }
  ) {
    this.#cluster = cluster
    this.#random = random
    this.#life = life
  }

  start(): void {
    this.#life.timers.after(this.#random.below(PAUSE_MS_MAX), () => {
      if (!this.#working) return
      const shells = this.#shells
      const shell = shells[this.#random.below(Math.max(1, shells.length))]
      for (let i = this.#random.below(AT_ONCE_MAX); shell !== undefined && i >= 0; i--) {
        this.#change(shell, TIMEOUT_MS, () => {})
      }
      this.start()
    })
  }

  stop(): void {
    this.#working = false
  }

  /**
   * All at once, and everybody must get through. Requires: stopped, nothing in flight, no faults,
   * and coordinators that wait for as long as messages take.
   */
  rush(): void {
    for (const shell of this.#shells) {
      for (let i = 0; i < RUSH_OF_EACH; i++) {
        this.#change(shell, RUSH_MS_MAX, (end) => {
          if ('failed' in end) this.#late ??= `${end.failed.code}, ${end.failed.message}`
        })
      }
    }
  }

  /** Requires: nothing in flight, no faults. */
  readAll(): void {
    const [shell] = this.#shells
    if (shell === undefined) throw new Violation('nobody can read what came of the rush')
    for (const key of KEYS) {
      this.#run(shell, [{ type: 'get', key: utf8(key) }], RUSH_MS_MAX, (end) => {
        const [got] = 'results' in end ? end.results : []
        if (got?.type !== 'got') return
        const text = got.record === undefined ? '0' : utf8Text(got.record.value)
        this.#last.set(key, Number(text))
      })
    }
  }

  /** Throws Violation. Requires: `readAll`, and nothing in flight. */
  check(): void {
    if (this.#late !== undefined) throw new Violation(`a rush on a calm cluster: ${this.#late}`)
    for (const [key, added] of this.#added) {
      const last = this.#last.get(key)
      if (last === undefined) throw new Violation(`${key} cannot be read on a calm cluster`)
      const [wrong] = checkCounter(added, last)
      if (wrong !== undefined) throw new Violation(`${key}: ${wrong}`)
    }
  }

  /** Everybody who runs transactions, in the lives they have now. */
  get #shells(): readonly CallContext[] {
    const gateways = this.#cluster.sound.flatMap(({ machine, life }) => {
      return machine === undefined || life?.paused ? [] : [machine.localClient]
    })
    return [...this.#cluster.clients.map(({ driver }) => driver), ...gateways]
  }

  /** Most read two keys and write both; some write one without a look. */
  #change(shell: CallContext, timeoutMs: number, done: (end: End) => void): void {
    const first = this.#random.below(KEYS.length)
    const second = (first + 1 + this.#random.below(KEYS.length - 1)) % KEYS.length
    const names = [KEYS[first] as string, KEYS[second] as string]
    if (this.#random.below(4) === 0) {
      this.#touch(shell, names[0] as string, timeoutMs, done)
      return
    }
    const gets = names.map((name) => ({ type: 'get', key: utf8(name) }) as const)
    const adds = names.map((name) => ({ type: 'increment', key: utf8(name), by: 1 }) as const)
    this.#run(shell, [...gets, ...adds], timeoutMs, (end) => {
      const counted = 'results' in end ? end.results.slice(gets.length) : []
      for (const [i, name] of names.entries()) {
        const outcome = outcomeOf(end, counted[i])
        this.#added.get(name)?.push({ client: 'somebody', by: 1, outcome })
      }
      done(end)
    })
  }

  #touch(shell: CallContext, name: string, timeoutMs: number, done: (end: End) => void): void {
    const operation = { type: 'touch', key: utf8(name) } as const
    const end = this.#begin(timeoutMs, done)
    shell.call({ kind: 'mutate', operation }, { timeoutMs }, (outcome) => {
      end(outcome.ok ? { results: [] } : { failed: outcome.failure })
    })
  }

  #run(
    shell: CallContext,
    steps: readonly TransactionStep[],
    timeoutMs: number,
    done: (end: End) => void
  ): void {
    const end = this.#begin(timeoutMs, done)
    runTransaction(shell, { if: [], steps, otherwise: [] }, { timeoutMs }, (outcome) => {
      end(outcome.ok ? { results: outcome.results } : { failed: outcome.failure })
    })
  }

  /** Something that ends once; if its process dies, it is over when nobody would wait any more. */
  #begin(timeoutMs: number, done: (end: End) => void): (end: End) => void {
    this.calls++
    this.inFlight++
    let isOver = false
    const end = (told: End): void => {
      if (isOver) return
      isOver = true
      stopTimer()
      this.inFlight--
      done(told)
    }
    const stopTimer = this.#life.timers.after(2 * timeoutMs, () => end({ failed: DEAD }))
    return end
  }
}

function outcomeOf(end: End, result: StepResult | undefined): Increment['outcome'] {
  if ('failed' in end) return { type: end.failed.outcome === 'unknown' ? 'unknown' : 'failed' }
  if (result?.type !== 'counted') throw new Violation(`an increment answered ${result?.type}`)
  const { value, revision } = result
  return { type: 'ok', answer: { type: 'counted', value, revision } }
}

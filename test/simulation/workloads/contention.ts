import type { Coroutine } from '../../../src/base/platform/coroutine.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Failure } from '../../../src/base/protocol/errors.ts'
import type { CallContext } from '../../../src/client/operations/call-context.ts'
import { readAll } from '../../../src/client/operations/transactions/read-keys.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import { TransactionRetries } from '../../../src/client/operations/transactions/transaction-retries.ts'
import {
  keyModesOf,
  resultsOfSteps,
  revisionChecks,
  type StepResult,
  type TransactionStep
} from '../../../src/client/operations/transactions/transaction-steps.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { checkCounter, type Increment } from '../../support/checkers/counter.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'
import type { Workload, WorkloadDeps } from '../harness/workers.ts'

/** These span several partitions even if there are only two. */
const KEYS = ['rush/a', 'rush/d', 'rush/f'] as const
const PAUSE_MS_MAX = 400
const AT_ONCE_MAX = 4
const TIMEOUT_MS = 4_000
/** Time limit for a burst on a cluster without faults. */
export const BURST_MS_MAX = 20_000
const BURST_PER_CONTEXT = 3

type Completion =
  | { readonly results: readonly StepResult[] }
  | { readonly failed: Pick<Failure, 'code' | 'message' | 'outcome'> }

const DEAD = {
  code: 'unknown_outcome',
  message: 'the process died',
  outcome: 'unknown'
} as const

/**
 * Goal: on contended keys every transaction and write succeeds eventually and counts once, and a
 * crashed client does not block keys for long. Method: run the library's transactions inside client
 * and node processes, which are killed and paused.
 */
export class ContentionWorkload implements Workload {
  calls = 0
  inFlight = 0
  readonly #cluster: SimulatedCluster
  readonly #random: Random
  readonly #process: Process
  readonly #added = new Map<string, Increment[]>(KEYS.map((key) => [key, []]))
  readonly #last = new Map<string, number>()
  #burstFailure: string | undefined
  #working = true

  constructor(cluster: SimulatedCluster, { random, process }: WorkloadDeps) {
    this.#cluster = cluster
    this.#random = random
    this.#process = process
  }

  start(): void {
    this.#process.timers.after(this.#random.below(PAUSE_MS_MAX), () => {
      if (!this.#working) return
      const contexts = this.#contexts
      const context = contexts[this.#random.below(Math.max(1, contexts.length))]
      for (let i = this.#random.below(AT_ONCE_MAX); context !== undefined && i >= 0; i--) {
        this.#change(context, TIMEOUT_MS, () => {})
      }
      this.start()
    })
  }

  stop(): void {
    this.#working = false
  }

  /**
   * Starts concurrent transactions from all clients; all must succeed. Requires a stopped workload,
   * no faults, and step timeouts above the round-trip time.
   */
  burst(): void {
    for (const context of this.#contexts) {
      for (let i = 0; i < BURST_PER_CONTEXT; i++) {
        this.#change(context, BURST_MS_MAX, (end) => {
          if ('failed' in end) this.#burstFailure ??= `${end.failed.code}, ${end.failed.message}`
        })
      }
    }
  }

  readAll(): void {
    const [context] = this.#contexts
    if (context === undefined) throw new Violation('no client is available for the final reads')
    for (const key of KEYS) {
      this.#run(context, [{ type: 'get', key: utf8(key) }], BURST_MS_MAX, (end) => {
        const [got] = 'results' in end ? end.results : []
        if (got?.type !== 'got') return
        const text = got.record === undefined ? '0' : utf8Text(got.record.value)
        this.#last.set(key, Number(text))
      })
    }
  }

  check(): void {
    if (this.#burstFailure !== undefined)
      throw new Violation(`a burst failed after the faults ended: ${this.#burstFailure}`)
    for (const [key, added] of this.#added) {
      const last = this.#last.get(key)
      if (last === undefined) throw new Violation(`${key} cannot be read after the faults ended`)
      const [violation] = checkCounter(added, last)
      if (violation !== undefined) throw new Violation(`${key}: ${violation}`)
    }
  }

  /** The current remote clients and the local clients of the running nodes. */
  get #contexts(): readonly CallContext[] {
    const localClients = this.#cluster.intactNodes.flatMap(({ server, process }) => {
      return server === undefined || process?.paused ? [] : [server.localClient]
    })
    const routers = [...this.#cluster.clients.map(({ router }) => router), ...localClients]
    // Without a view, a context locks keys through the log, as older clients do.
    return routers
      .map(routerContext)
      .map((it, i) => (i % 2 === 0 ? it : { ...it, view: undefined }))
  }

  /** Mostly reads and increments two keys. */
  #change(context: CallContext, timeoutMs: number, done: (end: Completion) => void): void {
    const first = this.#random.below(KEYS.length)
    const second = (first + 1 + this.#random.below(KEYS.length - 1)) % KEYS.length
    const names = [KEYS[first] as string, KEYS[second] as string]
    if (this.#random.below(4) === 0) {
      this.#touch(context, names[0] as string, timeoutMs, done)
      return
    }
    if (this.#random.below(4) === 0) {
      this.#chase(context, names[0] as string, timeoutMs, done)
      return
    }
    const gets = names.map((name) => ({ type: 'get', key: utf8(name) }) as const)
    const adds = names.map((name) => ({ type: 'increment', key: utf8(name), by: 1 }) as const)
    this.#run(context, [...gets, ...adds], timeoutMs, (end) => {
      const counted = 'results' in end ? end.results.slice(gets.length) : []
      for (const [i, name] of names.entries()) {
        const outcome = outcomeOf(end, counted[i])
        this.#added.get(name)?.push({ client: 'somebody', by: 1, outcome })
      }
      done(end)
    })
  }

  /**
   * Like a callback, reads one key and increments the one that its revision selects. So an attempt
   * can need a key that the last one did not.
   */
  #chase(
    context: CallContext,
    pointer: string,
    timeoutMs: number,
    done: (end: Completion) => void
  ): void {
    const loop = new TransactionRetries(context, { timeoutMs })
    /** The key of the last commit that was sent. */
    let name: string | undefined
    const end = this.#begin(timeoutMs, (completion) => {
      const outcome = outcomeOf(
        completion,
        'results' in completion ? completion.results[0] : undefined
      )
      if (name !== undefined) this.#added.get(name)?.push({ client: 'somebody', by: 1, outcome })
      done(completion)
    })
    const keys = [utf8(pointer)]
    function* attempts(): Coroutine<Completion> {
      for (;;) {
        const all = yield* readAll(loop, { keys, consistency: 'strong' })
        if (!all.ok) return { failed: all.failure }
        const { reads } = all
        const [read] = reads.values()
        name = KEYS[(read?.record?.revision ?? 0) % KEYS.length] as string
        const add = { type: 'increment', key: utf8(name), by: 1 } as const
        const outcome = yield* loop.transact({
          checks: revisionChecks(reads.values()),
          writes: [add]
        })
        if (!outcome.ok) return { failed: outcome.failure }
        const { decision } = outcome
        if (decision.type === 'committed')
          return { results: resultsOfSteps([add], decision.results, reads) }
        const failed = yield* loop.retry(decision.why, keyModesOf(keys, [add.key]))
        if (failed !== undefined) return { failed }
      }
    }
    loop.run(attempts(), end)
  }

  #touch(
    context: CallContext,
    name: string,
    timeoutMs: number,
    done: (end: Completion) => void
  ): void {
    const operation = { type: 'touch', key: utf8(name) } as const
    const end = this.#begin(timeoutMs, done)
    context.call({ kind: 'mutate', operation }, { timeoutMs }, (outcome) => {
      end(outcome.ok ? { results: [] } : { failed: outcome.failure })
    })
  }

  #run(
    context: CallContext,
    steps: readonly TransactionStep[],
    timeoutMs: number,
    done: (end: Completion) => void
  ): void {
    const end = this.#begin(timeoutMs, done)
    runTransaction(context, { if: [], steps, otherwise: [] }, { timeoutMs }, (outcome) => {
      end(outcome.ok ? { results: outcome.results } : { failed: outcome.failure })
    })
  }

  /** Tracks one operation. A timeout ends the operation if its process dies. */
  #begin(timeoutMs: number, done: (end: Completion) => void): (end: Completion) => void {
    this.calls++
    this.inFlight++
    let isOver = false
    const end = (result: Completion): void => {
      if (isOver) return
      isOver = true
      stopTimer()
      this.inFlight--
      done(result)
    }
    const stopTimer = this.#process.timers.after(2 * timeoutMs, () => end({ failed: DEAD }))
    return end
  }
}

function outcomeOf(end: Completion, result: StepResult | undefined): Increment['outcome'] {
  if ('failed' in end) return { type: end.failed.outcome === 'unknown' ? 'unknown' : 'failed' }
  if (result?.type !== 'counted') throw new Violation(`an increment answered ${result?.type}`)
  const { value, revision } = result
  return { type: 'ok', answer: { type: 'counted', value, revision } }
}

import { type Coroutine, spawn, suspend } from '../../../src/base/platform/coroutine.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { CallContext } from '../../../src/client/operations/call-context.ts'
import { type CountOutcome, countRange } from '../../../src/client/operations/scans/count-range.ts'
import {
  type DeleteRangeOutcome,
  deleteRange
} from '../../../src/client/operations/scans/delete-range.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { clientCaller, contextOf, HttpCaller } from '../harness/callers.ts'
import { type ShapedDeps, Workers, type Workload } from '../harness/workers.ts'

const ROUND_EVERY_MS = 2_000
const KEYS_MAX = 24
const TTL_MS_MAX = 100
const TIMEOUT_MS = 4_000
const VALUE = utf8('x')

/** What is known about the keys of one prefix. */
interface Round {
  readonly prefix: string
  /** The keys without a TTL whose put was acknowledged. */
  readonly present: Uint8Array[]
  /** How many keys may not have expired yet. */
  expiring: number
  /** How many puts may still be applied, at any time. */
  inDoubt: number
}

/**
 * Goal: `count` and `clear` find exactly the keys that exist. Method: each round fills a new prefix,
 * counts it, clears it and counts it again, while keys expire and transactions hold others.
 */
export class CountAndClearWorkload implements Workload {
  readonly #workers: Workers
  readonly #groups: readonly number[]

  constructor(cluster: SimulatedCluster, deps: ShapedDeps) {
    // The checks of `callersOf` would take the index 0 of a skipped batch for an outdated answer.
    const callers = [...cluster.clients.map(clientCaller), new HttpCaller(cluster, deps.process)]
    this.#workers = new Workers(callers, deps)
    this.#groups = Array.from({ length: deps.shape.partitions }, (_, i) => groupOfPartition(i))
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    const workers = this.#workers
    workers.every(ROUND_EVERY_MS, () =>
      spawn(this.#run(`clear/${workers.calls}/`), workers.begin())
    )
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  *#run(prefix: string): Coroutine {
    const round: Round = { prefix, present: [], expiring: 0, inDoubt: 0 }
    const keys = 1 + this.#workers.random.below(KEYS_MAX)
    yield* suspend<void>((done) => {
      let left = keys
      for (let i = 0; i < keys; i++)
        spawn(this.#put(round, utf8(prefix + i)), () => (--left === 0 ? done() : undefined))
    })
    const min = round.present.length
    const max = min + round.expiring + round.inDoubt
    yield* this.#count(round, min, max)
    if (!this.#workers.isRunning) return
    this.#overwrite(round)
    const cleared = yield* suspend<DeleteRangeOutcome>((done) =>
      deleteRange(this.#context(), this.#rangeOf(round), { timeoutMs: TIMEOUT_MS }, done)
    )
    const { deleted } = cleared
    if (deleted > max || (cleared.ok && deleted < min))
      throw new Violation(`a clear of ${prefix} has deleted ${deleted} of ${min} to ${max} keys`)
    if (cleared.ok) yield* this.#count(round, 0, round.inDoubt)
    else
      yield* this.#count(round, cleared.failure.outcome === 'not_applied' ? min : 0, max - deleted)
  }

  *#put(round: Round, key: Uint8Array): Coroutine {
    const { random } = this.#workers
    const ttl = random.below(4) === 0 ? { ttlMs: 1 + random.below(TTL_MS_MAX) } : undefined
    const operation = { type: 'put', key, value: VALUE, ...ttl } as const
    const put = yield* this.#call({ kind: 'mutate', operation })
    if (!put.ok) round.inDoubt += Number(put.failure.outcome !== 'not_applied')
    else if (ttl === undefined) round.present.push(key)
    else if (!this.#workers.isRunning) round.expiring++
    else {
      const read = yield* this.#call({ kind: 'get', key, consistency: 'strong' })
      if (!read.ok || (read.kind === 'get' && read.record !== undefined)) round.expiring++
    }
  }

  *#count(round: Round, min: number, max: number): Coroutine {
    if (!this.#workers.isRunning) return
    this.#overwrite(round)
    const query = { ...this.#rangeOf(round), consistency: 'strong' } as const
    const limits = { timeoutMs: TIMEOUT_MS, deadline: this.#workers.now + TIMEOUT_MS }
    const counted = yield* suspend<CountOutcome>((done) =>
      countRange(this.#context(), query, limits, done)
    )
    if (counted.ok && (counted.count < min || counted.count > max))
      throw new Violation(`${round.prefix} has ${min} to ${max} keys, not ${counted.count}`)
  }

  /** Starts a transaction that holds some keys, but creates none. */
  #overwrite({ present }: Round): void {
    const keys = present.filter(() => this.#workers.random.below(4) === 0)
    if (keys.length === 0) return
    const checks = keys.map((key) => ({ type: 'exists', key, exists: true }) as const)
    const writes = keys.map((key) => ({ type: 'put', key, value: VALUE }) as const)
    spawn(this.#call({ kind: 'transact', checks, writes }))
  }

  #call(operation: CallOperation): Coroutine<CallOutcome> {
    const workers = this.#workers
    const request = { operation, timeoutMs: TIMEOUT_MS }
    return suspend((done) => workers.call(workers.randomCaller(), request, done))
  }

  #rangeOf({ prefix }: Round) {
    return { groups: this.#groups, span: spanOfPrefix(utf8(prefix)) }
  }

  /** Only long ranges get hints and the steps of a clear, so this makes all pages short. */
  #context(): CallContext {
    const { process, random } = this.#workers
    const context = contextOf(this.#workers.randomCaller(), process, random)
    const call: CallContext['call'] = (operation, options, done) => {
      const any: CallOperation = operation
      if (any.kind === 'clear') {
        const step = { ...any.operation, keysMax: 1 + random.below(8) }
        return context.call(
          { ...any, operation: step },
          options,
          done as (outcome: CallOutcome) => void
        )
      }
      if (any.kind !== 'scan') return context.call(operation, options, done)
      const scan = { ...any.scan, entriesMax: 1 + random.below(any.scan.areKeysEnough ? 8 : 1) }
      return context.call({ ...operation, scan }, options, done)
    }
    return { ...context, call, merging: undefined }
  }
}

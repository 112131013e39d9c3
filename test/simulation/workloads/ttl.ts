import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkExpiry, type TtlKey, type TtlRead } from '../checkers/expiry.ts'
import type { Caller } from '../harness/callers.ts'
import { clockToleranceOf } from '../harness/clock-tolerance.ts'
import { callersOf, Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const PUT_EVERY_MS = 150
const REWRITE_EVERY_MS = 200
const READ_EVERY_MS = 40
/** Reads choose among this many of the newest keys, most of which expire meanwhile. */
const WATCHED_MAX = 12
const TTL_MS_MAX = 2_500

/**
 * Goal: a key exists until its TTL ends and never reappears, despite leader changes and clock
 * faults. Method: create keys with short TTLs, rewrite them with `keepTtl`, and read them
 * repeatedly around their expiry.
 */
export class TtlWorkload implements Workload {
  readonly #cluster: SimulatedCluster
  readonly #workers: Workers
  readonly #keys: TtlKey[] = []
  readonly #reads: TtlRead[] = []
  #drawn = 0

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    this.#cluster = cluster
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    this.#workers.every(PUT_EVERY_MS, () => this.#put())
    this.#workers.every(REWRITE_EVERY_MS, () => this.#rewrite())
    this.#workers.every(READ_EVERY_MS, () => this.#read())
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  /** Reads the newest keys. Call after `stop`. */
  readAll(): void {
    const { first } = this.#workers
    for (const { key } of this.#keys.slice(-WATCHED_MAX)) this.#get(first, key, 'strong')
  }

  /** Call with nothing in flight. */
  check(): void {
    const [violation] = checkExpiry(this.#keys, this.#reads, clockToleranceOf(this.#cluster))
    if (violation !== undefined) throw new Violation(`TTL workload: ${violation}`)
  }

  #put(): void {
    const caller = this.#workers.randomCaller()
    const { session } = caller
    const key = `mortal${this.#drawn++}`
    const ttlMs = 1 + this.#workers.random.below(TTL_MS_MAX)
    const operation = { type: 'put', key: utf8(key), value: utf8('here'), ttlMs } as const
    const called = this.#cluster.sim.now
    this.#call(caller, { kind: 'mutate', operation }, (outcome) => {
      if (!outcome.ok) return
      this.#keys.push({ key, session, ttlMs, called, returned: this.#cluster.sim.now })
    })
  }

  /** The conditions keep it from creating an expired key again. */
  #rewrite(): void {
    const count = 1 + this.#workers.random.below(3)
    const keys = this.#keys.slice(-count).map(({ key }) => utf8(key))
    if (keys.length === 0) return
    const value = utf8('rewritten')
    const checks = keys.map((key) => ({ type: 'exists', key, exists: true }) as const)
    const writes = keys.map((key) => ({ type: 'put', key, value, keepTtl: true }) as const)
    const operation = { kind: 'transact', checks, writes } as const
    this.#call(this.#workers.randomCaller(), operation, () => {})
  }

  #read(): void {
    const watched = this.#keys.slice(-WATCHED_MAX)
    const entry = watched[this.#workers.random.below(watched.length || 1)]
    if (entry === undefined) return
    const consistency = this.#workers.random.below(3) === 0 ? 'session' : 'strong'
    this.#get(this.#workers.randomCaller(), entry.key, consistency)
  }

  #get(caller: Caller, key: string, consistency: TtlRead['consistency']): void {
    const { session } = caller
    const called = this.#cluster.sim.now
    this.#call(caller, { kind: 'get', key: utf8(key), consistency }, (outcome) => {
      if (!outcome.ok || outcome.kind !== 'get') return
      const { now: returned } = this.#cluster.sim
      const isPresent = outcome.record !== undefined
      this.#reads.push({ key, session, consistency, called, returned, isPresent })
    })
  }

  #call(caller: Caller, operation: CallOperation, done: (outcome: CallOutcome) => void): void {
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, done)
  }
}

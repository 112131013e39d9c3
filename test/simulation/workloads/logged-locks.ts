import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { LockOperation } from '../../../src/base/protocol/lock.ts'
import type { Check } from '../../../src/base/protocol/transaction.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { Caller } from '../harness/callers.ts'
import { keysAtBothEnds } from '../harness/operations.ts'
import { callersOf, type ShapedDeps, Workers, type Workload } from '../harness/workers.ts'

const TIMEOUT_MS = 2_000
const MEAN_PAUSE_MS = 150
const HOLD_MS_MAX = 400
const TTL_MS = 800

/**
 * Goal: nobody writes a key while a client of an older release has locked it through the log.
 * Method: lock two keys as those clients do, beside puts and transactions without a lock.
 * LockInvariants checks every entry.
 */
export class LoggedLockWorkload implements Workload {
  readonly #workers: Workers
  readonly #keys: readonly Uint8Array[]

  constructor(cluster: SimulatedCluster, deps: ShapedDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
    this.#keys = keysAtBothEnds('logged/', deps.shape.partitions).map((key) => utf8(key))
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    const workers = this.#workers
    workers.every(MEAN_PAUSE_MS, () => {
      const [caller, key] = [workers.randomCaller(), workers.oneOf(this.#keys)]
      const drawn = workers.random.below(4)
      if (drawn < 2) this.#acquire(caller, key)
      else if (drawn < 3) this.#transact(caller, [])
      else this.#call(caller, { kind: 'mutate', operation: putOf(key) })
    })
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  /** A holder commits, releases the lock, or leaves it to expire. */
  #acquire(caller: Caller, key: Uint8Array): void {
    const { process, random } = this.#workers
    const name = { isInternal: true, key }
    const terms = { shared: false, wait: false, ttlMs: TTL_MS, owner: caller.name }
    this.#lock(caller, { type: 'acquire', ...name, ...terms }, (outcome) => {
      if (!outcome.ok || outcome.kind !== 'mutate-lock' || outcome.result.type !== 'granted') return
      const held = { ...name, token: outcome.result.token }
      const end = this.#workers.begin()
      process.timers.after(random.below(HOLD_MS_MAX), () => {
        const drawn = random.below(5)
        if (drawn < 3) this.#transact(caller, [{ type: 'lock', ...held }])
        else if (drawn < 4) this.#lock(caller, { type: 'release', ...held })
        end()
      })
    })
  }

  /** Writes one of the keys or both. */
  #transact(caller: Caller, checks: readonly Check[]): void {
    const { random } = this.#workers
    const keys = random.below(3) === 0 ? [this.#workers.oneOf(this.#keys)] : this.#keys
    this.#call(caller, { kind: 'transact', checks, writes: keys.map(putOf) })
  }

  #lock(caller: Caller, operation: LockOperation, done?: (outcome: CallOutcome) => void): void {
    this.#call(caller, { kind: 'mutate-lock', operation }, done)
  }

  #call(caller: Caller, operation: CallOperation, done = (_: CallOutcome): void => {}): void {
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, done)
  }
}

const putOf = (key: Uint8Array) => ({ type: 'put', key, value: utf8('v') }) as const

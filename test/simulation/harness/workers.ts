import type { Cancel } from '../../../src/base/platform/clock.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type Caller, clientCaller, HttpCaller, KILLED, withChecks } from './callers.ts'
import type { Shape } from './shape.ts'

/** A load generator with its own checks. A run calls the methods in this order. */
export interface Workload {
  /** The number of calls made so far. */
  readonly calls: number
  readonly inFlight: number
  start(): void
  /** Starts no more operations. Those in flight continue. */
  stop(): void
  /** Starts the final reads. Requires that the faults have ended and nothing is in flight. */
  readAll?(): void
}

export interface WorkloadDeps {
  readonly random: Random
  readonly process: Process
}

export interface ShapedDeps extends WorkloadDeps {
  readonly shape: Shape
}

/** Returns all clients and one HTTP caller, with invariant checks. */
export function callersOf(cluster: SimulatedCluster, process: Process): readonly Caller[] {
  const callers = [...cluster.clients.map(clientCaller), new HttpCaller(cluster, process)]
  return callers.map((caller) => withChecks(cluster, caller))
}

/** Schedules the calls of a workload and counts those in flight. */
export class Workers {
  calls = 0
  inFlight = 0
  isRunning = true
  readonly callers: readonly Caller[]
  readonly random: Random
  readonly process: Process

  constructor(callers: readonly Caller[], { random, process }: WorkloadDeps) {
    this.callers = callers
    this.random = random
    this.process = process
  }

  get now(): number {
    return this.process.clock.monotonic()
  }

  /** A library client, which fails over between nodes. */
  get first(): Caller {
    return this.callers[0] as Caller
  }

  randomCaller(): Caller {
    return this.oneOf(this.callers)
  }

  /** `all` must not be empty. */
  oneOf<T>(all: readonly T[]): T {
    return all[this.random.below(all.length)] as T
  }

  /** Runs `work` at random intervals with a mean of `ms`, until stopped. */
  every(ms: number, work: () => void): void {
    this.process.timers.after(this.random.below(2 * ms), () => {
      if (!this.isRunning) return
      work()
      this.every(ms, work)
    })
  }

  /** Runs `concurrency` closed loops per caller, until stopped. */
  loop(
    { pauseMsMax, concurrency = 1 }: { readonly pauseMsMax: number; readonly concurrency?: number },
    work: (caller: Caller, done: () => void) => void
  ): void {
    for (let worker = 0; worker < concurrency; worker++) {
      for (const caller of this.callers) {
        const next = (): void => {
          this.process.timers.after(this.random.below(pauseMsMax), () => {
            if (this.isRunning) work(caller, next)
          })
        }
        next()
      }
    }
  }

  /** Counts an operation as in flight. Returns an idempotent function that ends it. */
  begin(): () => void {
    this.calls++
    this.inFlight++
    let isOver = false
    return () => {
      if (!isOver) this.inFlight--
      isOver = true
    }
  }

  /** Calls `done` exactly once, with KILLED if the process dies. */
  call(
    caller: Caller,
    { operation, timeoutMs }: { readonly operation: CallOperation; readonly timeoutMs: number },
    done: (outcome: CallOutcome) => void
  ): Cancel {
    this.calls++
    this.inFlight++
    let isOver = false
    const end = (outcome: CallOutcome): void => {
      // A call may still be cancelled after its process died.
      if (isOver) return
      isOver = true
      this.inFlight--
      done(outcome)
    }
    return caller.call(operation, timeoutMs, end, () => end(KILLED))
  }
}

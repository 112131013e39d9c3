import type { Cancel } from '../../../src/platform/clock.ts'
import type { Random } from '../../../src/platform/random.ts'
import type { CallOperation, CallOutcome } from '../../../src/routing/types.ts'
import type { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import type { Process } from '../../../src/simulation/simulator.ts'
import { type Caller, clientCaller, HttpCaller, KILLED, withChecks } from './callers.ts'

/** What everybody who works in a run has of their own. */
export interface WorkloadDeps {
  readonly random: Random
  readonly process: Process
}

/** All clients of `cluster`, and one who comes over HTTP; the oracles judge what they are told. */
export function callersOf(cluster: SimulatedCluster, process: Process): readonly Caller[] {
  const callers = [...cluster.clients.map(clientCaller), new HttpCaller(cluster, process)]
  return callers.map((caller) => withChecks(cluster, caller))
}

/** Those who do one kind of work in a run: when they do it, and what of it has no answer yet. */
export class Workers {
  /** Calls made. */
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

  /** A client of the library, which finds its way whatever becomes of single nodes. */
  get first(): Caller {
    return this.callers[0] as Caller
  }

  randomCaller(): Caller {
    return this.oneOf(this.callers)
  }

  /** Requires: `all` is not empty. */
  oneOf<T>(all: readonly T[]): T {
    return all[this.random.below(all.length)] as T
  }

  /** Runs `work` about every `ms`, until they stop. */
  every(ms: number, work: () => void): void {
    this.process.timers.after(this.random.below(2 * ms), () => {
      if (!this.isRunning) return
      work()
      this.every(ms, work)
    })
  }

  /** Each does one thing after the other, in `hands` hands, until they stop. */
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

  /** Something begins that must end; the result says that it has, once. */
  begin(): () => void {
    this.calls++
    this.inFlight++
    let isOver = false
    return () => {
      if (!isOver) this.inFlight--
      isOver = true
    }
  }

  /** One call, which is answered once: as lost, where nobody can answer any more. */
  call(
    caller: Caller,
    { operation, timeoutMs }: { readonly operation: CallOperation; readonly timeoutMs: number },
    done: (outcome: CallOutcome) => void
  ): Cancel {
    this.calls++
    this.inFlight++
    let isOver = false
    const end = (outcome: CallOutcome): void => {
      // Of a process that died somebody may give up what was lost already.
      if (isOver) return
      isOver = true
      this.inFlight--
      done(outcome)
    }
    return caller.call(operation, timeoutMs, end, () => end(KILLED))
  }
}

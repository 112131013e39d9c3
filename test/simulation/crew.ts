import type { Cancel } from '../../src/platform/clock.ts'
import type { Random } from '../../src/platform/random.ts'
import type { CallOperation, CallOutcome } from '../../src/routing/types.ts'
import type { SimulatedCluster } from '../../src/simulation/cluster.ts'
import type { Life } from '../../src/simulation/world.ts'
import { type Caller, clientCaller, GatewayCaller, judged, LOST } from './callers.ts'

/** What everybody who works in a run has of their own. */
export interface Shell {
  readonly random: Random
  readonly life: Life
}

/** All clients of `cluster`, and one who comes over HTTP; the oracles judge what they are told. */
export function callersOf(cluster: SimulatedCluster, life: Life): readonly Caller[] {
  const callers = [...cluster.clients.map(clientCaller), new GatewayCaller(cluster, life)]
  return callers.map((caller) => judged(cluster, caller))
}

/** Those who do one kind of work in a run: when they do it, and what of it has no answer yet. */
export class Crew {
  /** Calls made. */
  calls = 0
  inFlight = 0
  isWorking = true
  readonly callers: readonly Caller[]
  readonly random: Random
  readonly life: Life

  constructor(callers: readonly Caller[], { random, life }: Shell) {
    this.callers = callers
    this.random = random
    this.life = life
  }

  get now(): number {
    return this.life.clock.monotonic()
  }

  /** A client of the library, which finds its way whatever becomes of single nodes. */
  get first(): Caller {
    return this.callers[0] as Caller
  }

  anyone(): Caller {
    return this.oneOf(this.callers)
  }

  /** Requires: `all` is not empty. */
  oneOf<T>(all: readonly T[]): T {
    return all[this.random.below(all.length)] as T
  }

  /** Runs `work` about every `ms`, until they stop. */
  every(ms: number, work: () => void): void {
    this.life.timers.after(this.random.below(2 * ms), () => {
      if (!this.isWorking) return
      work()
      this.every(ms, work)
    })
  }

  /** Each does one thing after the other, in `hands` hands, until they stop. */
  keepBusy(
    { pauseMsMax, hands = 1 }: { readonly pauseMsMax: number; readonly hands?: number },
    work: (caller: Caller, done: () => void) => void
  ): void {
    for (let hand = 0; hand < hands; hand++) {
      for (const caller of this.callers) {
        const next = (): void => {
          this.life.timers.after(this.random.below(pauseMsMax), () => {
            if (this.isWorking) work(caller, next)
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
    return caller.call(operation, timeoutMs, end, () => end(LOST))
  }
}

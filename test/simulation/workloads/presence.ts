import type { Caller } from '../harness/callers.ts'
import type { Workload, WorkloadDeps } from '../harness/workers.ts'
import { CoinWorkload } from './coin.ts'
import { WriteSkewWorkload } from './write-skew.ts'

/** Runs one or both of the workloads whose transactions create and delete keys. */
export class PresenceWorkloads implements Workload {
  readonly #all: readonly (CoinWorkload | WriteSkewWorkload)[]

  constructor(callers: readonly Caller[], { random, process }: WorkloadDeps, partitions: number) {
    const drawn = random.below(3)
    const coin = new CoinWorkload(callers, { random: random.fork('coin'), process })
    const writeSkew = new WriteSkewWorkload(
      callers,
      { random: random.fork('lamps'), process },
      partitions
    )
    this.#all = [...(drawn === 0 ? [] : [coin]), ...(drawn === 1 ? [] : [writeSkew])]
  }

  get calls(): number {
    return this.#all.reduce((sum, { calls }) => sum + calls, 0)
  }

  get inFlight(): number {
    return this.#all.reduce((sum, { inFlight }) => sum + inFlight, 0)
  }

  start(): void {
    for (const one of this.#all) one.start()
  }

  stop(): void {
    for (const one of this.#all) one.stop()
  }

  readAll(): void {
    for (const one of this.#all) one.readAll()
  }

  check(): void {
    for (const one of this.#all) one.check()
  }
}

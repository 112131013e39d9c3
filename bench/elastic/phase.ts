import { Log, type Sample } from '../faults/callers.ts'
import { Latencies } from '../rig/latencies.ts'

/** The calls of one phase of the run. */
export class Phase {
  readonly name: string
  readonly log = new Log()
  readonly latencies = new Latencies()
  readonly #began = performance.now()
  #ended = 0

  constructor(name: string) {
    this.name = name
  }

  add(sample: Sample): void {
    this.log.add(sample)
    this.latencies.record(sample.ms)
  }

  end(): void {
    this.#ended = performance.now()
  }

  get seconds(): number {
    return (this.#ended - this.#began) / 1_000
  }

  /** Calls per second. */
  get rate(): number {
    return this.log.requests / this.seconds
  }
}

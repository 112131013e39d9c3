import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { cpuMicros } from '../rig/cpu.ts'
import { Latencies } from '../rig/latencies.ts'
import type { Failed, Job, Outcome } from './job.ts'

/** Error responses are truncated to this length. */
const EXAMPLE_LENGTH_MAX = 300

/** The measured interval of a load, without ramp-up and shutdown. */
export class Window {
  /** Set when the measurement has ended. A window is used once. */
  isOver = false
  #isOpen = false
  #calls: number | undefined
  #nextCall: PromiseWithResolvers<void> | undefined
  readonly #end = Promise.withResolvers<void>()
  readonly #latencies = new Latencies()
  readonly #failed = new Map<string, { count: number; example: string }>()

  /** Records the latency of a successful operation. */
  succeeded(ms: number): void {
    this.#nextCall?.resolve()
    if (!this.#isOpen) return
    this.#latencies.record(ms)
    if (this.#latencies.count === this.#calls) this.#end.resolve()
  }

  /** Counts a failed operation. */
  failed(code: string, example: string): void {
    this.#nextCall?.resolve()
    if (this.#calls !== undefined) this.#end.resolve()
    const known = this.#failed.get(code)
    if (known !== undefined) known.count++
    else this.#failed.set(code, { count: 1, example: example.slice(0, EXAMPLE_LENGTH_MAX) })
  }

  /** Waits for the ramp, then measures. The load must already be running. */
  async measure(job: Omit<Job, 'load'>): Promise<Outcome> {
    this.#calls = job.calls
    if (job.rampMs > 0) await wait(job.rampMs)
    if (job.isAligned) await this.#untilCallEnds()
    const before = job.pids.map(cpuMicros)
    const own = process.cpuUsage()
    const began = performance.now()
    this.#isOpen = true
    const timer = setTimeout(this.#end.resolve, job.seconds * 1_000)
    await this.#end.promise
    clearTimeout(timer)
    if (job.isAligned) await this.#untilCallEnds()
    this.#isOpen = false
    const seconds = (performance.now() - began) / 1_000
    const { user, system } = process.cpuUsage(own)
    const cpu = job.pids.map((pid, i) => difference(before[i], cpuMicros(pid)))
    this.isOver = true
    return {
      operations: this.#latencies.count,
      seconds,
      latencies: this.#latencies.encoded(),
      failed: this.failures(),
      cpuMicros: cpu,
      ownMicros: user + system
    }
  }

  async #untilCallEnds(): Promise<void> {
    this.#nextCall = Promise.withResolvers()
    await this.#nextCall.promise
    this.#nextCall = undefined
  }

  failures(): Failed[] {
    return [...this.#failed].map(([code, { count, example }]) => ({ code, count, example }))
  }
}

function difference(before: number | undefined, after: number | undefined): number | null {
  return before === undefined || after === undefined ? null : after - before
}

import { setImmediate as nextTurn, setTimeout as wait } from 'node:timers/promises'
import { rounded } from '../rig/figures.ts'
import { Latencies } from '../rig/latencies.ts'

type Call = () => Promise<void>

/** A closed loop ends after `seconds` or after `calls`; a fixed rate does not wait for replies. */
export type Pace =
  | { readonly type: 'timed'; readonly callers: number; readonly seconds: number }
  | { readonly type: 'counted'; readonly callers: number; readonly calls: number }
  | { readonly type: 'fixed'; readonly perSecond: number; readonly seconds: number }

export interface Recording {
  /** Successful calls. */
  readonly calls: number
  /** Until the last call has ended. */
  readonly seconds: number
  readonly ms: { readonly p50: number; readonly p99: number; readonly p999: number }
  /** The successful calls that ended in each second. The last second is incomplete. */
  readonly callsBySecond: readonly number[]
  readonly failed: number
  readonly firstError: string | undefined
}

/** Makes calls at the given pace, and resolves when all have ended. */
export async function record(call: Call, pace: Pace): Promise<Recording> {
  const recorder = new Recorder(call)
  if (pace.type === 'fixed') {
    await recorder.atFixedRate(pace.perSecond, pace.seconds)
  } else if (pace.type === 'timed') {
    const end = performance.now() + 1_000 * pace.seconds
    await recorder.inClosedLoop(pace.callers, () => performance.now() < end)
  } else {
    let left = pace.calls
    await recorder.inClosedLoop(pace.callers, () => left-- > 0)
  }
  return recorder.recording()
}

class Recorder {
  readonly #call: Call
  readonly #latencies = new Latencies()
  readonly #began = performance.now()
  readonly #callsBySecond: number[] = []
  #failed = 0
  #firstError: string | undefined

  constructor(call: Call) {
    this.#call = call
  }

  async inClosedLoop(callers: number, mayCall: () => boolean): Promise<void> {
    const caller = async (): Promise<void> => {
      while (mayCall()) await this.#time(performance.now())
    }
    await Promise.all(Array.from({ length: callers }, caller))
  }

  /** Latency counts from the time a call was due, so a stall of this process hides no delay. */
  async atFixedRate(perSecond: number, seconds: number): Promise<void> {
    const calls: Promise<void>[] = []
    while (calls.length < perSecond * seconds) {
      const dueAt = this.#began + (1_000 * calls.length) / perSecond
      const earlyMs = dueAt - performance.now()
      if (earlyMs > 0) await wait(Math.ceil(earlyMs))
      else calls.push(this.#time(dueAt))
    }
    await Promise.all(calls)
  }

  recording(): Recording {
    const at = (share: number): number => rounded(this.#latencies.at(share))
    return {
      calls: this.#latencies.count,
      seconds: rounded((performance.now() - this.#began) / 1_000),
      ms: { p50: at(0.5), p99: at(0.99), p999: at(0.999) },
      callsBySecond: Array.from(this.#callsBySecond, (calls) => calls ?? 0),
      failed: this.#failed,
      firstError: this.#firstError
    }
  }

  async #time(dueAt: number): Promise<void> {
    try {
      await this.#call()
    } catch (error) {
      this.#failed++
      this.#firstError ??= String(error)
      // A closed client rejects at once, and the loop would then starve the calls in flight.
      return await nextTurn()
    }
    const now = performance.now()
    const second = Math.floor((now - this.#began) / 1_000)
    this.#latencies.record(now - dueAt)
    this.#callsBySecond[second] = (this.#callsBySecond[second] ?? 0) + 1
  }
}

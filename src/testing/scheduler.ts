import type { Timers } from '../base/platform/clock.ts'
import type { Simulator } from './simulation/simulator.ts'

/** The most virtual time that passes in one turn of the real event loop. */
const STEP_MS = 5
/** A program that is idle for this long, with no call or timer pending, is reported as stuck. */
const IDLE_MS_MAX = 30_000

const ADVICE = 'Use sleep or kv.runtime instead of real timers, and wrap real I/O in external()'

/**
 * Runs an asynchronous program in virtual time. Each turn of the real event loop runs simulated
 * events until one of them reaches the program, and then lets the program's promises settle.
 * `#enter` is the simulation's first immediate of a turn and `#leave` its last, so the program's
 * own immediates run between them. Real timers and I/O never run between them, which is how
 * `checkCaller` detects that the program depends on those.
 */
export class Scheduler {
  readonly #sim: Simulator
  readonly #defer: (run: () => void) => void
  readonly #outcome = Promise.withResolvers<never>()
  #isInside = true
  #isEnded = false
  #hasWoken = false
  #activeAt = 0
  /** The unfinished calls and timers of each process that runs the program. */
  readonly #pending = new Set<{ readonly isAlive: () => boolean }>()
  #externalCalls = 0
  readonly #onLeave: (() => void)[] = []

  /** `defer` must behave like `setImmediate`. */
  constructor(sim: Simulator, defer: (run: () => void) => void) {
    this.#sim = sim
    this.#defer = defer
  }

  async run<R>(program: () => Promise<R>): Promise<R> {
    this.#defer(this.#enter)
    this.#defer(this.#leave)
    try {
      const finished = program().finally(() => this.checkCaller())
      return await Promise.race([this.#outcome.promise, finished])
    } finally {
      this.#isEnded = true
    }
  }

  fail(reason: unknown): void {
    this.#isEnded = true
    this.#outcome.reject(reason)
  }

  /**
   * Fails the run if this call was triggered from outside the simulation, for example by real I/O.
   * The error's stack shows the caller.
   */
  checkCaller(): void {
    if (this.#isInside || this.#isEnded) return
    const problem =
      this.#externalCalls > 0
        ? 'the function passed to external() used the simulation; the simulation is paused ' +
          'until that function finishes'
        : `the program waited for something outside the simulation. ${ADVICE}`
    this.fail(new Error(problem))
  }

  /** Records that the program waits for a call or timer. The returned function ends the wait. */
  beginWait(isAlive: () => boolean): () => void {
    this.checkCaller()
    const wait = { isAlive }
    this.#pending.add(wait)
    return () => {
      this.#pending.delete(wait)
      this.#hasWoken = true
    }
  }

  /** Wraps a process's timers so that the scheduler knows when the program waits for one. */
  timersOf(process: { readonly timers: Timers; readonly alive: boolean }): Timers {
    const after: Timers['after'] = (delayMs, run) => {
      const endWait = this.beginWait(() => process.alive)
      const cancel = process.timers.after(delayMs, () => {
        endWait()
        run()
      })
      return () => {
        this.checkCaller()
        endWait()
        cancel()
      }
    }
    const soon = (run: () => void): void => void after(0, run)
    return { after, soon, afterOutput: soon, nextTurn: soon }
  }

  /** Stops virtual time until `run` has settled, and delivers its result through `timers`. */
  async external<T>(run: () => Promise<T>, timers: Timers): Promise<T> {
    const delivered = new Promise<void>((resolve) => timers.soon(resolve))
    this.#externalCalls++
    // Start `run` outside the simulation's turn, so that `checkCaller` fails the run if it uses a
    // client. With virtual time stopped, such a call would never finish.
    const result = new Promise<void>((resolve) => this.#onLeave.push(resolve)).then(() => run())
    await Promise.allSettled([result])
    this.#externalCalls--
    await delivered
    return result
  }

  readonly #enter = (): void => {
    if (this.#isEnded) return
    this.#defer(this.#enter)
    this.#isInside = true
    if (this.#externalCalls > 0) return
    try {
      this.#step()
    } catch (error) {
      this.fail(error)
    }
  }

  readonly #leave = (): void => {
    this.#isInside = false
    if (!this.#isEnded) this.#defer(this.#leave)
    for (const run of this.#onLeave.splice(0)) run()
  }

  #step(): void {
    const sim = this.#sim
    this.#hasWoken = false
    if (sim.runWhile(sim.now + STEP_MS, () => this.#hasWoken)) this.#activeAt = sim.now
    if (sim.now - this.#activeAt < IDLE_MS_MAX) return
    this.#activeAt = sim.now
    for (const { isAlive } of this.#pending) if (isAlive()) return
    throw new Error(
      'the program is stuck: it is waiting for something outside the simulation, for a ' +
        `killed client, or for a promise that never settles. ${ADVICE}`
    )
  }
}

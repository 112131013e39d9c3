import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, suspend, Task, within } from '../../../base/platform/coroutine.ts'
import { realClock, realTimers } from '../../../base/platform/system.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { MayHold } from '../../../client/routing/calls/types.ts'
import { type OutputTarget, ResponseOutput } from './response-output.ts'

/** Smaller results are not counted: they take less memory than their requests. */
const UNCOUNTED_BYTES_MAX = 2 * 1024

export const NO_BUDGET = failure(
  'overloaded',
  'the node holds too many unsent responses, and could not take another large one in time; retry ' +
    'later or with a longer timeout'
)

interface Read<O> {
  readonly timeoutMs: number
  /**
   * Starts an attempt, which reports the size of its result to `mayHold`. If that returns false,
   * the attempt must end without any effect. Its outcome is then ignored.
   */
  start(timeoutMs: number, mayHold: MayHold, finish: (outcome: O) => void): Cancel
  /** Whether an attempt may have written something, so that it must not be repeated. */
  readonly mayHaveWritten?: (outcome: O) => boolean
  done(outcome: O): void
  fail(failed: Failure): void
}

/**
 * Runs a request whose result counts against the output budget. The size of a result is unknown
 * until it has been read. So if it does not fit, it is discarded, and the request runs again once
 * that size has been reserved. A request never waits while it holds a part of its result.
 */
export class BudgetedRead<O> {
  readonly #target: OutputTarget
  readonly #read: Read<O>
  readonly #releases: Cancel[] = []
  #output: ResponseOutput | undefined
  #deadline: number
  /** Above 0 if the current attempt was refused. */
  #neededBytes = 0
  #isGranted = false
  #attempts = 0
  #cancel: Cancel = () => {}
  #isCancelled = false

  constructor(target: OutputTarget, read: Read<O>) {
    this.#target = target
    this.#read = read
    this.#deadline = realClock.monotonic() + read.timeoutMs
  }

  /** Undefined unless the result was large enough to be counted. */
  get output(): ResponseOutput | undefined {
    return this.#output
  }

  /** Calls `done` or `fail` once: possibly synchronously, and also after cancellation. */
  start(): Cancel {
    this.#attempt(this.#read.timeoutMs)
    return () => {
      this.#isCancelled = true
      this.#cancel()
    }
  }

  #attempt(timeoutMs: number): void {
    const attempt = ++this.#attempts
    const cancel = this.#read.start(timeoutMs, this.#mayHold, (outcome) => {
      this.#attempts++
      this.#cancel = () => {}
      if (this.#neededBytes === 0 || this.#read.mayHaveWritten?.(outcome)) this.#read.done(outcome)
      else if (this.#isCancelled) this.#read.fail(NO_BUDGET)
      else this.#postpone(this.#output as ResponseOutput)
    })
    if (attempt === this.#attempts) this.#cancel = cancel
  }

  readonly #mayHold: MayHold = (bytes, expectedBytes = bytes) => {
    if (this.#neededBytes > 0) return false
    if (bytes <= UNCOUNTED_BYTES_MAX) return true
    this.#output ??= ResponseOutput.of(this.#target)
    const output = this.#output
    const addedBytes = bytes - output.heldBytes
    if (addedBytes <= 0) return true
    const release = this.#isGranted ? output.reserve(addedBytes) : output.tryReserve(addedBytes)
    if (release === undefined) this.#neededBytes = Math.ceil(Math.max(bytes, expectedBytes))
    else this.#releases.push(release)
    return release !== undefined
  }

  #postpone(output: ResponseOutput): void {
    for (const release of this.#releases.splice(0)) release()
    const waiting = new Task(this.#awaitRoom(output), (remainingMs) => {
      if (remainingMs <= 0) return this.#read.fail(NO_BUDGET)
      this.#neededBytes = 0
      this.#isGranted = true
      this.#attempt(remainingMs)
    })
    this.#cancel = () => waiting.end(0)
    output.onEnd(this.#cancel)
    waiting.start()
  }

  /** Returns the time that is left for the next attempt. */
  *#awaitRoom(output: ResponseOutput): Coroutine<number> {
    if (output.isPipelined) {
      yield* suspend((done) => output.whenFirst(done))
      // The timeout of a pipelined request does not include the time for earlier responses.
      this.#deadline = realClock.monotonic() + this.#read.timeoutMs
    }
    const grant = suspend<Cancel>((done) => output.wait(this.#neededBytes, done))
    const release = yield* within(realTimers, this.#deadline - realClock.monotonic(), grant)
    return release === undefined ? 0 : Math.floor(this.#deadline - realClock.monotonic())
  }
}

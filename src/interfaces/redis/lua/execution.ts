import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'

/** A script exceeded a limit. `pcall` does not catch this error. */
export class LimitError extends Error {
  override readonly name = 'LimitError'
}

export const MEMORY_BYTES_MAX = 128 * 1024 * 1024
export const STRING_BYTES_MAX = 16 * 1024 * 1024

/** Each further script of a transaction adds this much to its time limit. */
const MS_PER_SCRIPT = 1
/**
 * How often the limits are checked. A step is about one Lua operation, or the work on 16 bytes of a
 * string.
 */
const STEPS_PER_CHECK = 10_000
/** Calls nested up to this depth cannot fill the stack, even with the longest argument lists. */
const SAFE_DEPTH = 4
/** Passing these as arguments takes 96 KiB of stack. */
const STACK_RESERVE: readonly number[] = Array.from({ length: 12_288 }, () => 0)

/** The call that runs the script. */
interface Caller {
  readonly scriptMsMax: number
  elapsedMs(): number
  checkPace(): void
}

/** The time and memory available to one request. The scripts of a transaction share them. */
export class Budget {
  readonly caller: Caller
  readonly #measure: MeasureUsage
  #addedMs = 0
  #measuredAtMs = 0
  #firstCpuMs: number | undefined
  #lowestHeapBytes = Number.POSITIVE_INFINITY

  constructor(caller: Caller, measure: MeasureUsage) {
    this.caller = caller
    this.#measure = measure
  }

  addScript(): this {
    this.#addedMs += MS_PER_SCRIPT
    return this
  }

  /**
   * Enforces the time and memory limits. Only CPU time counts, so that a busy machine does not make
   * a script fail. Usage is measured at most once per millisecond, so a typical script ends before
   * the first measurement.
   */
  check(): void {
    const { caller } = this
    const elapsedMs = caller.elapsedMs()
    if (elapsedMs - this.#measuredAtMs < 1) return
    this.#measuredAtMs = elapsedMs
    caller.checkPace()
    const { cpuMs, heapBytes, heapBytesMax } = this.#measure()
    this.#firstCpuMs ??= cpuMs
    const { scriptMsMax } = caller
    if (Math.min(elapsedMs, cpuMs - this.#firstCpuMs) > scriptMsMax + this.#addedMs) {
      throw new LimitError(`the script ran for more than ${scriptMsMax} ms`)
    }
    this.#lowestHeapBytes = Math.min(this.#lowestHeapBytes, heapBytes)
    const allowed = Math.min(MEMORY_BYTES_MAX, heapBytesMax / 4)
    if (heapBytes - this.#lowestHeapBytes > allowed) {
      throw new LimitError(
        `the script used more than ${Math.floor(allowed / 2 ** 20)} MiB of memory`
      )
    }
  }
}

/** The position and the budget of the running script. Compiled code calls these methods. */
export class Execution {
  chunkName = ''
  line = 0
  #budget: Budget | undefined
  #steps = STEPS_PER_CHECK
  readonly #callerLines: number[] = []

  run<T>(chunkName: string, budget: Budget, body: () => T): T {
    this.chunkName = chunkName
    this.line = 0
    this.#callerLines.length = 0
    this.#budget = budget
    try {
      return body()
    } finally {
      this.#budget = undefined
    }
  }

  get elapsedMs(): number {
    return this.#budget?.caller.elapsedMs() ?? 0
  }

  /** Every operation whose cost depends on its input must report that cost here. */
  charge(steps: number): void {
    this.#steps -= steps
    if (this.#steps < 0) this.check()
  }

  /** Accounts for a string that is about to be read or built. */
  chargeBytes(bytes: number): void {
    checkStringLength(bytes)
    this.charge(1 + (bytes >>> 4))
  }

  check(): void {
    this.#steps = STEPS_PER_CHECK
    this.#budget?.check()
  }

  enter(steps: number): void {
    this.charge(steps)
    this.#callerLines.push(this.line)
  }

  leave(): void {
    this.line = this.#callerLines.pop() ?? 0
  }

  /** The prefix of an error message. Level 1 is the running function and level 2 its caller. */
  position(level = 1): string {
    const line = level === 1 ? this.line : this.#callerLines.at(1 - level)
    return line === undefined || line === 0 ? '' : `${this.chunkName}:${line}: `
  }

  /**
   * Forces a stack overflow now if the stack is nearly full, so that none happens halfway through a
   * Redis command.
   */
  reserveStack(): void {
    if (this.#callerLines.length > SAFE_DEPTH)
      Reflect.apply(Function.prototype, null, STACK_RESERVE)
  }
}

export function checkStringLength(bytes: number): void {
  if (bytes <= STRING_BYTES_MAX) return
  throw new LimitError(
    `a string of the script has ${bytes} bytes; the maximum is ${STRING_BYTES_MAX}`
  )
}

/** Scripts are synchronous and cannot start other scripts, so one instance serves the process. */
export const execution = new Execution()

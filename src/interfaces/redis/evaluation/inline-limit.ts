import type { Clock } from '../../../base/platform/clock.ts'
import type { MeasureUsage } from '../../../base/platform/resource-usage.ts'
import type { Call, Unevaluated } from '../../../client/redis/call.ts'

/**
 * The outcome of a call that takes too long for the event loop. Compare it by identity. A sender
 * that gets it evaluates the call itself.
 */
export const TOO_SLOW: Unevaluated = { type: 'elsewhere' }

const ELAPSED_MS_MAX = 30
/** CPU time counts from here on, so that short calls do not pay for measuring it. */
const UNMEASURED_MS = 5
/** On a busy machine, a call is slow only once it has also used this much CPU time. */
const CPU_MS_MAX = 20
/**
 * Storing long arguments often triggers a garbage collection, and gets extra time for it. Passing
 * them to a worker and back would take the event loop as long, and several times their memory.
 */
const LONG_ARGUMENT = { bytesMin: 64 * 1024, bytesPerMs: 16 * 1024 } as const
/** These commands do more with a long argument than copy it. */
const PARSING_COMMAND = /^(eval|fcall|function|script|restore)/i

interface Deps {
  readonly clock: Clock
  readonly measure: MeasureUsage
}

/** Decides when a call must leave the event loop. Its time counts from the first check. */
export class InlineLimit {
  readonly #deps: Deps
  readonly #unitsMax: number
  readonly #call: Call
  #copyingMs: number | undefined
  #startedAt: number | undefined
  #firstCpuMs: number | undefined

  constructor(deps: Deps, unitsMax: number, call: Call) {
    this.#call = call
    this.#deps = deps
    this.#unitsMax = unitsMax
  }

  get admitsNothing(): boolean {
    return this.#unitsMax === 0
  }

  isExceeded(workUnits: number): boolean {
    if (workUnits >= this.#unitsMax) return true
    const { clock, measure } = this.#deps
    const now = clock.monotonic()
    this.#startedAt ??= now
    const elapsedMs = now - this.#startedAt
    if (elapsedMs < UNMEASURED_MS) return false
    this.#firstCpuMs ??= measure().cpuMs
    this.#copyingMs ??= copyingMsOf(this.#call)
    if (elapsedMs < ELAPSED_MS_MAX + this.#copyingMs) return false
    return measure().cpuMs - this.#firstCpuMs >= CPU_MS_MAX
  }
}

function copyingMsOf({ commands }: Call): number {
  let bytes = 0
  for (const argv of commands) {
    if (PARSING_COMMAND.test(argv[0] ?? '')) return 0
    for (const { length } of argv) if (length >= LONG_ARGUMENT.bytesMin) bytes += length
  }
  return bytes / LONG_ARGUMENT.bytesPerMs
}

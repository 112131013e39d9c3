import fs from 'node:fs'
import type { Clock, MachineBoot, Timers } from './clock.ts'
import type { Random } from './random.ts'
import { SuspendAwareClock } from './suspensions.ts'

type Task = () => void

/** What asks for more each time it runs shall not keep the network waiting for ever. */
const TASKS_PER_TURN_MAX = 10_000

/**
 * The end of a turn of the event loop. Once the inputs that have already arrived were handled, it
 * runs what is to be done `soon`, what that asks for in its turn, and `last` what carries the
 * outcome away. If each step took a turn of its own, the loop would look for inputs in between, and
 * what it finds would make turns, writes and wake-ups of its own: less would share them.
 */
export class TurnEnd {
  readonly #defer: (run: Task) => void
  readonly #soon: Task[] = []
  readonly #last: Task[] = []
  #isScheduled = false

  /** `later` calls back once what has arrived was handled, never at once. */
  constructor(defer: (run: Task) => void) {
    this.#defer = defer
  }

  /** See Timers.soon. */
  soon(run: Task): void {
    this.#soon.push(run)
    this.#schedule()
  }

  /** Calls `run` when nothing is left to be done soon. */
  last(run: Task): void {
    this.#last.push(run)
    this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#defer(() => this.#run())
  }

  #run(): void {
    try {
      for (let left = TASKS_PER_TURN_MAX; left > 0; left--) {
        const run = this.#soon.shift() ?? this.#last.shift()
        if (run === undefined) break
        run()
      }
    } finally {
      this.#isScheduled = false
      if (this.#soon.length + this.#last.length > 0) this.#schedule()
    }
  }
}

/** Of the process. */
const elapsedTime = new SuspendAwareClock({
  running: () => performance.now(),
  wall: () => Date.now(),
  uptime: systemUptime()
})

export const realClock: Clock = {
  monotonic: () => elapsedTime.elapsed(),
  wall: () => Date.now()
}

/** In ms, suspensions included; undefined where nobody tells, as in browsers. */
function systemUptime(): (() => number) | undefined {
  // Bundlers put an object of their own in its place, or undefined.
  const { process }: { readonly process?: Partial<NodeJS.Process> } = globalThis
  const os = process?.getBuiltinModule?.('node:os')
  return os === undefined ? undefined : () => os.uptime() * 1_000
}

/** Above it setTimeout fires at once. */
const DELAY_MS_MAX = 0x7fff_ffff

/**
 * Of the process. Node.js runs what setImmediate is given after the I/O events that wait already;
 * browsers have a message channel for the same.
 */
export const turnEnd = new TurnEnd(
  'setImmediate' in globalThis ? (run) => void setImmediate(run) : deferByMessageChannel()
)

/** Timers of the process. */
export const realTimers: Timers = {
  after: (delayMs, run) => {
    const timer = setTimeout(run, Math.min(DELAY_MS_MAX, Math.max(0, delayMs)))
    return () => clearTimeout(timer)
  },
  soon: (run) => turnEnd.soon(run)
}

function deferByMessageChannel(): (run: () => void) => void {
  const due: (() => void)[] = []
  const { port1, port2 } = new MessageChannel()
  port1.addEventListener('message', () => due.shift()?.())
  port1.start()
  return (run) => {
    due.push(run)
    port2.postMessage(0)
  }
}

/** WebCrypto hands out no more at once. */
const RANDOM_BYTES_PER_CALL_MAX = 65_536
const RANDOM_POOL_WORDS = 256

/** Unpredictable numbers, fit for identities. `fork` gives the same source: there is no seed. */
export function systemRandom(): Random {
  // Asking the system takes 100 times as long as a number does.
  const words = new Uint32Array(RANDOM_POOL_WORDS)
  let next = RANDOM_POOL_WORDS
  const draw = (): number => {
    if (next === RANDOM_POOL_WORDS) {
      crypto.getRandomValues(words)
      next = 0
    }
    return words[next++] as number
  }
  const random: Random = {
    below: (bound) => {
      // What is left over at the top of the range would favour small numbers: draw again.
      const limit = 0x1_0000_0000 - (0x1_0000_0000 % bound)
      let value = draw()
      while (value >= limit) value = draw()
      return value % bound
    },
    bytes: (length) => {
      const out = new Uint8Array(length)
      for (let i = 0; i < length; i += RANDOM_BYTES_PER_CALL_MAX) {
        crypto.getRandomValues(out.subarray(i, i + RANDOM_BYTES_PER_CALL_MAX))
      }
      return out
    },
    fork: () => random
  }
  return random
}

/** In /proc/PID/stat times are in hundredths of a second on every machine that runs Node.js. */
const TICK_MS = 10
/** Counted from behind the name in brackets, which may hold anything. */
const START_TIME_FIELD = 19
const ID_DIGITS = 12

/**
 * Of Linux; undefined elsewhere, and where /proc does not tell. /proc/uptime would, but in some
 * containers it counts from their start.
 */
export function machineBoot(): MachineBoot | undefined {
  try {
    const name = fs.readFileSync('/proc/sys/kernel/random/boot_id', 'latin1')
    const stat = fs.readFileSync('/proc/self/stat', 'latin1')
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
    const id = Number.parseInt(name.replaceAll('-', '').slice(0, ID_DIGITS), 16)
    const uptimeAtStartMs = Number(fields[START_TIME_FIELD]) * TICK_MS
    return id > 0 && uptimeAtStartMs > 0 ? { id, uptimeAtStartMs } : undefined
  } catch {
    return undefined
  }
}

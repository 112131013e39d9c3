import type { Clock, MachineBoot, Timers } from './clock.ts'
import type { Random } from './random.ts'
import { SuspendAwareClock } from './suspensions.ts'

type Task = () => void

/** Prevents a task that keeps scheduling more tasks from starving network I/O. */
const TASKS_PER_TURN_MAX = 10_000

/**
 * Runs tasks at the end of an event-loop turn: first the `soon` tasks, including those that they
 * schedule, then the `last` tasks, which send the output. If each step took its own turn, new input
 * would be handled in between, and batches would be smaller.
 */
export class TurnEnd {
  readonly #defer: (run: Task) => void
  readonly #soon: Task[] = []
  readonly #last: Task[] = []
  #isScheduled = false

  /** `defer` must run its argument asynchronously, after pending input. */
  constructor(defer: (run: Task) => void) {
    this.#defer = defer
  }

  soon(run: Task): void {
    this.#soon.push(run)
    this.#schedule()
  }

  last(run: Task): void {
    this.#last.push(run)
    this.#schedule()
  }

  nextTurn(run: Task): void {
    this.last(() => this.#defer(() => this.soon(run)))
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

/**
 * The edge runtime of Next.js and Vercel defines `setImmediate`, `MessageChannel` and the functions
 * of `process`, but they throw.
 */
export const IS_EDGE_RUNTIME = 'EdgeRuntime' in globalThis

const elapsedTime = new SuspendAwareClock({
  running: () => performance.now(),
  wall: () => Date.now(),
  uptime: systemUptime()
})

export const realClock: Clock = {
  monotonic: elapsedTime.elapsed.bind(elapsedTime),
  wall: () => Date.now()
}

/** Returns a function that reads the uptime in ms, or undefined if `node:os` is unavailable. */
function systemUptime(): (() => number) | undefined {
  // Bundlers replace `process` with a stub or with undefined.
  const { process }: { readonly process?: Partial<NodeJS.Process> } = globalThis
  const os = IS_EDGE_RUNTIME ? undefined : process?.getBuiltinModule?.('node:os')
  return os === undefined ? undefined : () => os.uptime() * 1_000
}

/** The longest delay that setTimeout supports. With a longer one, it fires immediately. */
const DELAY_MS_MAX = 0x7fff_ffff

const defer = chooseDefer()

export const turnEnd = new TurnEnd(defer)
export const realTimers: Timers = timersOf(turnEnd)

/**
 * Timers that share no task queue with others. An edge runtime lets a callback use only the sockets
 * of the request that scheduled it.
 */
export const separateTimers = (): Timers => timersOf(new TurnEnd(defer))

function timersOf(tasks: TurnEnd): Timers {
  return {
    after: (delayMs, run) => {
      const timer = setTimeout(run, Math.min(DELAY_MS_MAX, Math.max(0, delayMs)))
      return () => clearTimeout(timer)
    },
    soon: (run) => tasks.soon(run),
    afterOutput: (run) => tasks.last(run),
    nextTurn: (run) => tasks.nextTurn(run)
  }
}

/** Returns a function that runs a task after pending I/O events. */
function chooseDefer(): (run: Task) => void {
  // The build of Next.js warns about a direct use of MessageChannel.
  const globals: Partial<typeof globalThis> = IS_EDGE_RUNTIME ? {} : globalThis
  const { MessageChannel: Channel } = globals
  if (globals.setImmediate !== undefined) return (run) => void setImmediate(run)
  if (Channel !== undefined) return (run) => deferByMessage(new Channel(), run)
  return (run) => void setTimeout(run, 0)
}

/** Browsers delay timers in background tabs, but not messages. */
function deferByMessage({ port1, port2 }: InstanceType<typeof MessageChannel>, run: Task): void {
  port1.addEventListener('message', () => {
    port1.close()
    run()
  })
  port1.start()
  port2.postMessage(0)
}

/** The limit of `crypto.getRandomValues`. */
const RANDOM_BYTES_PER_CALL_MAX = 65_536
const RANDOM_POOL_WORDS = 256

/** Cryptographically secure random numbers. There is no seed, so `fork` returns the same stream. */
export function systemRandom(): Random {
  // Taking a number from a pool is 100 times faster than a call of getRandomValues.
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
      // Rejection sampling avoids modulo bias.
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

/** The unit of times in /proc/PID/stat on every architecture that runs Node.js. */
const TICK_MS = 10
/** The index of `starttime` among the fields that follow the process name in /proc/PID/stat. */
const START_TIME_FIELD = 19
const ID_DIGITS = 12

/**
 * Reads the boot id and this process's start time from Linux's /proc; undefined if that fails.
 * /proc/uptime is not used because some containers count it from their own start.
 */
export function machineBoot(): MachineBoot | undefined {
  try {
    // Not a static import, because browser bundles of the client include this file.
    const fs = process.getBuiltinModule('node:fs')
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

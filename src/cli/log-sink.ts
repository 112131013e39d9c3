import { Buffer } from 'node:buffer'
import { constants, fstatSync, openSync, writeSync } from 'node:fs'
import process from 'node:process'
import { isatty } from 'node:tty'
import { formatLogEntry } from './log-format.ts'

/** Lines that the reader does not take wait; the oldest of more than this are dropped. */
const BUFFERED_BYTES_MAX = 256 * 1024
const RETRY_MS = 100
/** At the end of the process a reader has this long to take something, */
const END_IDLE_MS = 500
/** and this long to take everything. */
const END_MS_MAX = 3_000
const END_POLL_MS = 10

export interface LogSinkOptions {
  /**
   * Writes without waiting. Returns how many bytes were taken; throws EAGAIN while the reader is
   * behind, and anything else where it is gone or a disk is full.
   */
  readonly write: (bytes: Uint8Array) => number
  /** The line that stands where `lines` were dropped. */
  readonly formatDropNotice: (lines: number) => string
  /** Calls `run` after `ms`, unless the process has ended by then. */
  readonly schedule: (run: () => void, ms: number) => void
}

/** `later`: the reader is behind. `refused`: nobody takes anything, as with a full disk. */
type FlushResult = 'all' | 'later' | 'refused'

/**
 * Writes lines, and never waits for whoever reads them: a node must go on when its log is not read.
 * The latest lines are kept and written as soon as they are taken again.
 */
export class LogSink {
  readonly #options: LogSinkOptions
  readonly #buffer: Buffer[] = []
  #bufferedBytes = 0
  /** The first of `#waiting` is the rest of a line: its beginning is written. */
  #isPartial = false
  #dropped = 0
  #unreported = 0
  #isRetrying = false

  constructor(options: LogSinkOptions) {
    this.#options = options
  }

  /** Lines dropped since the start. */
  get dropped(): number {
    return this.#dropped
  }

  write(line: string): void {
    this.#add(Buffer.from(line), this.#buffer.length)
    this.#flush()
    this.#dropOldest()
    this.#retryLater()
  }

  /**
   * Before the process ends, as nothing runs afterwards: waits for the reader as long as it reads,
   * three seconds at most.
   */
  end(): void {
    const deadline = performance.now() + END_MS_MAX
    let idleDeadline = 0
    let previousBytes = Number.POSITIVE_INFINITY
    while (this.#flush() === 'later') {
      const now = performance.now()
      if (this.#bufferedBytes < previousBytes) idleDeadline = Math.min(now + END_IDLE_MS, deadline)
      previousBytes = this.#bufferedBytes
      if (now >= idleDeadline) return
      Atomics.wait(SLEEP_CELL, 0, 0, END_POLL_MS)
    }
  }

  #add(bytes: Buffer, index: number): void {
    this.#buffer.splice(index, 0, bytes)
    this.#bufferedBytes += bytes.length
  }

  #flush(): FlushResult {
    for (;;) {
      const isNotice = this.#unreported > 0 && !this.#isPartial
      const next = isNotice
        ? Buffer.from(this.#options.formatDropNotice(this.#unreported))
        : this.#buffer[0]
      if (next === undefined) return 'all'
      const written = this.#tryWrite(next)
      if (typeof written === 'string') return written
      if (isNotice) {
        this.#add(next, 0)
        this.#unreported = 0
      }
      this.#bufferedBytes -= written
      this.#isPartial = written < next.length
      if (this.#isPartial) this.#buffer[0] = next.subarray(written)
      else this.#buffer.shift()
    }
  }

  #tryWrite(bytes: Buffer): number | 'later' | 'refused' {
    try {
      return this.#options.write(bytes)
    } catch (error) {
      if (!(error instanceof Error && 'code' in error)) throw error
      return error.code === 'EAGAIN' ? 'later' : 'refused'
    }
  }

  /** The latest line stays, however long it is: it may say why the process ends. */
  #dropOldest(): void {
    const first = this.#isPartial ? 1 : 0
    let count = 0
    while (this.#bufferedBytes > BUFFERED_BYTES_MAX && first + count < this.#buffer.length - 1) {
      this.#bufferedBytes -= this.#buffer[first + count]?.length ?? 0
      count++
    }
    this.#buffer.splice(first, count)
    this.#dropped += count
    this.#unreported += count
  }

  #retryLater(): void {
    if (this.#isRetrying || this.#bufferedBytes === 0) return
    this.#isRetrying = true
    this.#options.schedule(() => {
      this.#isRetrying = false
      this.#flush()
      this.#retryLater()
    }, RETRY_MS)
  }
}

const SLEEP_CELL = new Int32Array(new SharedArrayBuffer(4))

type Descriptor = 1 | 2

const sinks = new Map<Descriptor, LogSink>()

/** Lines to standard output (1) or standard error (2), for which this process never waits. */
export function sinkFor(descriptor: Descriptor): LogSink {
  const existing = sinks.get(descriptor)
  if (existing !== undefined) return existing
  const schedule = (run: () => void, ms: number): void => {
    setTimeout(run, ms).unref()
  }
  const formatDropNotice = dropNoticeFormatter(isatty(descriptor))
  const sink = new LogSink({ write: nonBlockingWriter(descriptor), formatDropNotice, schedule })
  sinks.set(descriptor, sink)
  process.on('exit', () => sink.end())
  return sink
}

/** In the form of the log, which is where so much is written. */
function dropNoticeFormatter(isTerminal: boolean): (lines: number) => string {
  const event = 'log lines were dropped'
  return (lines) => {
    const time = Date.now()
    if (isTerminal) return formatLogEntry({ level: 'warn', time, event, fields: { lines } }, false)
    return `${JSON.stringify({ level: 'warn', time, lines, msg: event })}\n`
  }
}

/**
 * A write that takes what there is space for. Whether writes wait is a property of the open pipe or
 * terminal, which other processes use, too: a shell, or a command that was started from here. So it
 * is opened once more for this process where that is possible.
 */
function nonBlockingWriter(descriptor: Descriptor): (bytes: Uint8Array) => number {
  if (fstatSync(descriptor).isFile() || process.platform === 'win32') {
    return (bytes) => writeSync(descriptor, bytes)
  }
  const reopened = reopen(descriptor)
  if (reopened !== undefined) return (bytes) => writeSync(reopened, bytes)
  return (bytes) => {
    const { _handle: handle } = streamOf(descriptor)
    handle?.setBlocking?.(false)
    try {
      return writeSync(descriptor, bytes)
    } finally {
      handle?.setBlocking?.(true)
    }
  }
}

/** Undefined for sockets, for what belongs to another user, and where there is no /proc. */
function reopen(descriptor: Descriptor): number | undefined {
  const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants
  try {
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY)
  } catch {
    return undefined
  }
}

/** What libuv knows of it: Node.js has no other way to change the mode of a descriptor. */
function streamOf(descriptor: Descriptor): {
  readonly _handle?: { setBlocking?(on: boolean): number } | null
} {
  return (descriptor === 1 ? process.stdout : process.stderr) as ReturnType<typeof streamOf>
}

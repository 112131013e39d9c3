import { Buffer } from 'node:buffer'
import process from 'node:process'
import { isatty } from 'node:tty'
import { isError } from '../base/platform/errors.ts'
import { type Descriptor, nonBlockingWriter } from '../base/platform/log-output.ts'
import { formatLogEntry } from './log-format.ts'

/** When more output than this is buffered, the oldest lines are dropped. */
const BUFFERED_BYTES_MAX = 256 * 1024
const RETRY_MS = 100
/** The flush at exit stops when the reader has made no progress for this long. */
const END_IDLE_MS = 500
/** The total time limit of the flush at exit. */
const END_MS_MAX = 3_000
const END_POLL_MS = 10

interface LogSinkOptions {
  /**
   * Writes without blocking and returns the number of bytes written. Throws EAGAIN while the pipe
   * is full, and other errors if the reader has exited or the disk is full.
   */
  readonly write: (bytes: Uint8Array) => number
  readonly formatDropNotice: (lines: number) => string
  /** Calls `run` after `ms`, without keeping the process alive. */
  readonly schedule: (run: () => void, ms: number) => void
}

/** `all`: fully written. `later`: the pipe is full (EAGAIN). `refused`: any other write error. */
type FlushResult = 'all' | 'later' | 'refused'

const SLEEP_CELL = new Int32Array(new SharedArrayBuffer(4))

const sinks = new Map<Descriptor, LogSink>()

/**
 * Writes lines without blocking, because a node must keep running when its log is not being read.
 * The newest lines are buffered until the reader catches up.
 */
export class LogSink {
  readonly #options: LogSinkOptions
  readonly #buffer: Buffer[] = []
  #bufferedBytes = 0
  /** Whether `#buffer[0]` is the remainder of a partly written line. */
  #isPartial = false
  #dropped = 0
  #unreported = 0
  #isRetrying = false

  constructor(options: LogSinkOptions) {
    this.#options = options
  }

  get dropped(): number {
    return this.#dropped
  }

  write(line: string): void {
    this.#add(Buffer.from(line), this.#buffer.length)
    this.#flush()
    this.#dropOldest()
    this.#retryLater()
  }

  /** Flushes at process exit. Blocks while the reader makes progress, up to END_MS_MAX. */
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
      if (!(isError(error) && 'code' in error)) throw error
      return error.code === 'EAGAIN' ? 'later' : 'refused'
    }
  }

  /** Drops lines until the buffer fits its limit. Keeps the newest line: it may explain a crash. */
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

/** Returns the shared sink for standard output (1) or standard error (2). */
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

function dropNoticeFormatter(isTerminal: boolean): (lines: number) => string {
  const event = 'log lines were dropped'
  return (lines) => {
    const time = Date.now()
    if (isTerminal) return formatLogEntry({ level: 'warn', time, event, fields: { lines } }, false)
    return `${JSON.stringify({ level: 'warn', time, lines, msg: event })}\n`
  }
}

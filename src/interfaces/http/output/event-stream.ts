import type { ServerResponse } from 'node:http'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realTimers } from '../../../base/platform/system.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { Source } from '../../backend/backend.ts'
import type { HttpReply } from '../exchange.ts'
import { probeOnHalfClose } from '../half-close.ts'
import { failureResponse, sendError } from '../response.ts'
import type { ResponseOutput } from './response-output.ts'
import type { EventPart } from './watch-events.ts'
import { WatchOutput } from './watch-output.ts'

/** Backpressure is checked after each chunk of this size. */
const CHUNK_CHARACTERS = 64 * 1024
/** A client that reads nothing for this long is disconnected; it can resume from its cursor. */
const STALLED_MS_MAX = 30_000
/** The delay before retrying a watch that failed to start. */
const RETRY_MS = 1_000
/**
 * Temporary failures. They are reported inside a stream with status 200, because a browser's
 * EventSource does not reconnect after an error status.
 */
const TRANSIENT_CODES: ReadonlySet<string> = new Set(['unavailable', 'timeout', 'overloaded'])
const HEADERS = {
  'content-type': 'text/event-stream',
  'cache-control': 'no-store',
  // Stops nginx from buffering events.
  'x-accel-buffering': 'no'
} as const

/** Returns undefined while the node is starting. A source never pauses or fails within an event. */
export type OpenEvents = (
  output: WatchOutput,
  onUpdate: () => void
) => Source<EventPart> | undefined

interface EventStreamOptions {
  readonly output: () => ResponseOutput
  readonly open: OpenEvents
  readonly onEnd: () => void
}

/** Writes the server-sent events of a watch or a feed, as fast as its client reads them. */
export class EventStream {
  readonly #reply: HttpReply
  readonly #response: ServerResponse
  readonly #options: EventStreamOptions
  readonly #output: WatchOutput
  #source: Source<EventPart> | undefined
  #stopTimer: Cancel = () => {}
  #hasSentEvent = false
  #isClosed = false
  #isStalled = false

  constructor(reply: HttpReply, options: EventStreamOptions) {
    this.#reply = reply
    this.#response = reply.raw
    this.#options = options
    this.#output = new WatchOutput(options.output, reply.raw)
  }

  begin(): void {
    this.#response.on('close', () => this.#close())
    this.#response.on('drain', () => this.flush())
    // The timeout fires only while no bytes are sent, so a slow but active reader stays connected.
    this.#response.on('timeout', () => {
      if (this.#isStalled) this.#response.destroy()
    })
    probeOnHalfClose(this.#response, () => {
      if (!this.#isClosed && !this.#isBackpressured()) this.#write(':\n\n')
    })
    // A pipelined watch could not send its changes, so it starts after the earlier responses.
    if (this.#response.socket !== null) this.#start()
    else {
      const output = this.#options.output()
      output.onEnd(() => this.#close())
      output.whenFirst(() => this.#start())
    }
  }

  #start(): void {
    if (this.#isClosed) return
    const source = this.#options.open(this.#output, () => this.flush())
    this.#source = source
    if (source === undefined) this.#retryLater()
    else {
      source.start()
      this.flush()
    }
  }

  /** Schedules a new attempt to start the watch, and sends an SSE comment as a keep-alive. */
  #retryLater(): void {
    this.#source?.close()
    this.#source = undefined
    if (!this.#isBackpressured()) this.#write(': waiting for the cluster\n\n')
    this.#stopTimer = realTimers.after(RETRY_MS, () => this.#start())
  }

  flush(): void {
    const source = this.#source
    if (source === undefined || this.#isClosed) return
    const isFlushed = !this.#isBackpressured() && this.#writeEvents(source)
    this.#output.countUnsent()
    if (!isFlushed) return
    if (source.isComplete) return this.end()
    const failed = source.failure
    if (failed === undefined) return
    if (!this.#hasSentEvent && TRANSIENT_CODES.has(failed.code)) this.#retryLater()
    else this.fail(failed)
  }

  /** Returns false if it had to stop before the last event. */
  #writeEvents(source: Source<EventPart>): boolean {
    let text = ''
    for (let part = source.take(); part !== undefined; part = source.take()) {
      this.#hasSentEvent = true
      const [head, data] = part
      if (typeof data !== 'string') {
        this.#write(text + head)
        this.#output.writeLarge(data, () => this.flush())
        this.#startStallTimeout()
        return false
      }
      text += head + data
      if (text.length < CHUNK_CHARACTERS) continue
      this.#write(text)
      text = ''
      if (this.#isBackpressured()) return false
    }
    if (text !== '') this.#write(text)
    return true
  }

  /**
   * Ends the stream with an `error` event. If the failure is permanent and no headers were sent
   * yet, responds with an HTTP error instead.
   */
  fail(failed: Failure): void {
    if (this.#isClosed) return
    if (!this.#response.headersSent && !TRANSIENT_CODES.has(failed.code)) {
      this.#close()
      sendError(this.#reply, failed)
      return
    }
    this.#reply.errorCode = failed.code
    const { body } = failureResponse(failed)
    this.#write(`event: error\ndata: ${JSON.stringify(body)}\n\n`)
    this.end()
  }

  end(): void {
    if (this.#isClosed) return
    this.#sendHeaders()
    this.#close()
    this.#output.end()
  }

  #isBackpressured(): boolean {
    if (!this.#response.writableNeedDrain && !this.#output.isInEvent) return false
    this.#startStallTimeout()
    return true
  }

  #startStallTimeout(): void {
    if (this.#isStalled) return
    this.#isStalled = true
    this.#response.setTimeout(STALLED_MS_MAX)
  }

  #write(text: string): void {
    if (this.#isStalled) {
      this.#isStalled = false
      this.#response.setTimeout(0)
    }
    this.#sendHeaders()
    this.#response.write(text)
  }

  #sendHeaders(): void {
    if (!this.#response.headersSent) startEventStream(this.#reply)
  }

  #close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#stopTimer()
    this.#source?.close()
    this.#options.onEnd()
  }
}

export function startEventStream(reply: HttpReply): ServerResponse {
  return reply.raw.writeHead(200, HEADERS)
}

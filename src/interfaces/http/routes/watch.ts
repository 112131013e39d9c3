import type { ServerResponse } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realTimers } from '../../../base/platform/system.ts'
import { Holdings } from '../../../base/protocol/access/holdings.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/partitioning.ts'
import { keyAfter } from '../../../base/protocol/scan.ts'
import { groupsOf } from '../../../client/arguments.ts'
import type { OpenWatch } from '../../../client/operations/watches/initial-watcher.ts'
import type { PollSender, Sender } from '../../../client/operations/watches/watch-polls.ts'
import type { WatchSpec } from '../../../client/operations/watches/watcher.ts'
import { usageOf } from '../../../core/server/shares/shares.ts'
import type { BackendOf } from '../access/http-access.ts'
import { API } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import { probeOnHalfClose } from '../half-close.ts'
import { recordErrorCode } from '../metrics.ts'
import { ResponseOutput, targetOf } from '../output/response-output.ts'
import { SharedPolls } from '../output/shared-polls.ts'
import { formatEvent } from '../output/watch-events.ts'
import { WatchOutput } from '../output/watch-output.ts'
import { rangeOf } from '../ranges.ts'
import { requestReader } from '../request.ts'
import { errorResponseOf, sendError } from '../response.ts'
import { traceOf } from '../tracing.ts'
import { decodeUrlKey, type Encoding } from '../url-keys.ts'

const WATCHES_MAX = 1_200
const TOO_MANY = `this node has reached its limit of ${WATCHES_MAX} open watches; use another node`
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

const read = requestReader(API.watch)

export class WatchRoutes {
  readonly #backend: BackendOf
  readonly #streams = new Set<EventStream>()
  readonly #byPrincipal = new Holdings()
  readonly #polls = new SharedPolls(realTimers)
  #isClosed = false

  constructor(backend: BackendOf) {
    this.#backend = backend
  }

  watch(request: FastifyRequest, reply: FastifyReply): void {
    const { query, headers, timeoutMs } = read(request)
    const { encoding, initial } = query
    const from = headers['last-event-id'] ?? query.from
    const spec = { ...watchTarget(query, encoding), timeoutMs, from, initial }
    if (request.method === 'HEAD') {
      // Bypass Fastify, which would add a Content-Length that the real stream does not have.
      startEventStream(reply).end()
      return
    }
    const { shares, caller } = this.#backend(request)
    const principal = caller?.principal ?? ''
    const stream = new EventStream(reply, {
      encoding,
      output: () => ResponseOutput.of(targetOf(this.#backend(request).output, reply.raw)),
      watch: (sendWithinBudget, onUpdate) => {
        const sendPoll: PollSender = (poll, send, done) =>
          sendWithinBudget(poll, (each, finish) => this.#polls.send(each, send, finish), done)
        const senders = { sendPoll, sendScan: sendWithinBudget }
        return this.#backend(request).watch({ ...spec, ...senders }, onUpdate, traceOf(request))
      },
      onEnd: () => {
        if (this.#streams.delete(stream)) this.#byPrincipal.add(principal, -1)
      }
    })
    const usage = usageOf('HTTP watches', WATCHES_MAX, this.#byPrincipal)
    const refusal = shares?.refusal(usage, principal)
    if (this.#isClosed) stream.end()
    else if (usage.used >= WATCHES_MAX) stream.fail(failure('overloaded', TOO_MANY))
    else if (refusal !== undefined) stream.fail(failure('overloaded', refusal))
    else {
      this.#streams.add(stream)
      this.#byPrincipal.add(principal, 1)
      stream.begin()
    }
  }

  /** Ends all streams. Clients can resume on another node. */
  end(): void {
    this.#isClosed = true
    for (const stream of [...this.#streams]) stream.end()
  }
}

interface EventStreamOptions {
  readonly encoding: Encoding
  readonly output: () => ResponseOutput
  /** Returns undefined while the node is starting. */
  readonly watch: (send: Sender, onUpdate: () => void) => OpenWatch | undefined
  readonly onEnd: () => void
}

class EventStream {
  readonly #reply: FastifyReply
  readonly #response: ServerResponse
  readonly #options: EventStreamOptions
  readonly #output: WatchOutput
  #watcher: OpenWatch | undefined
  #stopTimer: Cancel = () => {}
  #headersSent = false
  #hasSentEvent = false
  #isClosed = false
  #isStalled = false

  constructor(reply: FastifyReply, options: EventStreamOptions) {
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
    const watcher = this.#options.watch(this.#output.send, () => this.flush())
    this.#watcher = watcher
    if (watcher === undefined) this.#retryLater()
    else {
      watcher.start()
      this.flush()
    }
  }

  /** Schedules a new attempt to start the watch, and sends an SSE comment as a keep-alive. */
  #retryLater(): void {
    this.#watcher?.close()
    this.#watcher = undefined
    if (!this.#isBackpressured()) this.#write(': waiting for the cluster\n\n')
    this.#stopTimer = realTimers.after(RETRY_MS, () => this.#start())
  }

  flush(): void {
    const watcher = this.#watcher
    if (watcher === undefined || this.#isClosed) return
    const isComplete = !this.#isBackpressured() && this.#writeEvents(watcher)
    this.#output.countUnsent()
    if (!isComplete) return
    const failed = watcher.failure
    if (failed === undefined) return
    if (!this.#hasSentEvent && TRANSIENT_CODES.has(failed.code)) this.#retryLater()
    else this.fail(failed)
  }

  /** Returns false if it had to stop before the last event. */
  #writeEvents(watcher: OpenWatch): boolean {
    let text = ''
    for (let item = watcher.take(); item !== undefined; item = watcher.take()) {
      this.#hasSentEvent = true
      const [head, data] = formatEvent(item, this.#options.encoding)
      if (item.type === 'change') this.#output.onTaken(item.change)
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
    this.#output.onTaken(undefined)
    if (text !== '') this.#write(text)
    return true
  }

  /**
   * Ends the stream with an `error` event. If the failure is permanent and no headers were sent
   * yet, responds with an HTTP error instead.
   */
  fail(failed: Failure): void {
    if (this.#isClosed) return
    if (!this.#headersSent && !TRANSIENT_CODES.has(failed.code)) {
      this.#close()
      sendError(this.#reply, failed)
      return
    }
    recordErrorCode(this.#response, failed.code)
    const { body } = errorResponseOf(failed)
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
    if (this.#headersSent) return
    this.#headersSent = true
    startEventStream(this.#reply)
  }

  #close(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#stopTimer()
    this.#watcher?.close()
    this.#options.onEnd()
  }
}

export function startEventStream(reply: FastifyReply): ServerResponse {
  reply.hijack()
  return reply.raw.writeHead(200, { ...pendingHeaders(reply), ...HEADERS })
}

/** Returns the headers set by hooks, which Fastify does not send for a hijacked reply. */
function pendingHeaders(reply: FastifyReply): Readonly<Record<string, string>> {
  return Object.fromEntries(Object.entries(reply.getHeaders()).map(([k, v]) => [k, String(v)]))
}

function watchTarget(
  { key, prefix }: { readonly key?: string; readonly prefix?: string },
  encoding: Encoding
): Pick<WatchSpec, 'span' | 'groupsOf'> {
  if ((key === undefined) === (prefix === undefined)) {
    throw new BadRequest('give exactly one of key and prefix; an empty prefix watches all keys')
  }
  if (key !== undefined) {
    // The query is already decoded, so escape any literal % before decoding again.
    const bytes = decodeUrlKey(encoding === undefined ? encodeURIComponent(key) : key, encoding)
    return {
      span: { start: bytes, end: keyAfter(bytes) },
      groupsOf: (partitions) => [groupOfPartition(partitionOf(bytes, partitions))]
    }
  }
  const range = rangeOf({ prefix: prefix ?? '' }, encoding)
  return { span: range.span, groupsOf: (partitions) => groupsOf(range, partitions) }
}

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'

/** The number of pipelined reads that run at the same time on a connection, by default. */
const READS_MAX = 32
/**
 * Node.js stops reading a connection while 64 KiB of responses wait for their turn. Each queued
 * request is reported to it as this many bytes, so that it stops for them too.
 */
const QUEUED_REQUEST_BYTES = 1_024

interface PipelineOptions {
  readonly readsMax?: number
  /** Called when a response has been passed to its socket completely. */
  readonly onWritten?: (response: ServerResponse) => void
}

interface Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
}

interface QueuedExchange extends Exchange {
  readonly run: () => void
}

interface ConnectionQueue {
  readonly active: Set<ServerResponse>
  readonly options: PipelineOptions
  reads: number
  /**
   * Whether a request is being served straight from the socket. It has no ServerResponse in
   * `active`.
   */
  isDirect: boolean
  /** The running write, if any. No other request on the connection runs at the same time. */
  write: IncomingMessage | undefined
  readonly waiting: QueuedExchange[]
  /** Dropped once it has ended, because an idle connection would keep its body in memory. */
  last: Exchange | undefined
  hasHadRequest: boolean
  /** Called after the last response is sent. Set when the connection can take no more requests. */
  onDrained: (() => void) | undefined
}

/**
 * Orders the pipelined requests of each connection (RFC 9112, 9.3.2). A write waits for all earlier
 * requests and blocks all later ones; adjacent reads run concurrently. Otherwise a later request
 * could overtake a write whose body is still being read.
 */
export class RequestPipeline {
  readonly #queues = new WeakMap<Socket, ConnectionQueue>()
  readonly #options: PipelineOptions

  constructor(options: PipelineOptions = {}) {
    this.#options = options
  }

  /** Calls `run` as soon as `request` may start, unless the client disconnects first. */
  enqueue(request: IncomingMessage, response: ServerResponse, run: () => void): void {
    const queue = this.#queueOf(request.socket)
    const exchange = { request, response, run }
    queue.last = exchange
    queue.hasHadRequest = true
    if (!request.socket.writable) return
    if (queue.waiting.length === 0 && canStart(queue, request)) start(queue, exchange)
    else {
      queue.waiting.push(exchange)
      addPendingBytes(response, QUEUED_REQUEST_BYTES)
    }
  }

  /**
   * Handles unparsable input on `socket`. Calls `run` after all earlier requests have been
   * answered, because the client matches responses to requests by their order. `needsResponse` is
   * true if the malformed request has no response yet.
   */
  end(socket: Socket, run: (needsResponse: boolean) => void): void {
    const queue = this.#queueOf(socket)
    if (queue.onDrained !== undefined) return
    queue.onDrained = () => run(!wasAnsweredEarly(queue.last))
    if (queue.waiting.at(-1)?.request.complete === false) queue.waiting.pop()
    // Do not wait for the running write if it is the malformed request, because its body will never
    // be complete.
    if (queue.write?.complete === false) notifyDrained(queue)
    else startQueued(queue)
  }

  active(socket: Socket): Iterable<ServerResponse> {
    return this.#queues.get(socket)?.active ?? []
  }

  /** Whether the connection is not being read because of the requests before the latest one. */
  isBacklogged(socket: Socket): boolean {
    const queue = this.#queues.get(socket)
    return queue !== undefined && queue.active.size + queue.waiting.length > 1 && socket.isPaused()
  }

  isIdle(socket: Socket): boolean {
    const queue = this.#queues.get(socket)
    return queue === undefined || (queue.active.size === 0 && !queue.isDirect)
  }

  /**
   * Whether Node.js has answered all requests on `socket` and no output is buffered. False before
   * the first request, which Node.js must parse itself to stop its header timeout.
   */
  isBetweenRequests(socket: Socket): boolean {
    const queue = this.#queues.get(socket)
    if (!queue?.hasHadRequest || queue.active.size > 0) return false
    return (queue.last?.response.closed ?? true) && socket.writable && socket.writableLength === 0
  }

  setDirect(socket: Socket, isDirect: boolean): void {
    this.#queueOf(socket).isDirect = isDirect
  }

  isDirect(socket: Socket): boolean {
    return this.#queues.get(socket)?.isDirect ?? false
  }

  isLastRequestComplete(socket: Socket): boolean {
    return this.#queues.get(socket)?.last?.request.complete ?? true
  }

  #queueOf(socket: Socket): ConnectionQueue {
    return this.#queues.getOrInsertComputed(socket, () => ({
      active: new Set(),
      options: this.#options,
      reads: 0,
      isDirect: false,
      write: undefined,
      waiting: [],
      last: undefined,
      hasHadRequest: false,
      onDrained: undefined
    }))
  }
}

/** Whether the response was sent before the request body had been fully received. */
function wasAnsweredEarly(exchange: Exchange | undefined): boolean {
  return exchange?.request.complete === false && exchange.response.writableEnded
}

function start(queue: ConnectionQueue, { request, response, run }: QueuedExchange): void {
  const reads = isRead(request)
  if (reads) queue.reads++
  else queue.write = request
  queue.active.add(response)
  const { onWritten } = queue.options
  if (onWritten !== undefined) response.on('prefinish', () => onWritten(response))
  // 'close' fires once, after the response is sent or the client disconnects.
  response.on('close', () => {
    queue.active.delete(response)
    if (queue.last?.request === request && request.complete) queue.last = undefined
    if (reads) queue.reads--
    else queue.write = undefined
    startQueued(queue)
  })
  run()
}

function startQueued(queue: ConnectionQueue): void {
  for (let next = queue.waiting[0]; next !== undefined; next = queue.waiting[0]) {
    // Requests whose responses can no longer be sent must not run.
    if (!next.request.socket.writable) queue.waiting.length = 0
    else if (!canStart(queue, next.request)) return
    else {
      queue.waiting.shift()
      addPendingBytes(next.response, -QUEUED_REQUEST_BYTES)
      start(queue, next)
    }
  }
  if (queue.reads === 0 && queue.write === undefined) notifyDrained(queue)
}

function notifyDrained(queue: ConnectionQueue): void {
  const { onDrained } = queue
  if (onDrained === undefined) return
  queue.onDrained = () => {}
  onDrained()
}

function canStart(queue: ConnectionQueue, request: IncomingMessage): boolean {
  const { write, reads, options } = queue
  const { readsMax = READS_MAX } = options
  return write === undefined && (reads === 0 || (isRead(request) && reads < readsMax))
}

/** Uses the flood protection of Node.js, for which there is no documented interface. */
function addPendingBytes(response: ServerResponse, bytes: number): void {
  ;(response as ServerResponse & { _onPendingData(bytes: number): void })._onPendingData(bytes)
}

function isRead({ method }: IncomingMessage): boolean {
  return method === 'GET' || method === 'HEAD'
}

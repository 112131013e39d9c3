import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'

/** The maximum number of queued requests per connection. */
export const QUEUED_MAX = 1_024

interface Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
}

interface QueuedExchange extends Exchange {
  readonly run: () => void
}

interface ConnectionQueue {
  readonly active: Set<ServerResponse>
  reads: number
  /**
   * Whether a request is being served straight from the socket. It has no ServerResponse in
   * `active`.
   */
  isDirect: boolean
  /** The running write, if any. No other request on the connection runs at the same time. */
  write: IncomingMessage | undefined
  readonly waiting: QueuedExchange[]
  last: Exchange | undefined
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

  /**
   * Calls `run` as soon as `request` may start, unless the client disconnects first. Returns false
   * if the queue is full.
   */
  enqueue(request: IncomingMessage, response: ServerResponse, run: () => void): boolean {
    const queue = this.#queueOf(request.socket)
    const exchange = { request, response, run }
    queue.last = exchange
    if (!request.socket.writable) return true
    if (queue.waiting.length === 0 && canStart(queue, request)) start(queue, exchange)
    else if (queue.waiting.length < QUEUED_MAX) queue.waiting.push(exchange)
    else return false
    return true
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

  /** Records a request that was answered without `enqueue`. */
  markAnswered(request: IncomingMessage, response: ServerResponse): void {
    this.#queueOf(request.socket).last = { request, response }
  }

  active(socket: Socket): Iterable<ServerResponse> {
    return this.#queues.get(socket)?.active ?? []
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
    if (queue?.last === undefined || queue.active.size > 0) return false
    return queue.last.response.closed && socket.writable && socket.writableLength === 0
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
    const previous = this.#queues.get(socket)
    if (previous !== undefined) return previous
    const queue: ConnectionQueue = {
      active: new Set(),
      reads: 0,
      isDirect: false,
      write: undefined,
      waiting: [],
      last: undefined,
      onDrained: undefined
    }
    this.#queues.set(socket, queue)
    return queue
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
  // 'close' fires once, after the response is sent or the client disconnects.
  response.on('close', () => {
    queue.active.delete(response)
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
  return queue.write === undefined && (queue.reads === 0 || isRead(request))
}

function isRead({ method }: IncomingMessage): boolean {
  return method === 'GET' || method === 'HEAD'
}

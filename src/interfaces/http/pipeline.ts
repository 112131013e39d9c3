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
  readonly run: () => void
}

/** Keeps a `RequestQueue` for each connection of a server. */
export class RequestPipeline {
  readonly #queues = new WeakMap<Socket, RequestQueue>()
  readonly #options: PipelineOptions

  constructor(options: PipelineOptions = {}) {
    this.#options = options
  }

  of(socket: Socket): RequestQueue {
    return this.#queues.getOrInsertComputed(socket, () => new RequestQueue(socket, this.#options))
  }

  /** Calls `run` as soon as `request` may start, unless the client disconnects first. */
  enqueue(request: IncomingMessage, response: ServerResponse, run: () => void): void {
    this.of(request.socket).add({ request, response, run })
  }
}

/**
 * Orders the pipelined requests of one connection (RFC 9112, 9.3.2). A write waits for all earlier
 * requests and blocks all later ones; adjacent reads run concurrently. Otherwise a later request
 * could overtake a write whose body is still being read.
 */
export class RequestQueue {
  readonly active = new Set<ServerResponse>()
  /** Whether a request is being served straight from the socket. It is not among the `active`. */
  isDirect = false
  readonly #socket: Socket
  readonly #options: PipelineOptions
  readonly #waiting: Exchange[] = []
  /** The running write, if any. No other request on the connection runs at the same time. */
  #write: IncomingMessage | undefined
  /** Dropped once it has ended, because an idle connection would keep its body in memory. */
  #last: Exchange | undefined
  #hasHadRequest = false
  /** Called after the last response is sent. Set when the connection can take no more requests. */
  #onDrained: (() => void) | undefined

  constructor(socket: Socket, options: PipelineOptions) {
    this.#socket = socket
    this.#options = options
  }

  /** Whether the connection is not being read because of the requests before the latest one. */
  get isBacklogged(): boolean {
    return this.active.size + this.#waiting.length > 1 && this.#socket.isPaused()
  }

  get isIdle(): boolean {
    return this.active.size === 0 && !this.isDirect
  }

  /**
   * Whether Node.js has answered all requests and no output is buffered. False before the first
   * request, which Node.js must parse itself to stop its header timeout.
   */
  get isBetweenRequests(): boolean {
    const { writable, writableLength } = this.#socket
    if (!this.#hasHadRequest || this.active.size > 0) return false
    return (this.#last?.response.closed ?? true) && writable && writableLength === 0
  }

  get isLastRequestComplete(): boolean {
    return this.#last?.request.complete ?? true
  }

  add(exchange: Exchange): void {
    this.#last = exchange
    this.#hasHadRequest = true
    if (!this.#socket.writable) return
    if (this.#waiting.length === 0 && this.#canStart(exchange)) return this.#start(exchange)
    this.#waiting.push(exchange)
    addPendingBytes(exchange.response, QUEUED_REQUEST_BYTES)
  }

  /**
   * Handles unparsable input. Calls `run` after all earlier requests have been answered, because
   * the client matches responses to requests by their order. `needsResponse` is false if the
   * malformed request was answered before its body had been received.
   */
  end(run: (needsResponse: boolean) => void): void {
    if (this.#onDrained !== undefined) return
    this.#onDrained = () => {
      this.#onDrained = () => {}
      run(this.isLastRequestComplete || !this.#last?.response.writableEnded)
    }
    if (this.#waiting.at(-1)?.request.complete === false) this.#waiting.pop()
    // Do not wait for the running write if it is the malformed request, because its body will never
    // be complete.
    if (this.#write?.complete === false) this.#onDrained()
    else this.#startWaiting()
  }

  #canStart({ request }: Exchange): boolean {
    const { readsMax = READS_MAX } = this.#options
    return this.#write === undefined && this.active.size < (isRead(request) ? readsMax : 1)
  }

  #start({ request, response, run }: Exchange): void {
    if (!isRead(request)) this.#write = request
    this.active.add(response)
    const { onWritten } = this.#options
    if (onWritten !== undefined) response.on('prefinish', () => onWritten(response))
    // 'close' fires once, after the response is sent or the client disconnects.
    response.on('close', () => {
      this.active.delete(response)
      if (this.#last?.request === request && request.complete) this.#last = undefined
      this.#write = undefined
      this.#startWaiting()
    })
    run()
  }

  #startWaiting(): void {
    for (let next = this.#waiting[0]; next !== undefined; next = this.#waiting[0]) {
      // Requests whose responses can no longer be sent must not run.
      if (!this.#socket.writable) this.#waiting.length = 0
      else if (!this.#canStart(next)) return
      else {
        this.#waiting.shift()
        addPendingBytes(next.response, -QUEUED_REQUEST_BYTES)
        this.#start(next)
      }
    }
    if (this.active.size === 0) this.#onDrained?.()
  }
}

/** Uses the flood protection of Node.js, for which there is no documented interface. */
function addPendingBytes(response: ServerResponse, bytes: number): void {
  ;(response as ServerResponse & { _onPendingData(bytes: number): void })._onPendingData(bytes)
}

function isRead({ method }: IncomingMessage): boolean {
  return method === 'GET' || method === 'HEAD'
}

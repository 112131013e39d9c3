import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import { Server as TlsServer } from 'node:tls'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realClock } from '../../../base/platform/system.ts'
import { tryReserveBody } from '../body.ts'
import type { Connections } from '../connections.ts'
import type { HttpMetrics } from '../metrics.ts'
import type { ResponseOutput } from '../output/response-output.ts'
import type { RequestPipeline, RequestQueue } from '../pipeline.ts'
import type { ResponseParts } from '../response.ts'
import { HeadReader, type RequestHead } from './request-head.ts'
import { writeResponse } from './response-writer.ts'
import type { DirectCall, DirectRoutes } from './routes.ts'

// This relies on internals of Node.js, so keep it only while it saves CPU time. To measure that,
// remove the call of `serveDirectly` and run `npm run bench -- compare HEAD --http`.

interface DirectDeps {
  readonly server: Server
  readonly routes: DirectRoutes
  readonly pipeline: RequestPipeline
  readonly connections: Connections
  readonly metrics: HttpMetrics
}

/** The listeners through which the HTTP parser of Node.js reads a socket. */
interface Parser {
  readonly onData: (chunk: Buffer) => void
  readonly onEnd: () => void
}

/**
 * Answers simple single-key requests straight from the socket. The request and response objects of
 * Node.js cost more than a read itself.
 */
export function serveDirectly(deps: DirectDeps): void {
  const event = deps.server instanceof TlsServer ? 'secureConnection' : 'connection'
  deps.server.on(event, (socket: Socket) => {
    const parser = parserOf(socket)
    if (parser !== undefined) new DirectConnection(deps, socket, parser).attach()
  })
}

/**
 * Finds the socket listeners of Node.js's HTTP parser. Returns undefined if this Node.js version
 * has different ones; Node.js then serves all requests.
 */
function parserOf(socket: Socket): Parser | undefined {
  const onData = socket.listeners('data').find(({ name }) => name === 'bound socketOnData')
  const onEnd = socket.listeners('end').find(({ name }) => name === 'bound socketOnEnd')
  return onData && onEnd && ({ onData, onEnd } as Parser)
}

/**
 * Sees each chunk of a connection before the HTTP parser of Node.js does. Serves the chunk if it is
 * exactly one simple request and all earlier requests have been answered. Other chunks go to the
 * parser. A body must never be mistaken for a request, so once it is uncertain where the next
 * request starts, the parser gets the rest of the connection.
 */
class DirectConnection {
  readonly #deps: DirectDeps
  readonly #socket: Socket
  readonly #parser: Parser
  readonly #queue: RequestQueue
  readonly #heads = new HeadReader()
  readonly #dataListener = this.#onData.bind(this)
  readonly #endListener = this.#onEnd.bind(this)
  /** The number of bytes still to come of the request that Node.js is parsing. */
  #missingBytes = 0
  #call: DirectCall | undefined
  #cancel: Cancel | undefined
  #isPaused = false
  #hasEnded = false

  constructor(deps: DirectDeps, socket: Socket, parser: Parser) {
    this.#deps = deps
    this.#socket = socket
    this.#parser = parser
    this.#queue = deps.pipeline.of(socket)
  }

  attach(): void {
    const { onData, onEnd } = this.#parser
    this.#socket.on('data', this.#dataListener).off('data', onData)
    this.#socket.prependListener('end', this.#endListener).off('end', onEnd)
    this.#socket.on('close', () => this.#cancel?.())
  }

  #detach(): void {
    const { onData, onEnd } = this.#parser
    this.#socket.on('data', onData).off('data', this.#dataListener)
    this.#socket.prependListener('end', onEnd).off('end', this.#endListener)
  }

  #onData(chunk: Buffer): void {
    if (this.#call !== undefined) {
      // A pipelined request waits in the socket's buffer until the running one has been answered.
      this.#isPaused = true
      this.#socket.pause().unshift(chunk)
      return
    }
    const head = this.#missingBytes === 0 ? this.#heads.read(chunk) : undefined
    if (head !== undefined) this.#missingBytes = head.headBytes + head.bodyBytes
    this.#missingBytes -= chunk.length
    if (this.#missingBytes < 0) this.#detach()
    else if (this.#missingBytes === 0 && head !== undefined && this.#tryServe(head, chunk)) return
    this.#parser.onData(chunk)
  }

  /**
   * Handles the client's half-close. If a request is running, Node.js's parser is told only after
   * the response, because it would close the connection.
   */
  #onEnd(): void {
    this.#hasEnded = true
    if (this.#call === undefined) this.#parser.onEnd()
  }

  #tryServe(head: RequestHead, chunk: Buffer): boolean {
    const { routes, connections, metrics } = this.#deps
    const socket = this.#socket
    if (connections.isEnding || !this.#queue.isBetweenRequests) return false
    const { headBytes, bodyBytes } = head
    const body = new Uint8Array(chunk.buffer, chunk.byteOffset + headBytes, bodyBytes)
    const call = routes.prepare(socket, head, body)
    const release = call && tryReserveBody(call.backend.input, bodyBytes)
    if (call === undefined || release === undefined) return false
    const startedAt = realClock.monotonic()
    this.#call = call
    metrics.inFlight++
    this.#queue.isDirect = true
    connections.markUsed(socket)
    const cancel = routes.run(call, (response, output) => {
      if (this.#call !== call) return
      release()
      const sent = socket.writable ? response : undefined
      metrics.direct++
      metrics.end(call.endpoint, sent?.status, sent?.code, startedAt)
      this.#finish(response, output)
    })
    if (this.#call === call) this.#cancel = cancel
    return true
  }

  #finish(response: ResponseParts, output: ResponseOutput | undefined): void {
    const socket = this.#socket
    this.#call = undefined
    this.#cancel = undefined
    this.#queue.isDirect = false
    if (!socket.writable) return
    writeResponse(socket, response, this.#deps.server.keepAliveTimeout)
    if (socket.writableLength === 0) output?.end()
    else if (output !== undefined) socket.write('', () => output.end())
    if (this.#hasEnded) this.#parser.onEnd()
    if (this.#isPaused) socket.resume()
    this.#isPaused = false
  }
}

import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http'
import { finished, Readable } from 'node:stream'
import type { Backend } from '../backend/backend.ts'
import type { Login } from './access/credentials.ts'
import type { EndpointName } from './api/table.ts'

export const JSON_TYPE = 'application/json; charset=utf-8'

export interface HttpRequest {
  readonly raw: IncomingMessage
  readonly method: string
  readonly headers: IncomingHttpHeaders
  readonly url: string
  /** Undefined for an unknown route, and for the files of the console. */
  readonly endpoint: EndpointName | undefined
  /** The `{key}` or `{id}` of the path, still percent-encoded. */
  readonly parameter: string
  /** The trace id, or the empty string. */
  trace: string
  /** Set once the caller has been authenticated. */
  login: Login | undefined
  /** The backend with the caller's permissions. Call it only once the request is admitted. */
  backend(): Backend
}

/** Must answer, now or later. What it throws or rejects with becomes an error response. */
export type Handler = (request: HttpRequest, reply: HttpReply) => void | Promise<void>

type OnError = (reply: HttpReply, error: unknown) => void

/** The response to one request. A route may also write to `raw` itself. */
export class HttpReply {
  readonly request: HttpRequest
  readonly raw: ServerResponse
  /** For the metrics. */
  errorCode: string | undefined
  readonly #onError: OnError

  /** `onError` gets the failures of `attempt`, and those to serialize or stream a body. */
  constructor(request: HttpRequest, raw: ServerResponse, onError: OnError) {
    this.request = request
    this.raw = raw
    this.#onError = onError
  }

  /** Runs a step of the request. What the step throws or rejects with becomes an error response. */
  attempt(step: Handler): void {
    try {
      step(this.request, this)?.catch((error: unknown) => this.#onError(this, error))
    } catch (error) {
      this.#onError(this, error)
    }
  }

  code(status: number): this {
    if (!this.raw.headersSent) this.raw.statusCode = status
    return this
  }

  header(name: string, value: string | number): this {
    if (!this.raw.headersSent) this.raw.setHeader(name, value)
    return this
  }

  headers(all: Readonly<Record<string, string | number>>): this {
    for (const name in all) this.header(name, all[name] as string | number)
    return this
  }

  type(contentType: string): this {
    return this.header('content-type', contentType)
  }

  /**
   * Text, bytes and streams need a `type`; any other object is sent as JSON. Does nothing once a
   * response has begun. For HEAD, Node.js omits the body.
   */
  send(body?: string | object): void {
    if (this.raw.headersSent) return
    if (body === undefined) this.#sendEmpty()
    else if (typeof body === 'string' || body instanceof Uint8Array) this.#sendWhole(body)
    else if (body instanceof Readable) this.#sendStream(body)
    else this.attempt(() => this.type(JSON_TYPE).#sendWhole(JSON.stringify(body)))
  }

  #sendEmpty(): void {
    const { raw } = this
    if (raw.statusCode === 204 || raw.statusCode === 304) raw.end()
    else this.#sendWhole('')
  }

  /** Node.js would not state the length for HEAD or HTTP/1.0. */
  #sendWhole(body: string | Uint8Array): void {
    this.raw.setHeader('content-length', Buffer.byteLength(body)).end(body)
  }

  /** Not `pipeline`, which would destroy a response that can still report the failure. */
  #sendStream(body: Readable): void {
    const { raw } = this
    finished(raw, () => body.destroy())
    body.on('error', (error) => this.#onError(this, error))
    if (this.request.method === 'HEAD') raw.end()
    else body.pipe(raw)
  }
}

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Logger } from '../../base/platform/logger.ts'
import { errorOf } from '../../base/protocol/errors.ts'
import type { Backend } from '../backend/backend.ts'
import { clientOf } from '../backend/client.ts'
import { guardBackend } from '../backend/guarded-backend.ts'
import { Stores } from '../http/files/stores.ts'
import { discardBody, Transfers } from '../http/files/transfers.ts'
import { checkFraming } from '../http/request-checks.ts'
import { RequestInput } from '../http/request-input.ts'
import { internalFailure } from '../http/response.ts'
import { newTraceId, parseTraceId } from '../http/tracing.ts'
import type { MasterKeys } from './access-keys.ts'
import { Authenticator } from './authenticator.ts'
import { S3Error, toS3Error } from './errors.ts'
import { boundaryOf, FIELDS_BYTES_MAX, Form } from './form.ts'
import { HostGuard } from './host-guard.ts'
import type { Result } from './operations/context.ts'
import { CORS_METHODS, CORS_SECONDS } from './operations/fixed-settings.ts'
import { Payload } from './payload.ts'
import { parseRequest, type S3Request, withUrlPath } from './request.ts'
import { operationOf } from './routes.ts'
import { formatXml, XML_DECLARATION } from './xml.ts'

const FIELDS_MS_MAX = 60_000

export interface HandlerOptions {
  readonly masterKeys: MasterKeys
  /** The domains whose subdomains are buckets, in lower case. */
  readonly domains: readonly string[]
  readonly logger: Logger
}

export class S3Handler {
  readonly #backend: Backend
  readonly #domains: readonly string[]
  readonly #logger: Logger
  readonly #hosts = new HostGuard()
  readonly #authenticator: Authenticator
  readonly #stores = new Stores()
  readonly #transfers = new Transfers('s3')

  constructor(backend: Backend, { masterKeys, domains, logger }: HandlerOptions) {
    this.#domains = domains
    this.#backend = backend
    this.#logger = logger
    this.#authenticator = new Authenticator(backend, masterKeys)
  }

  /** Never rejects. */
  async handle(raw: IncomingMessage, response: ServerResponse): Promise<void> {
    const trace = parseTraceId(raw.headers) || newTraceId()
    response.setHeader('x-amz-request-id', trace)
    // Allow all origins, so that any web page can use a presigned URL. This is safe because a
    // browser never signs a request by itself.
    response.setHeader('access-control-allow-origin', '*')
    response.setHeader('access-control-expose-headers', '*')
    try {
      const result = await this.#run(raw, response, trace)
      if (result !== undefined) send(response, result)
    } catch (error) {
      this.#fail(response, error, trace)
    }
  }

  async #run(raw: IncomingMessage, response: ServerResponse, trace: string) {
    const misframed = checkFraming(raw)
    if (misframed !== undefined) throw errorOf(misframed)
    if (raw.method === 'OPTIONS') return PREFLIGHT
    const received = parseRequest(raw, this.#domains)
    const input = new RequestInput(this.#backend.input, response, 's3')
    const form = await this.#readForm(received, input, response)
    const { caller, prefix, signatures } = await this.#authenticator.authenticate(
      received,
      form,
      trace
    )
    const request = withUrlPath(received, signatures?.urlPath)
    const refusal = caller.throttle()
    if (refusal !== undefined) throw errorOf(refusal)
    const kv = clientOf(guardBackend(this.#backend, caller), trace)
    const store = await this.#stores.open(kv, { prefix, response, input })
    await this.#hosts.check(store, request)
    const operation = operationOf(request)
    const transfers = this.#transfers
    const payload = new Payload(request, signatures, this.#receive(input, response))
    const budget = this.#backend.output
    return await operation({
      ...request,
      store,
      payload,
      input,
      form,
      response,
      transfers,
      budget,
      time: this.#backend.date()
    })
  }

  /**
   * Reads the fields of a form upload. Its sender is not yet authenticated, so it gets no transfer
   * slot and only a limited time.
   */
  async #readForm({ raw, key, query }: S3Request, input: RequestInput, response: ServerResponse) {
    if (raw.method !== 'POST' || key !== '' || query.has('delete')) return undefined
    const boundary = boundaryOf(raw.headers['content-type'])
    if (boundary === undefined) return undefined
    const form = new Form(boundary)
    const timer = setTimeout(() => raw.socket.destroy(), FIELDS_MS_MAX)
    await form
      .readFields(this.#receive(input, response, FIELDS_BYTES_MAX))
      .finally(() => clearTimeout(timer))
    return form
  }

  /**
   * Yields the request body. Sends 100 Continue only when the operation starts reading; otherwise
   * clients such as boto3 would upload a whole large body before noticing a refusal.
   */
  async *#receive(
    input: RequestInput,
    response: ServerResponse,
    size?: number
  ): AsyncGenerator<Uint8Array> {
    const { headers, httpVersion } = response.req
    if (headers.expect !== undefined && httpVersion === '1.1') response.writeContinue()
    yield* this.#transfers.receive(input, size)
  }

  #fail(response: ServerResponse, error: unknown, trace: string): void {
    const { method = '', socket } = response.req
    const { status, code, message } =
      toS3Error(error) ??
      new S3Error('InternalError', internalFailure(this.#logger, method, trace, error).message)
    if (socket.destroyed) return
    if (response.headersSent && method === 'GET') {
      this.#logger.log('warn', 'download failed', { reason: code, trace })
      response.destroy()
      return
    }
    send(response, { status, xml: { Error: { Code: code, Message: message, RequestId: trace } } })
  }
}

const PREFLIGHT: Result = {
  status: 204,
  headers: {
    'access-control-allow-methods': CORS_METHODS.join(', '),
    'access-control-allow-headers': '*, authorization',
    'access-control-max-age': String(CORS_SECONDS)
  }
}

function send(response: ServerResponse, { status = 200, headers = {}, xml }: Result): void {
  // A slow copy operation sends the headers and the XML declaration early. Only the rest remains to
  // be sent.
  if (response.headersSent) {
    response.end(xml && formatXml(xml))
    return
  }
  discardBody(response)
  response.statusCode = status
  response.setHeaders(new Map(Object.entries(headers)))
  if (xml !== undefined) response.setHeader('content-type', 'application/xml')
  response.end(xml && XML_DECLARATION + formatXml(xml))
}

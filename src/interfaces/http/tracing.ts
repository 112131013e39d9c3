import type { IncomingMessage } from 'node:http'
import type { HttpReply, HttpRequest } from './exchange.ts'

const TRACE = Symbol('trace')
const TRACE_BYTES = 16

type TracedRequest = IncomingMessage & { [TRACE]?: string }

export const TRACE_HEADER = 'keymesh-trace'

/**
 * W3C Trace Context, section 3.2: version, trace id, parent id and flags, in lower case. Version ff
 * and all-zero ids are invalid. Only versions after 00 may have more fields. A comma means that the
 * header was repeated, which makes it invalid.
 */
const TRACEPARENT =
  /^(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-[^,]*)?$/
const REQUEST_ID = /^[A-Za-z0-9._:=+/-]{1,64}$/

type Headers = Readonly<Record<string, string | readonly string[] | undefined>>

/**
 * Reads the trace id and echoes it in the response. If the request has none and `always` is true,
 * generates one.
 */
export function beginTrace(request: HttpRequest, reply: HttpReply, always: boolean): void {
  const trace = parseTraceId(request.headers)
  if (trace !== '') setTrace(request, reply, trace)
  else if (always) ensureTrace(request, reply)
}

/** Returns an empty string if the request has no trace id. */
export function traceOf(request: HttpRequest): string {
  return (request.raw as TracedRequest)[TRACE] ?? ''
}

export function ensureTrace(request: HttpRequest, reply: HttpReply): string {
  const existing = traceOf(request)
  if (existing !== '') return existing
  return setTrace(request, reply, newTraceId())
}

export function newTraceId(): string {
  return crypto.getRandomValues(Buffer.allocUnsafe(TRACE_BYTES)).toString('hex')
}

function setTrace(request: HttpRequest, reply: HttpReply, trace: string): string {
  ;(request.raw as TracedRequest)[TRACE] = trace
  reply.header(TRACE_HEADER, trace)
  return trace
}

/** Returns the first valid trace id in `traceparent` or `x-request-id`, or '' if none is valid. */
export function parseTraceId(headers: Headers): string {
  const { traceparent, 'x-request-id': id } = headers
  if (typeof traceparent === 'string') {
    const [, version, trace, extraFields] = TRACEPARENT.exec(traceparent) ?? []
    if (trace !== undefined && (extraFields === undefined || version !== '00')) return trace
  }
  return typeof id === 'string' && REQUEST_ID.test(id) ? id : ''
}

import type { IncomingMessage } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'

const TRACE = Symbol('trace')
const TRACE_BYTES = 16

type TracedRequest = IncomingMessage & { [TRACE]?: string }

/**
 * Finds by what name the caller follows `request`, and has the answer repeat it. `always`: a
 * request without a name gets one.
 */
export function beginTrace(request: FastifyRequest, reply: FastifyReply, always: boolean): void {
  const trace = parseTraceId(request.headers)
  if (trace !== '') setTrace(request, reply, trace)
  else if (always) ensureTrace(request, reply)
}

/** Empty: nobody follows it. */
export function traceOf(request: FastifyRequest): string {
  return (request.raw as TracedRequest)[TRACE] ?? ''
}

/** The same for what will stand in a log: it needs a name that its caller can tell. */
export function ensureTrace(request: FastifyRequest, reply: FastifyReply): string {
  const existing = traceOf(request)
  if (existing !== '') return existing
  const bytes = crypto.getRandomValues(Buffer.allocUnsafe(TRACE_BYTES))
  return setTrace(request, reply, bytes.toString('hex'))
}

function setTrace(request: FastifyRequest, reply: FastifyReply, trace: string): string {
  ;(request.raw as TracedRequest)[TRACE] = trace
  reply.header(TRACE_HEADER, trace)
  return trace
}

/** What an answer says which request it was for, in the logs of all nodes it passed by. */
export const TRACE_HEADER = 'keymesh-trace'

/**
 * W3C Trace Context, section 3.2: version, trace id, parent id and flags, in lower case. Version ff
 * is invalid, and so are ids of zeros. Only versions after 00 may have more fields. A comma comes
 * from several headers, of which none counts.
 */
const TRACEPARENT =
  /^(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-[^,]*)?$/
const REQUEST_ID = /^[A-Za-z0-9._:=+/-]{1,64}$/

/** By their names in lower case, as Node.js gives them. */
type Headers = Readonly<Record<string, string | readonly string[] | undefined>>

/**
 * By what name a caller follows a request: the trace id of `traceparent`, else `x-request-id`.
 * Empty: by none. What is malformed is passed over, as those who add such headers expect.
 */
export function parseTraceId(headers: Headers): string {
  const { traceparent, 'x-request-id': id } = headers
  if (typeof traceparent === 'string') {
    const [, version, trace, extraFields] = TRACEPARENT.exec(traceparent) ?? []
    if (trace !== undefined && (extraFields === undefined || version !== '00')) return trace
  }
  return typeof id === 'string' && REQUEST_ID.test(id) ? id : ''
}

import type { IncomingHttpHeaders } from 'node:http'
import type { HttpReply } from './exchange.ts'

const TRACE_BYTES = 16

export const TRACE_HEADER = 'keymesh-trace'

/**
 * W3C Trace Context, section 3.2: version, trace id, parent id and flags, in lower case. Version ff
 * and all-zero ids are invalid. Only versions after 00 may have more fields. A comma means that the
 * header was repeated, which makes it invalid.
 */
const TRACEPARENT =
  /^(?!ff)([0-9a-f]{2})-(?!0{32})([0-9a-f]{32})-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-[^,]*)?$/
const REQUEST_ID = /^[A-Za-z0-9._:=+/-]{1,64}$/

/** Generates a trace id unless the request has one, and echoes the id in the response. */
export function ensureTrace(reply: HttpReply): string {
  reply.request.trace ||= newTraceId()
  reply.header(TRACE_HEADER, reply.request.trace)
  return reply.request.trace
}

export function newTraceId(): string {
  return crypto.getRandomValues(Buffer.allocUnsafe(TRACE_BYTES)).toString('hex')
}

/** Returns the first valid trace id in `traceparent` or `x-request-id`, or '' if none is valid. */
export function parseTraceId(headers: IncomingHttpHeaders): string {
  const { traceparent, 'x-request-id': id } = headers
  if (typeof traceparent === 'string') {
    const [, version, trace, extraFields] = TRACEPARENT.exec(traceparent) ?? []
    if (trace !== undefined && (extraFields === undefined || version !== '00')) return trace
  }
  return typeof id === 'string' && REQUEST_ID.test(id) ? id : ''
}

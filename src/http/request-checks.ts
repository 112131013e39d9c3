import { hash, timingSafeEqual } from 'node:crypto'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { type Failure, failure } from '../protocol/errors.ts'
import { authorityOf } from './url-router.ts'

/**
 * Judges the head of a request, whose `url` is as it stood in the request line: what is wrong with
 * it, or undefined.
 */
export type AccessCheck = (headers: IncomingHttpHeaders, url: string) => Failure | undefined

/**
 * Who may call the API that listens on `place`. Without a token anybody on the machine, but no web
 * page that a browser there happens to show.
 */
export function createAccessCheck(listenHost: string, token: string | undefined): AccessCheck {
  if (token === undefined) return createOriginCheck(listenHost)
  const expectedDigest = digest(token)
  return ({ authorization }) => {
    if (authorization === undefined) return failure('unauthenticated', 'a bearer token is needed')
    const bearerToken = /^Bearer +([^ ]+) *$/i.exec(authorization)?.[1] ?? ''
    // Digests have one length, so the time taken tells nothing about the token.
    if (timingSafeEqual(digest(bearerToken), expectedDigest)) return undefined
    return failure('unauthenticated', 'the bearer token is not the right one')
  }
}

/**
 * A page tells its origin, or the site it comes from. One whose name was made to point here (DNS
 * rebinding) is of the same origin to its browser, but the Host it sends is its own name.
 */
function createOriginCheck(listenHost: string): AccessCheck {
  const listenName = parseUrl(
    `http://${listenHost.includes(':') ? `[${listenHost}]` : listenHost}`
  )?.hostname
  // Beyond loopback without a token (--insecure) any name may be that of this machine.
  const allowsAnyHost = !isLoopback(listenName ?? '')
  /** The last host that was let in. */
  let lastAllowedHost: string | undefined
  return (headers, url) => {
    if (headers['sec-fetch-site'] === 'cross-site') {
      return failure('forbidden', 'web pages of other sites may not call this node')
    }
    const authority = authorityOf(url) ?? headers.host
    // What nearly every request says, without a closer look.
    if (authority === lastAllowedHost && headers.origin === undefined) return undefined
    const host = authority === undefined ? undefined : parseUrl(`http://${authority}`)
    const isAllowed =
      allowsAnyHost || host?.hostname === listenName || isLoopback(host?.hostname ?? '')
    if (authority !== undefined && !isAllowed) {
      return failure('forbidden', 'without a token this node is called by a loopback name only')
    }
    if (headers.origin !== undefined && (!host || parseUrl(headers.origin)?.host !== host.host)) {
      return failure('forbidden', 'web pages of other origins may not call this node')
    }
    lastAllowedHost = authority ?? lastAllowedHost
    return undefined
  }
}

/** Undefined: it is no such URL, as the origin `null` of a sandboxed page. */
function parseUrl(url: string): URL | undefined {
  return URL.parse(url) ?? undefined
}

/** A host name as URL gives it: in lower case, addresses in their canonical form. */
function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '[::1]' || /^127\.\d+\.\d+\.\d+$/.test(host)
}

function digest(text: string): Buffer {
  return hash('sha256', text, 'buffer')
}

/**
 * What is wrong with the head of `request` as a message, whatever it asks for: what another reader
 * on the way here may have understood otherwise. Undefined: nothing.
 */
export function checkFraming({
  headers,
  httpVersion,
  rawHeaders
}: IncomingMessage): Failure | undefined {
  const { host, expect, 'transfer-encoding': coding } = headers
  if (httpVersion !== '1.1' && httpVersion !== '1.0') {
    return failure('invalid_argument', `this node speaks HTTP/1.1, not HTTP/${httpVersion}`)
  }
  if (host === undefined && httpVersion === '1.1') {
    return failure('invalid_argument', 'a request of HTTP/1.1 has a Host header')
  }
  // Of several Node.js shows the first; a proxy may have gone by the last (RFC 9112, 3.2).
  if (countHostHeaders(rawHeaders) > 1) {
    return failure('invalid_argument', 'a request has one Host header, not several')
  }
  if (coding !== undefined && (coding.toLowerCase() !== 'chunked' || httpVersion === '1.0')) {
    return failure('invalid_argument', 'Transfer-Encoding can only be chunked, in HTTP/1.1')
  }
  if (expect === undefined || expect.toLowerCase() === '100-continue') return undefined
  return failure('invalid_argument', 'Expect can only be 100-continue')
}

/** Names and values alternate. */
function countHostHeaders(rawHeaders: readonly string[]): number {
  let hosts = 0
  for (let i = 0; i < rawHeaders.length; i += 2) {
    const name = rawHeaders[i] as string
    if (name.length === 4 && name.toLowerCase() === 'host') hosts++
  }
  return hosts
}

/** Of the parser of Node.js, with its own few words on the cause. */
interface ParserError extends Error {
  readonly code?: string
  readonly reason?: string
}

/** Why what came is not served: it is not HTTP, too long or too slow. */
export function parserFailure({ code, reason }: ParserError, headerBytesMax: number): Failure {
  switch (code) {
    case 'HPE_HEADER_OVERFLOW':
      return failure('too_large', `the request line and headers are over ${headerBytesMax} bytes`)
    case 'HPE_CHUNK_EXTENSIONS_OVERFLOW':
      return failure('too_large', 'the extensions of a chunk are too long')
    case 'ERR_HTTP_REQUEST_TIMEOUT':
      return failure('invalid_argument', 'the request did not come in time')
    case 'HPE_INVALID_URL':
      return malformed('percent-encode spaces and what is not ASCII in the path')
    case 'HPE_INVALID_METHOD':
      return malformed('unknown method; methods are in capitals, like PATCH')
    case 'HPE_INVALID_EOF_STATE':
      return malformed('the connection was closed before the end of the request')
    case 'HPE_CLOSED_CONNECTION':
      return malformed('there is more after a request with Connection: close')
    case 'HPE_PAUSED_H2_UPGRADE':
      return malformed('this node speaks HTTP/1.1, not HTTP/2')
    case 'HPE_INVALID_CONSTANT':
      return malformed('HTTP/1.1 must follow the path, in which a space is %20')
    default:
      return malformed(reason ?? 'it is not HTTP')
  }
}

function malformed(cause: string): Failure {
  // The parser begins its sentences with a capital, and names of headers, too.
  const text = /^[A-Z][a-z]+ /.test(cause) ? cause.charAt(0).toLowerCase() + cause.slice(1) : cause
  return failure('invalid_argument', `this is not an HTTP request: ${text}`)
}

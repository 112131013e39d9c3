import { hash, timingSafeEqual } from 'node:crypto'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import { NO_HTTP_TOKEN } from '../../core/auth/access-control.ts'
import { quoteValue } from './bad-request.ts'
import { authorityOf } from './url-router.ts'

/** Returns a failure if access is denied. `url` is the raw request target. */
export type AccessCheck = (headers: IncomingHttpHeaders, url: string) => Failure | undefined

interface ParserError extends Error {
  readonly code?: string | undefined
  readonly reason?: string
}

/** The web pages that may call from another origin. */
export interface TrustedOrigins {
  includes(origin: string): boolean
  /** Whether a node of the cluster announces this host name. */
  hasHost?(name: string): boolean
}

/** IP addresses, names without a dot, and domains that nobody can register in the public DNS. */
const PRIVATE_HOST = /^([\d.]+|[^.]+|.+\.(localhost|local|internal|home\.arpa))$/

/** The pages that the values of `--allow-origin` stand for, and the `consoles` of the nodes. */
export function originsOf(
  allowed: readonly string[],
  consoles: TrustedOrigins = []
): TrustedOrigins {
  const allowsLoopback = allowed.includes('loopback')
  return {
    includes: (origin) => {
      const host = URL.parse(origin)?.hostname ?? ''
      // Browsers resolve all names below `localhost` themselves (RFC 6761, section 6.3).
      const isLocal = isLoopback(host) || host.endsWith('.localhost')
      return allowed.includes(origin) || (allowsLoopback && isLocal) || consoles.includes(origin)
    },
    hasHost: (name) => consoles.hasHost?.(name) === true
  }
}

/**
 * Requires one of `token` if it is set. Otherwise allows all clients except untrusted web pages.
 */
export function createAccessCheck(
  listenHost: string,
  token: string | readonly string[] | undefined,
  trusted: TrustedOrigins = []
): AccessCheck {
  if (token === undefined) return createOriginCheck(listenHost, trusted)
  const expected = [token].flat().map((one) => digest(one))
  if (expected.length === 0) return () => failure('unauthenticated', NO_HTTP_TOKEN)
  return ({ authorization }) => {
    const bearerToken = /^Bearer +([^ ]+) *$/i.exec(authorization ?? '')?.[1]
    if (bearerToken === undefined)
      return failure(
        'unauthenticated',
        'this node requires a token; send "Authorization: Bearer TOKEN"'
      )
    // Compare fixed-length digests, so that the timing does not reveal even the token's length.
    const given = digest(bearerToken)
    if (expected.some((one) => timingSafeEqual(given, one))) return undefined
    return failure('unauthenticated', 'the bearer token does not match the token of this node')
  }
}

/**
 * Rejects cross-origin browser requests, recognized by `Origin` or `Sec-Fetch-Site`. Also checks
 * `Host`, because a page that uses DNS rebinding appears same-origin but sends its own host name.
 */
function createOriginCheck(listenHost: string, trusted: TrustedOrigins): AccessCheck {
  const listenName = URL.parse(
    `http://${listenHost.includes(':') ? `[${listenHost}]` : listenHost}`
  )?.hostname
  const isExposed = !isLoopback(listenName ?? '')
  const isOwnHost = (name: string): boolean =>
    name === listenName ||
    isLoopback(name) ||
    (isExposed && (PRIVATE_HOST.test(name) || trusted.hasHost?.(name) === true))
  let lastAllowedHost: string | undefined
  return (headers, url) => {
    // If the node listens beyond loopback (--insecure), only requests from browsers are checked.
    if (isExposed && !isFromBrowser(headers)) return undefined
    const { origin } = headers
    const isTrusted = origin !== undefined && trusted.includes(origin)
    if (!isTrusted && isFromOtherSite(headers)) {
      return failure(
        'forbidden',
        'cross-site browser requests are allowed only if the node requires a token, or from ' +
          'a script of an origin in --allow-origin'
      )
    }
    const authority = authorityOf(url) ?? headers.host
    // Fast path: nearly all requests name the same host and have no origin.
    if (authority === lastAllowedHost && origin === undefined) return undefined
    const host = authority === undefined ? undefined : URL.parse(`http://${authority}`)
    if (authority !== undefined && !isOwnHost(host?.hostname ?? ''))
      return foreignHost(authority, isExposed)
    if (origin !== undefined && !isTrusted && (!host || URL.parse(origin)?.host !== host.host)) {
      return failure(
        'forbidden',
        `Origin ${quoteValue(origin)} differs from the host; cross-origin requests are ` +
          'allowed only if the node requires a token, or has the origin in --allow-origin'
      )
    }
    lastAllowedHost = authority ?? lastAllowedHost
    return undefined
  }
}

function foreignHost(authority: string, isExposed: boolean): Failure {
  const advice = isExposed
    ? 'in a browser, use its IP address or the host name that it announces'
    : 'use localhost or a loopback address'
  return failure(
    'forbidden',
    `Host ${quoteValue(authority)} is not allowed on a node without a token; ${advice}`
  )
}

/**
 * Browsers send `Origin` with every write, but `Sec-Fetch-*` only over TLS or to loopback. A read
 * with neither is recognized by `Accept-Language`. Node.js's `fetch` sends that too, but together
 * with `Sec-Fetch-Mode`, which a web page cannot forge.
 */
function isFromBrowser(headers: IncomingHttpHeaders): boolean {
  if (headers.origin !== undefined || headers['sec-fetch-site'] !== undefined) return true
  return headers['accept-language'] !== undefined && headers['sec-fetch-mode'] === undefined
}

/**
 * True for `cross-site` requests, and for `same-site` ones except navigations. A page on another
 * port is `same-site`, and can embed a value as a script or image without sending `Origin`.
 */
function isFromOtherSite(headers: IncomingHttpHeaders): boolean {
  const site = headers['sec-fetch-site']
  return site === 'cross-site' || (site === 'same-site' && headers['sec-fetch-dest'] !== 'document')
}

/** `host` must be normalized, as `URL.hostname` is. */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '[::1]' || /^127\.\d+\.\d+\.\d+$/.test(host)
}

function digest(text: string): Buffer {
  return hash('sha256', text, 'buffer')
}

/** Rejects requests that a proxy might have interpreted differently (request smuggling). */
export function checkFraming(request: IncomingMessage): Failure | undefined {
  const problem = framingProblem(request)
  return problem === undefined ? undefined : failure('invalid_argument', problem)
}

function framingProblem({ headers, httpVersion, rawHeaders }: IncomingMessage): string | undefined {
  const { host, expect, 'transfer-encoding': coding } = headers
  if (httpVersion !== '1.1' && httpVersion !== '1.0')
    return `HTTP/${httpVersion} is not supported; use HTTP/1.1`
  if (host === undefined && httpVersion === '1.1')
    return 'the Host header is missing; HTTP/1.1 requires it'
  // Node.js uses the first Host header; a proxy may have used the last (RFC 9112, 3.2).
  if (countHostHeaders(rawHeaders) > 1) return 'the request has several Host headers; send only one'
  if (coding !== undefined && (coding.toLowerCase() !== 'chunked' || httpVersion === '1.0')) {
    const advice = 'use chunked in HTTP/1.1'
    return `Transfer-Encoding ${quoteValue(coding)} in HTTP/${httpVersion} is not supported; ${advice}`
  }
  if (expect === undefined || expect.toLowerCase() === '100-continue') return undefined
  return `Expect must be 100-continue, not ${quoteValue(expect)}`
}

/** In `rawHeaders`, names and values alternate. */
function countHostHeaders(rawHeaders: readonly string[]): number {
  let hosts = 0
  for (let i = 0; i < rawHeaders.length; i += 2) {
    const name = rawHeaders[i] as string
    if (name.length === 4 && name.toLowerCase() === 'host') hosts++
  }
  return hosts
}

/** By the error code of Node.js's parser. */
const MALFORMED: Readonly<Record<string, string>> = {
  HPE_INVALID_URL: 'percent-encode spaces and non-ASCII characters in the path',
  HPE_INVALID_METHOD: 'unknown method; write it in upper case, such as PATCH',
  HPE_INVALID_EOF_STATE: 'the connection was closed before the end of the request',
  HPE_CLOSED_CONNECTION: 'more data arrived after a request with "Connection: close"',
  HPE_PAUSED_H2_UPGRADE: 'HTTP/2 is not supported; use HTTP/1.1',
  HPE_INVALID_CONSTANT: 'expected HTTP/1.1 after the path; write a space in the path as %20'
}

export function parserFailure({ code = '', reason }: ParserError, bytesMax: number): Failure {
  if (code === 'HPE_HEADER_OVERFLOW')
    return failure(
      'too_large',
      `the request line and headers exceed the maximum of ${bytesMax} bytes`
    )
  if (code === 'HPE_CHUNK_EXTENSIONS_OVERFLOW')
    return failure('too_large', 'the chunk extensions are too long; omit them')
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT')
    return failure(
      'invalid_argument',
      'the request arrived too slowly; send it again without pauses'
    )
  const cause = MALFORMED[code] ?? reason ?? 'it cannot be parsed'
  // Start the parser's message in lower case, unless it begins with a name like Content-Length.
  const text = cause.replace(/^[A-Z](?=[a-z]+ )/, (letter) => letter.toLowerCase())
  return failure('invalid_argument', `malformed HTTP request: ${text}`)
}

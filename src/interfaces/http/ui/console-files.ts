import { hash, randomBytes } from 'node:crypto'
import type { IncomingMessage } from 'node:http'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { errorCode } from '../../../base/platform/errors.ts'
import { failure } from '../../../base/protocol/errors.ts'
import type { Handler, HttpReply, HttpRequest } from '../exchange.ts'
import { createAccessCheck } from '../request-checks.ts'
import { sendError } from '../response.ts'
import { pathOf } from '../url-router.ts'
import type { ConsoleOrigins } from './console-origins.ts'

const CONSOLE_ROUTE = '/ui'

/** The files by URL path. No part of a request ever becomes a file name. */
const FILES: ReadonlyMap<string, readonly [name: string, type: string]> = new Map([
  ['/ui/', ['index.html', 'text/html; charset=utf-8']],
  ['/ui/console.js', ['console.js', 'text/javascript; charset=utf-8']],
  ['/ui/console.css', ['console.css', 'text/css; charset=utf-8']],
  ['/ui/icon.svg', ['icon.svg', 'image/svg+xml']],
  ['/ui/inter.woff2', ['inter.woff2', 'font/woff2']]
])

/**
 * The most nodes to list in the Content-Security-Policy header, so that it stays within the size
 * limits of proxies.
 */
const POLICY_NODES_MAX = 32

const NONCE_BYTES = 18

const NOT_BUILT = failure(
  'unknown_route',
  'the files of the console are missing from this installation; run "npm run build"'
)

interface LoadedFile {
  readonly plain: Buffer
  readonly gzipped: Buffer
  readonly etag: string
}

/**
 * Whether the request is for the console. `/` counts only if the request asks for HTML, so other
 * clients get a 404 there.
 */
export function isConsoleRequest({ method, url = '', headers }: IncomingMessage): boolean {
  if (url.startsWith('/v1/') || (method !== 'GET' && method !== 'HEAD')) return false
  const path = pathOf(url)
  if (path === '/') return headers.accept?.startsWith('text/html') === true
  return path === CONSOLE_ROUTE || FILES.has(path)
}

/**
 * Serves the console's files, reading each on first use. They require no token, because they
 * contain the sign-in form.
 */
export function serveConsole(origins: ConsoleOrigins, host: string): Handler {
  const checkHost = createAccessCheck(host, undefined, origins)
  const loaded = new Map<string, LoadedFile>()
  return async (request, reply) => {
    const { headers, url } = request
    // Pass a fixed `sec-fetch-site` to check only the host: other sites may link to the console.
    const refusal = checkHost({ host: headers.host, 'sec-fetch-site': 'none' }, url)
    if (refusal !== undefined && !origins.requiresToken) return sendError(reply, refusal)
    // The page of a removed node may read nothing but this status, which makes it move here.
    if (headers.origin !== undefined && origins.isRemoved(headers.origin)) {
      reply.headers({ 'access-control-allow-origin': headers.origin, 'cache-control': 'no-store' })
      return reply.code(410).send()
    }
    const [name, type = ''] = FILES.get(pathOf(url)) ?? []
    // Redirect to a relative URL, which also works if a proxy adds a path prefix.
    if (name === undefined) return reply.code(302).header('location', 'ui/').send()
    const file = loaded.get(name) ?? (await load(name))
    if (file === undefined) return sendError(reply, NOT_BUILT)
    loaded.set(name, file)
    const nonce = randomBytes(NONCE_BYTES).toString('base64')
    reply.headers({ 'content-type': type, ...securityHeaders(origins.members(), nonce) })
    if (name !== 'index.html') return sendFile(request, reply, file)
    return reply.send(file.plain.toString().replaceAll('{nonce}', nonce))
  }
}

async function load(name: string): Promise<LoadedFile | undefined> {
  try {
    const { readAsset } = await import('./console-assets.ts')
    const plain = await readAsset(name)
    const etag = `W/"${hash('sha256', plain, 'base64url')}"`
    return { plain, gzipped: await promisify(gzip)(plain), etag }
  } catch (error) {
    if (errorCode(error) !== 'ENOENT') throw error
    return undefined
  }
}

function sendFile({ headers }: HttpRequest, reply: HttpReply, file: LoadedFile) {
  reply.headers({ etag: file.etag, 'cache-control': 'no-cache', vary: 'accept-encoding' })
  if (headers['if-none-match'] === file.etag) return reply.code(304).send()
  const acceptsGzip = /\bgzip\s*(,|$)/.test(headers['accept-encoding'] ?? '')
  if (!acceptsGzip) return reply.send(file.plain)
  return reply.header('content-encoding', 'gzip').send(file.gzipped)
}

/**
 * The policy allows only scripts and styles with the page's nonce. Allowing `'self'` would include
 * files and values that users have stored, and allowing a fixed path would break behind a proxy
 * that changes the URL.
 */
function securityHeaders(members: readonly URL[], nonce: string): Record<string, string> {
  const sources = [...new Set(members.map(policySource))].slice(0, POLICY_NODES_MAX)
  const policy = [
    "default-src 'none'",
    `script-src 'nonce-${nonce}'`,
    `style-src 'nonce-${nonce}'`,
    "img-src 'self'",
    "font-src 'self'",
    ["connect-src 'self'", ...sources].join(' '),
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'"
  ]
  return {
    'content-security-policy': policy.join('; '),
    'x-content-type-options': 'nosniff',
    'x-frame-options': 'DENY',
    'referrer-policy': 'same-origin'
  }
}

/**
 * Formats a URL for the Content-Security-Policy. A host that the policy cannot express, such as an
 * IPv6 address or a name with an underscore, becomes `*`.
 */
function policySource({ protocol, hostname, port, origin }: URL): string {
  return /^[a-z0-9.-]+$/.test(hostname) ? origin : `${protocol}//*${port && `:${port}`}`
}

import { RESPONSE_HEADERS } from './api/schemas.ts'
import type { HttpReply } from './exchange.ts'
import type { TrustedOrigins } from './request-checks.ts'

const PREFLIGHT_SECONDS = 600
const EXPOSED_HEADERS = Object.keys(RESPONSE_HEADERS).join(', ')

/** Lets trusted pages read the response. Returns true if it has answered a CORS preflight. */
export function allowOrigin(reply: HttpReply, origins: TrustedOrigins): boolean {
  const { method, headers } = reply.request
  const { origin, 'access-control-request-method': requestedMethod } = headers
  if (origin === undefined || !origins.includes(origin)) return false
  reply.headers({
    'access-control-allow-origin': origin,
    'access-control-expose-headers': EXPOSED_HEADERS,
    vary: 'origin'
  })
  if (method !== 'OPTIONS' || requestedMethod === undefined) return false
  reply.headers({
    'access-control-allow-methods': requestedMethod,
    'access-control-allow-headers': headers['access-control-request-headers'] ?? '',
    'access-control-max-age': PREFLIGHT_SECONDS
  })
  reply.code(204).send()
  return true
}

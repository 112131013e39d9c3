import type { FastifyInstance } from 'fastify'
import { RESPONSE_HEADERS } from './api/schemas.ts'
import type { TrustedOrigins } from './request-checks.ts'

const PREFLIGHT_SECONDS = 600
const EXPOSED_HEADERS = Object.keys(RESPONSE_HEADERS).join(', ')

/** Answers CORS preflights of trusted pages, and lets them read the responses. */
export function allowOrigins(app: FastifyInstance, origins: TrustedOrigins): void {
  app.addHook('onRequest', ({ method, headers }, reply, next) => {
    const { origin, 'access-control-request-method': requestedMethod } = headers
    if (origin === undefined || !origins.includes(origin)) return next()
    // Set the headers on the raw response, because event streams bypass Fastify.
    reply.raw.setHeader('access-control-allow-origin', origin)
    reply.raw.setHeader('access-control-expose-headers', EXPOSED_HEADERS)
    reply.raw.setHeader('vary', 'origin')
    if (method !== 'OPTIONS' || requestedMethod === undefined) return next()
    reply.headers({
      'access-control-allow-methods': requestedMethod,
      'access-control-allow-headers': headers['access-control-request-headers'] ?? '',
      'access-control-max-age': PREFLIGHT_SECONDS
    })
    reply.code(204).send()
  })
}

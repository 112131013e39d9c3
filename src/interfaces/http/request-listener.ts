import type { RequestListener } from 'node:http'
import type { Logger } from '../../base/platform/logger.ts'
import { failure } from '../../base/protocol/errors.ts'
import { SOCKET_PATH } from '../../base/protocol/links/socket-login.ts'
import type { HttpAccess } from './access/http-access.ts'
import { API, type EndpointName } from './api/table.ts'
import type { Endpoint } from './api/types.ts'
import { BadRequest, quoteValue } from './bad-request.ts'
import { allowOrigin } from './cors.ts'
import { type Handler, HttpReply } from './exchange.ts'
import type { HttpMetrics } from './metrics.ts'
import type { RequestPipeline } from './pipeline.ts'
import { routeRequest } from './request.ts'
import { checkFraming, type TrustedOrigins } from './request-checks.ts'
import { echoSessionToken, internalFailure, sendError, thrownFailure } from './response.ts'
import { NOT_AN_UPGRADE } from './sockets/upgrades.ts'
import { ensureTrace } from './tracing.ts'
import { isConsoleRequest } from './ui/console-files.ts'

export type Handlers = Readonly<Record<EndpointName, Handler>>

interface ListenerDeps {
  readonly pipeline: RequestPipeline
  readonly metrics: HttpMetrics
  readonly trusted: TrustedOrigins
  readonly access: HttpAccess
  readonly handlers: Handlers
  /** Serves the console's files, if the node has the console on. */
  readonly ui: Handler | undefined
  readonly logger: Logger
}

/** Everything that happens to a request between the parser of Node.js and its handler, in order. */
export function requestListener(deps: ListenerDeps): RequestListener {
  const { pipeline, metrics, trusted, access, handlers, logger } = deps
  const fail = (reply: HttpReply, error: unknown): void => sendThrown(reply, error, logger)
  const isVerbose = logger.isEnabled?.('debug') ?? false
  return (raw, response) => {
    const request = routeRequest(raw, (routed) => access.backendOf(routed))
    const reply = new HttpReply(request, response, fail)
    const { endpoint } = request
    const ui = isConsoleRequest(raw) ? deps.ui : undefined
    const handler = ui ?? (endpoint === undefined ? sendUnknownRoute : handlers[endpoint])
    metrics.begin(ui === undefined ? (endpoint ?? 'unknown') : 'ui', reply)
    if (request.trace !== '' || isVerbose) ensureTrace(reply)
    // Prevents heuristic caching (RFC 9111, 4.2.2).
    reply.header('cache-control', 'no-store')
    const admit = (): void => {
      if (allowOrigin(reply, trusted)) return
      const failed = checkFraming(raw)
      if (failed !== undefined) sendError(reply, failed)
      else if (ui !== undefined || isAnonymous(endpoint)) reply.attempt(handler)
      else access.admit(request, reply, () => reply.attempt(handler))
    }
    pipeline.enqueue(raw, response, () => reply.attempt(admit))
  }
}

function isAnonymous(name: EndpointName | undefined): boolean {
  const endpoint: Endpoint | undefined = name && API[name]
  return endpoint?.anonymous === true
}

const sendUnknownRoute: Handler = ({ method, url }, reply) => {
  const message = `no endpoint matches ${method} ${quoteValue(url)}; see /openapi.json`
  const isSocket = url.split('?')[0] === SOCKET_PATH
  sendError(reply, isSocket ? NOT_AN_UPGRADE : failure('unknown_route', message))
}

/** A bug is logged, and fails only this request. */
function sendThrown(reply: HttpReply, error: unknown, logger: Logger): void {
  const { request, raw } = reply
  const hasBegun = raw.headersSent
  if (error instanceof BadRequest && !error.isBadSessionToken) echoSessionToken(reply)
  const failed = thrownFailure(error)
  sendError(reply, failed ?? internalFailure(logger, request.method, ensureTrace(reply), error))
  // Only a closed connection still tells the client that the response is incomplete.
  if (hasBegun && !raw.writableEnded) raw.destroy()
}

import type { IncomingHttpHeaders } from 'node:http'
import type { Socket } from 'node:net'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { TOKEN_PREFIX } from '../../../client/auth/token.ts'
import { isVisitorToken } from '../../../client/auth/visitor-token.ts'
import type { AccessControl } from '../../../core/auth/access-control.ts'
import type { Origin } from '../../../core/auth/audit-log.ts'
import type { Caller } from '../../../core/auth/caller.ts'
import type { Action } from '../../../core/auth/permissions.ts'
import { type Backend, NO_MAP } from '../../backend/backend.ts'
import { guardBackend } from '../../backend/guarded-backend.ts'
import { INSPECTION_API } from '../api/inspection.ts'
import { API, type EndpointName } from '../api/table.ts'
import { permissionOf } from '../api/types.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { type AccessCheck, createAccessCheck, type TrustedOrigins } from '../request-checks.ts'
import { failureResponse, send, sendError } from '../response.ts'
import { ensureTrace } from '../tracing.ts'
import { isCrossSiteBasic, isSameHeader, type Login, tokenIn } from './credentials.ts'

const LONG_RUNNING: readonly (EndpointName | undefined)[] = [
  'watch',
  'changes',
  'live',
  'lock',
  'getFile',
  'putFile'
]

/** These find a caller's permissions by name, but those of a visitor depend on the token. */
const WITHOUT_VISITORS: readonly (EndpointName | undefined)[] = [
  'live',
  'redisValue',
  'listRedisKeys'
]

/** A rate never refuses these, or the endpoints for monitors and admins. */
const UNLIMITED: readonly EndpointName[] = [
  'keepLock',
  'unlock',
  'watch',
  'changes',
  'txnState',
  'seeds',
  'livez',
  'healthz',
  'readyz',
  'readyzWritable'
]

const CROSS_SITE = failure(
  'forbidden',
  'a cross-site request must send its token as Bearer, not as Basic'
)

/**
 * Authenticates HTTP requests, and gives each a backend with its caller's permissions. If neither
 * users nor an audit log are enabled, checks only the HTTP token or the origin.
 */
export class HttpAccess {
  readonly #backend: () => Backend
  readonly #checkWithoutUsers: AccessCheck
  readonly #hasHttpToken: boolean
  /** The last login with a token on each connection. */
  readonly #logins = new WeakMap<Socket, Login>()

  constructor(
    backend: () => Backend,
    listenHost: string,
    httpToken: string | readonly string[] | undefined,
    trusted?: TrustedOrigins
  ) {
    this.#backend = backend
    this.#checkWithoutUsers = createAccessCheck(listenHost, httpToken, trusted)
    this.#hasHttpToken = httpToken !== undefined
  }

  /**
   * The fast path: returns the caller's backend, or undefined if the request must go through
   * `admit`.
   */
  known(socket: Socket, headers: IncomingHttpHeaders, url: string): Backend | undefined {
    // The response to a web page may need CORS headers, which only `requestListener` adds.
    if (headers.origin !== undefined) return undefined
    const backend = this.#backend()
    if (backend.access?.isActive !== true) {
      return this.#checkWithoutUsers(headers, url) === undefined ? backend : undefined
    }
    // With an audit log, every request must go through `admit`, which assigns the request id.
    if (backend.access.audit !== undefined || isCrossSiteBasic(headers)) return undefined
    const login = this.#validLogin(socket, headers.authorization ?? '')
    return login?.caller.waitMs === 0 ? login.backend : undefined
  }

  /** Calls `next`, or sends the refusal. */
  admit(request: HttpRequest, reply: HttpReply, next: () => void): void {
    const { access } = this.#backend()
    const done = (refusal: Failure | undefined): void => {
      if (refusal === undefined) next()
      else if (refusal.code === 'unauthenticated' && access?.isEnabled)
        sendChallenge(reply, refusal)
      else sendError(reply, refusal)
    }
    const { headers, url } = request
    const hasNoMap = access === undefined || access.epoch === 0
    if (hasNoMap && isClusterToken(tokenIn(headers.authorization ?? ''))) done(NO_MAP)
    else if (access?.audit !== undefined)
      this.#authenticate(access, request, ensureTrace(reply), done)
    else if (access?.isActive && !hasNoMap) this.#authenticate(access, request, '', done)
    else done(this.#checkWithoutUsers(headers, url))
  }

  /** Returns the backend for a request that `admit` has accepted. */
  backendOf(request: HttpRequest): Backend {
    if (request.login !== undefined) return request.login.backend
    const backend = this.#backend()
    const { access } = backend
    if (access === undefined || this.#hasHttpToken) return backend
    // The request was admitted without a token. Add permission checks if needed, so that it is
    // stopped if authentication is enabled while it runs.
    const { endpoint } = request
    const mayNeedToken = access.isActive || LONG_RUNNING.includes(endpoint)
    return mayNeedToken ? guardBackend(backend, access.anonymous(originOf(request))) : backend
  }

  #authenticate(
    access: AccessControl,
    request: HttpRequest,
    requestId: string,
    done: (refusal: Failure | undefined) => void
  ): void {
    const { headers, raw } = request
    const { authorization = '' } = headers
    const action = actionOf(request.endpoint)
    const finish = (
      login: Login,
      refusal = isCrossSiteBasic(headers) ? CROSS_SITE : undefined
    ): void => {
      request.login = login
      if (refusal !== undefined) login.caller.recordRefusal(action, refusal, requestId)
      done(refusal ?? login.caller.authorize(action, requestId) ?? throttle(login.caller, request))
    }
    const known = this.#validLogin(raw.socket, authorization)
    if (known !== undefined) {
      finish(known)
      return
    }
    const token = tokenIn(authorization)
    const origin = originOf(request)
    // A node that requires no token ignores other credentials, such as those of a proxy.
    const isIgnored = !access.isEnabled && !this.#hasHttpToken && !isClusterToken(token)
    if (token === '' || isIgnored) {
      const refusal = access.isEnabled ? undefined : this.#checkWithoutUsers(headers, request.url)
      if (refusal === undefined) access.onTokenlessUse(origin)
      finish(this.#loginFor(access.anonymous(origin), ''), refusal)
      return
    }
    access.login(token, { ...origin, requestId }, (result) => {
      if (result.ok) {
        const login = this.#loginFor(result.caller, authorization)
        this.#logins.set(raw.socket, login)
        finish(login)
      } else done(result.failure)
    })
  }

  #loginFor(caller: Caller, authorization: string): Login {
    return { authorization, caller, backend: guardBackend(this.#backend(), caller) }
  }

  #validLogin(socket: Socket, authorization: string): Login | undefined {
    const login = this.#logins.get(socket)
    if (login === undefined || !isSameHeader(authorization, login.authorization)) return undefined
    return login.caller.check([]) === undefined ? login : undefined
  }
}

function actionOf(endpoint: EndpointName | undefined): Action {
  const permission = endpoint === undefined ? 'user' : permissionOf(API[endpoint])
  const needs = permission === 'user' ? [] : [{ permission }]
  const excludesVisitors = WITHOUT_VISITORS.includes(endpoint)
  return { call: endpoint ?? 'unknown', category: 'other', needs, excludesVisitors }
}

function throttle(caller: Caller, request: HttpRequest): Failure | undefined {
  const endpoint = caller.rate === undefined ? undefined : request.endpoint
  const isLimited =
    endpoint && permissionOf(API[endpoint]) === 'user' && !UNLIMITED.includes(endpoint)
  if (!isLimited) return undefined
  const refusal = caller.throttle()
  // The guarded backend counts the calls of the other endpoints.
  const isKeyless = endpoint in INSPECTION_API || endpoint === 'openapi'
  if (refusal === undefined && isKeyless) caller.charge(1, 0)
  return refusal
}

const isClusterToken = (token: string): boolean =>
  token.startsWith(TOKEN_PREFIX) || isVisitorToken(token)

const originOf = ({ raw }: HttpRequest): Origin => ({
  address: raw.socket.remoteAddress ?? '',
  via: 'http'
})

/** Offers Basic too, because some tools send credentials only after a challenge. */
function sendChallenge(reply: HttpReply, refusal: Failure): void {
  const response = failureResponse(refusal)
  // Do not offer Basic to the console, which sends this header: the browser would open a login
  // dialog.
  if (reply.request.headers['x-requested-with'] === undefined)
    response.headers['www-authenticate'] = 'Basic realm="KeyMesh", Bearer'
  send(reply, response)
}

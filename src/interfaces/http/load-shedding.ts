import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http'
import { CODES, failure } from '../../base/protocol/errors.ts'
import { LARGE_WRITE_BYTES } from '../../base/protocol/limits.ts'
import type { Backend } from '../backend/backend.ts'
import type { HttpAccess } from './access/http-access.ts'
import type { EndpointName } from './api/table.ts'
import { leaderRequestOf } from './request.ts'
import { errorResponseOf } from './response.ts'
import { parseTraceId, TRACE_HEADER } from './tracing.ts'

const ADMITTED = Symbol('admitted')

type AdmittedRequest = IncomingMessage & { [ADMITTED]?: true }

export const LEADER_OVERLOADED = failure(
  'overloaded',
  `the leader of this key's partition is overloaded. ${CODES.overloaded.advice}`
)
const REJECTION = buildRejection()

interface LoadShedderDeps {
  readonly backend: () => Backend
  readonly access: Pick<HttpAccess, 'known'>
  readonly onRejected: (endpoint: EndpointName) => void
}

/**
 * Sends a prebuilt 429 response under overload, which is much cheaper than the ordinary path. It
 * lets all requests pass for which that response might be wrong.
 */
export class LoadShedder {
  readonly #deps: LoadShedderDeps

  constructor(deps: LoadShedderDeps) {
    this.#deps = deps
  }

  /** Returns true if it sent a 429 response. */
  tryReject(request: IncomingMessage, response: ServerResponse): boolean {
    const backend = this.#deps.backend()
    if (!backend.isShedding()) return false
    const target = leaderRequestOf(request)
    const { headers, url = '' } = request
    if (target === undefined || !isPlain(headers) || mayBeLarge(headers)) return false
    if (this.#deps.access.known(request.socket, headers, url) === undefined) return false
    const { endpoint, kind, key } = target
    if (backend.shedMs(kind, key) === 0) {
      ;(request as AdmittedRequest)[ADMITTED] = true
      return false
    }
    const trace = parseTraceId(headers)
    response.writeHead(
      429,
      trace === '' ? REJECTION.head : [...REJECTION.head, TRACE_HEADER, trace]
    )
    response.end(REJECTION.body)
    this.#deps.onRejected(endpoint)
    return true
  }
}

/** Whether `LoadShedder` has let the request through, so that it must not be throttled again. */
export function isAdmitted(request: IncomingMessage): boolean {
  return (request as AdmittedRequest)[ADMITTED] === true
}

/**
 * Whether the prebuilt 429 response suits a request with these headers. For example, it cannot echo
 * a session token or return the stored response for an idempotency key.
 */
function isPlain(headers: IncomingHttpHeaders): boolean {
  return (
    headers.host !== undefined &&
    headers.expect === undefined &&
    headers['idempotency-key'] === undefined &&
    headers['keymesh-session'] === undefined
  )
}

/** A large write is not shed: it waits, first for the input budget and then for its leader. */
function mayBeLarge(headers: IncomingHttpHeaders): boolean {
  const { 'content-length': length = 0, 'transfer-encoding': coding } = headers
  return coding !== undefined || Number(length) >= LARGE_WRITE_BYTES
}

function buildRejection() {
  const { headers, body } = errorResponseOf(LEADER_OVERLOADED)
  const text = JSON.stringify(body)
  const type = ['content-type', 'application/json; charset=utf-8']
  const caching = ['cache-control', 'no-store']
  const length = ['content-length', String(Buffer.byteLength(text))]
  return { head: [...Object.entries(headers).flat(), ...type, ...caching, ...length], body: text }
}

import type { IncomingHttpHeaders, IncomingMessage, ServerResponse } from 'node:http'
import { CODES, failure } from '../protocol/errors.ts'
import type { EndpointName } from './api/table.ts'
import type { Backend } from './backend.ts'
import { leaderRequestOf } from './request.ts'
import type { AccessCheck } from './request-checks.ts'
import { errorResponseOf } from './response.ts'
import { parseTraceId, TRACE_HEADER } from './tracing.ts'

const ADMITTED = Symbol('admitted')

type AdmittedRequest = IncomingMessage & { [ADMITTED]?: true }

/** A refusal is the same for all, so it is made once. */
const REJECTION = buildRejection(
  `the node that serves this has too much to do. ${CODES.overloaded.advice}`
)

export interface LoadShedderDeps {
  readonly backend: () => Backend
  readonly checkAccess: AccessCheck
  /** `call` was refused. */
  readonly onRejected: (endpoint: EndpointName) => void
}

/**
 * Refuses what would be refused anyway, while nodes have too much to do, before anything else looks
 * at it: that takes a third of the time, and it is the time of requests that could be served. What
 * needs a closer look, or another answer, goes on.
 */
export class LoadShedder {
  readonly #deps: LoadShedderDeps

  constructor(deps: LoadShedderDeps) {
    this.#deps = deps
  }

  /** Whether `request` was refused, and is answered. */
  tryReject(request: IncomingMessage, response: ServerResponse): boolean {
    const backend = this.#deps.backend()
    if (backend.isShedding?.() !== true) return false
    const target = leaderRequestOf(request)
    const { headers, url = '' } = request
    if (target === undefined || !isPlain(headers)) return false
    if (this.#deps.checkAccess(headers, url) !== undefined) return false
    const { endpoint, kind, key } = target
    if ((backend.shedMs?.(kind, key) ?? 0) === 0) {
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

/**
 * Whether it was judged already and may go on: a second throw of the dice would refuse too many.
 */
export function isAdmitted(request: IncomingMessage): boolean {
  return (request as AdmittedRequest)[ADMITTED] === true
}

/**
 * A repeated request may have been done before, and an answer about a session repeats its token:
 * others know how.
 */
function isPlain(headers: IncomingHttpHeaders): boolean {
  return (
    headers.host !== undefined &&
    headers.expect === undefined &&
    headers['idempotency-key'] === undefined &&
    headers['keymesh-session'] === undefined
  )
}

function buildRejection(message: string) {
  const { headers, body } = errorResponseOf(failure('overloaded', message))
  const text = JSON.stringify(body)
  const type = ['content-type', 'application/json; charset=utf-8']
  const caching = ['cache-control', 'no-store']
  const length = ['content-length', String(Buffer.byteLength(text))]
  return { head: [...Object.entries(headers).flat(), ...type, ...caching, ...length], body: text }
}

import { setTimeout as wait } from 'node:timers/promises'
import type { KeyMesh } from 'keymesh'
import { HttpConnection, type HttpResponse } from '../../cluster/http-connection.ts'
import type { ReadGuarantee } from '../support/checkers/register/follower-reads.ts'
import type { Outcome } from '../support/checkers/register/linearizable.ts'
import type { Answer, Call } from '../support/checkers/register/register.ts'
import { errorOf } from './http-error.ts'
import { type Client, ClientTransactor, HttpTransactor, type Transactor } from './transactors.ts'

export interface KeyRequest {
  readonly key: string
  readonly call: Call
  /** Applies to reads only. */
  readonly consistency: 'strong' | ReadGuarantee['consistency']
  /** Supported over HTTP only. */
  readonly idempotencyKey?: string
}

export interface KeyResult {
  readonly outcome: Outcome
  /** 0 except for `eventual` reads. */
  readonly stalenessMs: number
  /** A code of docs/errors.md, `connection`, or '' for success. */
  readonly code: string
}

/** A client of the workload. It sends one request at a time and returns failures as outcomes. */
export interface Caller {
  readonly name: string
  /** Callers with the same session share its consistency guarantees. */
  readonly session: string
  readonly transactor: Transactor
  send(request: KeyRequest): Promise<KeyResult>
  close(): void
}

export const TIMEOUT_MS = 5_000
/** A node that has not even reported a timeout by then is paused or unreachable. */
const RESPONSE_MS_MAX = 7_000
const RETRY_DELAY_MS = 200
const FAILED: Outcome = { type: 'failed' }
const UNKNOWN: Outcome = { type: 'unknown' }

const ok = (answer: Answer): KeyResult => ({
  outcome: { type: 'ok', answer },
  stalenessMs: 0,
  code: ''
})

/** Success normally takes seconds; the limit allows for a busy machine. */
const RETRY_MS_MAX = 120_000

export const sendOnce = (caller: Caller, request: KeyRequest): Promise<KeyResult> =>
  caller.send(request)

/** Retries until the request succeeds. Requires an idempotent request and a healthy cluster. */
export async function sendUntilOk(caller: Caller, request: KeyRequest): Promise<KeyResult> {
  const end = performance.now() + RETRY_MS_MAX
  for (;;) {
    const result = await caller.send(request)
    if (result.outcome.type === 'ok' || performance.now() > end) return result
    await wait(RETRY_DELAY_MS)
  }
}

/** Has its own session, and switches to the next node after a connection or server error. */
export class HttpCaller implements Caller {
  readonly name: string
  readonly session: string
  readonly transactor = new HttpTransactor((method, path, body = '') =>
    this.#send(method, path, { body, headers: '' })
  )
  readonly #connections: readonly HttpConnection[]
  #nodeIndex: number
  #sessionToken = ''

  /** `first` is the index of the URL to start with. */
  constructor(name: string, urls: readonly string[], headers: string, first: number) {
    this.name = name
    this.session = name
    this.#connections = urls.map((url) => new HttpConnection(url, headers))
    this.#nodeIndex = first % urls.length
  }

  async send(request: KeyRequest): Promise<KeyResult> {
    const { method, path, body, headers } = requestOf(request)
    const answer = await this.#send(method, path, { body, headers })
    const stalenessMs = Number(headerOf(answer, 'keymesh-staleness-ms') ?? 0)
    return { ...parseResult(request.call, answer), stalenessMs }
  }

  async #send(
    method: string,
    path: string,
    { body, headers }: { readonly body: string; readonly headers: string }
  ): Promise<HttpResponse> {
    const connection = this.#connections[this.#nodeIndex] as HttpConnection
    const sessionHeader =
      this.#sessionToken === '' ? '' : `keymesh-session: ${this.#sessionToken}\r\n`
    const timer = setTimeout(() => connection.close(), RESPONSE_MS_MAX)
    const answer = await connection.request(method, path, body, `${headers}${sessionHeader}`)
    clearTimeout(timer)
    if (answer.status === 0 || answer.status >= 500) this.switchNode()
    this.#sessionToken = headerOf(answer, 'keymesh-session') ?? this.#sessionToken
    return answer
  }

  switchNode(): void {
    this.#nodeIndex = (this.#nodeIndex + 1) % this.#connections.length
  }

  close(): void {
    for (const connection of this.#connections) connection.close()
  }
}

function requestOf({ key, call, consistency, idempotencyKey }: KeyRequest): {
  readonly method: string
  readonly path: string
  readonly body: string
  readonly headers: string
} {
  const path = `/v1/kv/${key}`
  const query = `?timeout=${TIMEOUT_MS}`
  let headers = idempotencyKey === undefined ? '' : `idempotency-key: ${idempotencyKey}\r\n`
  if (call.type === 'get') {
    return { method: 'GET', path: `${path}${query}&consistency=${consistency}`, body: '', headers }
  }
  if (call.ifRevision === 0) headers += 'if-none-match: *\r\n'
  else if (call.ifRevision !== undefined) headers += `if-match: "${call.ifRevision}"\r\n`
  switch (call.type) {
    case 'put':
      return { method: 'PUT', path: `${path}${query}`, body: call.value, headers }
    case 'delete':
      return { method: 'DELETE', path: `${path}${query}`, body: '', headers }
    case 'increment': {
      const body = JSON.stringify({ by: call.by })
      return { method: 'POST', path: `${path}/increment${query}`, body, headers }
    }
    case 'touch':
      return { method: 'POST', path: `${path}/touch${query}`, body: '{"ttl":null}', headers }
  }
}

function headerOf({ head }: HttpResponse, name: string): string | undefined {
  return new RegExp(`\\r\\n${name}: *([^\\r]*)`).exec(head)?.[1]
}

function parseResult(call: Call, answer: HttpResponse): KeyResult {
  const { status, body, isUnsent } = answer
  if (status === 0) {
    return { outcome: isUnsent ? FAILED : UNKNOWN, stalenessMs: 0, code: 'connection' }
  }
  const revision = Number(headerOf(answer, 'keymesh-revision') ?? 0)
  if (status === 200) return ok(answerOf(call, revision, body))
  const { code, outcome } = errorOf(answer)
  if (code === 'not_found') return ok({ type: 'absent' })
  if (code === 'conflict') return ok({ type: 'conflict', revision })
  if (code === 'not_a_number') return ok({ type: 'not-a-number' })
  return { outcome: outcome === 'not_applied' ? FAILED : UNKNOWN, stalenessMs: 0, code }
}

function answerOf(call: Call, revision: number, body: string): Answer {
  switch (call.type) {
    case 'get':
      return { type: 'value', value: body, revision }
    case 'put':
    case 'touch':
      return { type: 'written', revision }
    case 'delete': {
      const { existed } = JSON.parse(body) as { existed: boolean }
      return existed ? { type: 'deleted', revision } : { type: 'absent' }
    }
    case 'increment':
      return { type: 'counted', value: (JSON.parse(body) as { value: number }).value, revision }
  }
}

/** Uses the client library. Several callers share one client. */
export class ClientCaller implements Caller {
  readonly name: string
  readonly session: string
  readonly transactor: Transactor
  readonly #kv: KeyMesh<string>
  readonly #KeyMeshError: Client['KeyMeshError']

  constructor(name: string, session: string, client: Client) {
    this.name = name
    this.session = session
    this.transactor = new ClientTransactor(client)
    this.#kv = client.kv
    this.#KeyMeshError = client.KeyMeshError
  }

  async send({ key, call, consistency }: KeyRequest): Promise<KeyResult> {
    try {
      const result = ok(await this.#execute(key, call, consistency))
      // The client does not report staleness.
      return consistency === 'eventual'
        ? { ...result, stalenessMs: Number.POSITIVE_INFINITY }
        : result
    } catch (error) {
      if (!(error instanceof this.#KeyMeshError)) throw error
      const { code, outcome } = error
      if (code === 'not_found') return ok({ type: 'absent' })
      if (code === 'not_a_number') return ok({ type: 'not-a-number' })
      if (code === 'conflict') {
        return ok({ type: 'conflict', revision: (error as { revision?: number }).revision ?? 0 })
      }
      return { outcome: outcome === 'not_applied' ? FAILED : UNKNOWN, stalenessMs: 0, code }
    }
  }

  close(): void {
    // The shared client is closed by its creator.
  }

  async #execute(key: string, call: Call, consistency: KeyRequest['consistency']): Promise<Answer> {
    const options = { timeout: TIMEOUT_MS }
    if (call.type === 'get') {
      const entry = await this.#kv.getEntry(key, { ...options, consistency })
      if (entry === undefined) return { type: 'absent' }
      return { type: 'value', value: entry.value, revision: entry.revision }
    }
    const { ifRevision } = call
    const conditional = ifRevision === undefined ? options : { ...options, ifRevision }
    switch (call.type) {
      case 'put':
        return { type: 'written', ...(await this.#kv.put(key, call.value, conditional)) }
      case 'delete': {
        const { revision } = await this.#kv.delete(key, conditional)
        return revision === undefined ? { type: 'absent' } : { type: 'deleted', revision }
      }
      case 'increment':
        return { type: 'counted', ...(await this.#kv.increment(key, call.by, conditional)) }
      case 'touch':
        return { type: 'written', ...(await this.#kv.touch(key, null, conditional)) }
    }
  }
}

import { once } from 'node:events'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import type { KeyResult } from '../../../../src/base/protocol/commands/result.ts'
import { CODES, failure } from '../../../../src/base/protocol/errors.ts'
import { hex } from '../../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../../../../src/base/protocol/limits.ts'
import type {
  CallOperation,
  CallOutcome,
  OnOutcome
} from '../../../../src/client/routing/calls/types.ts'
import {
  digestOf,
  idempotencyKeyOf,
  runIdempotent
} from '../../../../src/interfaces/http/idempotency.ts'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { poll } from '../../../support/http/raw-http.ts'
import { FakeBackend, startTestServer } from './fake-backend.ts'

const COUNT: DataOperation = { type: 'increment', key: utf8('n'), by: 1 }
const COUNTED: KeyResult = { type: 'counted', value: 1, revision: 7 }

/** Runs one idempotent increment; the test completes each backend request. */
class ManualBackend {
  readonly requests: { operation: CallOperation; timeoutMs: number; cancelled: boolean }[] = []
  readonly outcomes: CallOutcome[] = []
  now = 50
  readonly cancel: () => void
  readonly #callbacks: ((outcome: CallOutcome) => void)[] = []

  constructor() {
    const request = {
      idempotencyKey: idempotencyKeyOf('\u00e9\u00ff', 1_000),
      digest: digestOf(COUNT),
      operation: COUNT,
      timeoutMs: 300
    }
    const clock = { monotonic: () => this.now, wall: () => 0 }
    this.cancel = runIdempotent(this, clock, request, (outcome) => this.outcomes.push(outcome))
  }

  call(
    operation: CallOperation,
    { timeoutMs }: { timeoutMs: number },
    onOutcome: (outcome: never) => void
  ): () => void {
    const done = onOutcome as OnOutcome
    const call = { operation, timeoutMs, cancelled: false }
    this.requests.push(call)
    this.#callbacks.push(done)
    return () => {
      call.cancelled = true
    }
  }

  end(outcome: CallOutcome): void {
    this.#callbacks.at(-1)?.(outcome)
  }

  respond(result: KeyResult): void {
    this.end({ ok: true, kind: 'mutate', result, group: 1, applied: 1 })
  }
}

test('the write follows the claim and gets the remaining timeout', () => {
  const manual = new ManualBackend()
  const expected = {
    key: Uint8Array.of(0xe9, 0xff),
    digest: digestOf(COUNT),
    notAfter: 1_000 + IDEMPOTENT_REQUEST_TTL_MS
  }
  expect(manual.requests).toMatchObject([
    { operation: { kind: 'claim', operation: { type: 'claim' } }, timeoutMs: 300 }
  ])
  manual.now += 100.5
  manual.respond({ type: 'done' })
  expect(manual.requests[1]).toMatchObject({ timeoutMs: 200 })
  const [claim, change] = manual.requests.map(({ operation }) => {
    return 'operation' in operation ? operation.operation : undefined
  })
  for (const sent of [claim, change]) {
    const idempotency =
      sent?.type === 'claim' || sent?.type === 'once' ? sent.idempotency : undefined
    expect(idempotency?.notAfter).toBe(expected.notAfter)
    expect(hex(idempotency?.key ?? utf8(''))).toBe(hex(expected.key))
    expect(hex(idempotency?.digest ?? utf8(''))).toBe(hex(expected.digest))
  }
  expect(change).toMatchObject({ type: 'once', operation: COUNT })
  manual.respond(COUNTED)
  expect(manual.outcomes).toMatchObject([{ ok: true, result: COUNTED }])
})

test('no write follows a rejected claim', () => {
  const manual = new ManualBackend()
  manual.respond({ type: 'not-run', why: 'reused' })
  expect(manual.requests.length).toBe(1)
  expect(manual.outcomes).toMatchObject([{ ok: true, result: { type: 'not-run', why: 'reused' } }])
})

test('a claim with an unknown outcome fails as not_applied', () => {
  const manual = new ManualBackend()
  const message = `no answer came. ${CODES.unknown_outcome.advice}`
  manual.end({ ok: false, failure: failure('unknown_outcome', message, 'unknown') })
  expect(manual.requests.length).toBe(1)
  expect(manual.outcomes).toMatchObject([
    {
      ok: false,
      failure: {
        code: 'unavailable',
        outcome: 'not_applied',
        message: expect.stringContaining('the write was not attempted')
      }
    }
  ])
  expect(JSON.stringify(manual.outcomes)).not.toContain(CODES.unknown_outcome.advice)
})

test('a write with an unknown outcome is marked repeatable', () => {
  const manual = new ManualBackend()
  manual.respond({ type: 'done' })
  manual.end({ ok: false, failure: failure('unknown_outcome', 'no answer', 'unknown') })
  expect(manual.outcomes).toMatchObject([
    { ok: false, failure: { code: 'unknown_outcome', outcome: 'unknown', repeatable: true } }
  ])
})

test('a not_applied failure is returned unchanged', () => {
  for (const claimed of [false, true]) {
    const manual = new ManualBackend()
    if (claimed) manual.respond({ type: 'done' })
    const failed = failure('overloaded', 'too much')
    manual.end({ ok: false, failure: failed })
    expect(manual.outcomes).toEqual([{ ok: false, failure: failed }])
  }
})

test('cancellation applies to the current step', () => {
  const first = new ManualBackend()
  first.cancel()
  expect(first.requests.map((call) => call.cancelled)).toEqual([true])
  const second = new ManualBackend()
  second.respond({ type: 'done' })
  second.cancel()
  expect(second.requests.map((call) => call.cancelled)).toEqual([false, true])
})

test('different writes have different digests', () => {
  const key = utf8('a')
  const value = utf8('1')
  const changes: readonly DataOperation[] = [
    { type: 'put', key, value },
    { type: 'put', key, value: utf8('2') },
    { type: 'put', key: utf8('b'), value },
    { type: 'put', key: utf8('a1'), value: utf8('') },
    { type: 'put', key, value, ttlMs: 1 },
    { type: 'put', key, value, ifRevision: 1 },
    { type: 'put', key, value, ifRevision: 0 },
    { type: 'delete', key },
    { type: 'delete', key, ifRevision: 1 },
    { type: 'increment', key, by: 1 },
    { type: 'increment', key, by: -1 },
    { type: 'touch', key },
    { type: 'touch', key, ttlMs: 1 }
  ]
  const digests = changes.map((change) => hex(digestOf(change)))
  expect(new Set(digests).size).toBe(changes.length)
  expect(digests).toEqual(changes.map((change) => hex(digestOf({ ...change }))))
})

let server: HttpServer
let backend: FakeBackend

beforeAll(async () => {
  ;({ server } = await startTestServer())
})
beforeEach(() => {
  backend = new FakeBackend()
  server.serve(backend)
})
afterAll(() => server.stop(0))

interface JsonResponse {
  readonly status: number
  readonly body: unknown
  readonly etag: string | null
}

async function send(method: string, path: string, key: string, more = {}): Promise<JsonResponse> {
  const init = { method, ...more, headers: { 'idempotency-key': key, ...headersOf(more) } }
  const response = await fetch(new URL(path, server.url), init)
  const body: unknown = JSON.parse(await response.text())
  return { status: response.status, body, etag: response.headers.get('etag') }
}

const headersOf = (more: { headers?: object }): object => more.headers ?? {}

test('a retry gets the status, body and ETag of the first response', async () => {
  const create = { body: 'x', headers: { 'if-none-match': '*' } }
  const requests: readonly Parameters<typeof send>[] = [
    ['POST', '/v1/kv/n/increment', 'a', {}],
    ['PUT', '/v1/kv/m', 'b', create],
    ['PUT', '/v1/kv/m', 'c', create],
    ['POST', '/v1/kv/m/increment', 'd', {}],
    ['POST', '/v1/kv/m/touch', 'g', { body: '{"ttl":9}' }],
    ['DELETE', '/v1/kv/m', 'e', {}],
    ['POST', '/v1/kv/m/touch', 'h', { body: '{"ttl":9}' }],
    ['DELETE', '/v1/kv/m', 'f', {}]
  ]
  const first: JsonResponse[] = []
  for (const request of requests) first.push(await send(...request))
  expect(first.map(({ status }) => status)).toEqual([200, 200, 412, 409, 200, 200, 404, 200])
  backend.now += 9 * 60_000
  for (const [i, request] of requests.entries()) expect(await send(...request)).toEqual(first[i])
  expect(backend.table.size).toBe(1)
})

test('reusing a key for a different request returns 422', async () => {
  await send('PUT', '/v1/kv/a', 'k', { body: '1' })
  for (const [path, body] of [
    ['/v1/kv/a', '2'],
    ['/v1/kv/b', '1'],
    ['/v1/kv/a?ttl=5', '1']
  ] as const) {
    expect(await send('PUT', path, 'k', { body })).toMatchObject({
      status: 422,
      body: { error: { code: 'idempotency_reused', outcome: 'not_applied', retryable: false } }
    })
  }
  expect(await send('PUT', '/v1/kv/a?timeout=77', 'k', { body: '1' })).toMatchObject({
    status: 200
  })
})

test('a full key table returns 429, and a late or early request 503', async () => {
  backend.forcedResult = { type: 'not-run', why: 'full' }
  const full = await fetch(new URL('/v1/kv/a', server.url), {
    method: 'PUT',
    headers: { 'idempotency-key': 'k' }
  })
  expect([full.status, full.headers.get('retry-after')]).toEqual([429, '10'])
  for (const why of ['late', 'early'] as const) {
    backend.forcedResult = { type: 'not-run', why }
    expect(await send('DELETE', '/v1/kv/a', 'k')).toMatchObject({
      status: 503,
      body: { error: { code: 'unavailable', outcome: 'not_applied', retryable: true } }
    })
  }
})

test('an unknown outcome is retryable only with an Idempotency-Key', async () => {
  backend.isPaused = true
  const requests = send('DELETE', '/v1/kv/a', 'k')
  await poll(() => backend.pending.length).toBe(1)
  backend.forcedFailure = failure('unknown_outcome', 'no answer', 'unknown')
  backend.complete(0)
  const error = { code: 'unknown_outcome', outcome: 'unknown', retryable: true }
  expect(await requests).toMatchObject({ status: 504, body: { error } })
  const without = await fetch(new URL('/v1/kv/a', server.url), { method: 'DELETE' })
  expect(await without.json()).toMatchObject({ error: { ...error, retryable: false } })
})

test('a read ignores the Idempotency-Key', async () => {
  await send('PUT', '/v1/kv/a', 'k', { body: '1' })
  expect(await send('GET', '/v1/kv/a', 'k')).toMatchObject({ status: 200, body: 1 })
})

test('a repeated Idempotency-Key header is rejected', async () => {
  const { port } = server.url
  const headers = ['Host', `127.0.0.1:${port}`, 'Idempotency-Key', 'a', 'Idempotency-Key', 'b']
  const request = httpRequest({ port, method: 'DELETE', path: '/v1/kv/a', headers })
  request.end()
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  response.resume()
  expect(response.statusCode).toBe(400)
  expect(backend.timeouts).toEqual([])
})

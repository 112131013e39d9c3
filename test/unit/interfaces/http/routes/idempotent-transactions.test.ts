import { Buffer } from 'node:buffer'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import type { IdempotentRequest } from '../../../../../src/base/protocol/commands/idempotency.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import type { HttpServer } from '../../../../../src/interfaces/http/server.ts'
import {
  codeOf,
  type HttpResponse,
  messageOf,
  sendRequest
} from '../../../../support/http/http-client.ts'
import { FakeBackend, startTestServer, TRANSACTION } from '../fake-backend.ts'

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

const KEY = { 'idempotency-key': 'order 7' }
const send = (
  body: string,
  query = '',
  headers: Record<string, string> = KEY
): Promise<HttpResponse> => sendRequest(server.url, `POST /v1/txn${query}`, { body, headers })

async function idempotencyOf(body: string, query = ''): Promise<IdempotentRequest | undefined> {
  expect((await send(body, query)).status).toBe(200)
  return backend.transactions.at(-1)?.idempotency
}
const digestOf = async (body: string, query = ''): Promise<string> =>
  Buffer.from((await idempotencyOf(body, query))?.digest ?? []).toString('hex')

test('the header gives the transaction its key and a one-minute deadline', async () => {
  backend.now = 5_000
  const idempotency = await idempotencyOf('{"ops":[{"put":"a","value":"1"}]}')
  expect([Buffer.from(idempotency?.key ?? []).toString(), idempotency?.notAfter]).toEqual([
    'order 7',
    65_000
  ])
  await send('{"ops":[{"get":"a"}]}', '', {})
  expect(backend.transactions.at(-1)?.idempotency).toBeUndefined()
})

test('the digest does not depend on the JSON formatting', async () => {
  const plain = await digestOf('{"if":[{"key":"a","revision":0}],"ops":[{"put":"a","value":"1"}]}')
  for (const same of [
    '{ "ops": [{ "value": "1", "put": "a" }], "if": [{ "revision": 0, "key": "a" }] }',
    '{"if":[{"key":{"base64":"YQ=="},"revision":0}],"ops":[{"put":"a","value":{"base64":"MQ=="}}]}',
    '{"if":[{"key":"a","revision":0}],"ops":[{"put":"a","value":"1"}],"else":[]}'
  ]) {
    expect(await digestOf(same)).toBe(plain)
  }
  const encoded = '{"if":[{"key":"YQ","revision":0}],"ops":[{"put":"YQ","value":"1"}]}'
  expect(await digestOf(encoded, '?encoding=base64url')).toBe(plain)
})

test('the digest depends on all conditions and operations, in order', async () => {
  const bodies = [
    '{"ops":[{"put":"a","value":"1"}]}',
    '{"ops":[{"put":"a","value":"2"}]}',
    '{"ops":[{"put":"a","value":"1","ttl":5}]}',
    '{"ops":[{"put":"a","value":"1"},{"get":"b"}]}',
    '{"ops":[{"get":"b"},{"put":"a","value":"1"}]}',
    '{"ops":[{"put":"a","value":"1"}],"else":[{"get":"b"}]}',
    '{"if":[{"key":"a","exists":true}],"ops":[{"put":"a","value":"1"}]}',
    '{"if":[{"key":"a","exists":false}],"ops":[{"put":"a","value":"1"}]}',
    '{"if":[{"key":"a","value":"1"}],"ops":[{"put":"a","value":"1"}]}',
    '{"if":[{"key":"a","revision":1}],"ops":[{"put":"a","value":"1"}]}',
    '{"ops":[{"increment":"a"}]}',
    '{"ops":[{"delete":"a"}]}',
    '{"ops":[{"get":"a"}]}'
  ]
  const digests = new Set<string>()
  for (const body of bodies) {
    backend.table.clear()
    digests.add(await digestOf(body))
  }
  expect(digests.size).toBe(bodies.length)
})

test('the timeout is capped at the lifetime of an idempotent request', async () => {
  await send('{"ops":[{"get":"a"}]}', '?timeout=600000')
  expect(backend.timeouts.at(-1)).toBe(60_000)
})

test('an unknown outcome is retryable and the message says how', async () => {
  const failed = failure('unknown_outcome', 'injected failure', 'unknown')
  backend.forcedTransactionOutcome = { ok: false, failure: failed, id: TRANSACTION }
  const response = await send('{"ops":[{"get":"a"}]}')
  expect([response.status, codeOf(response)]).toEqual([504, 'unknown_outcome'])
  expect(messageOf(response)).toBe(
    'the write may have been applied; retry with the same Idempotency-Key to find out'
  )
  expect(response.text).toContain('"retryable":true')
})

test('a reused key is 422', async () => {
  backend.forcedTransactionOutcome = {
    ok: false,
    failure: failure('idempotency_reused', 'no'),
    id: undefined
  }
  expect((await send('{"ops":[{"get":"a"}]}')).status).toBe(422)
})

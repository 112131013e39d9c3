import { Buffer } from 'node:buffer'
import { connect } from 'node:net'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import type { Result } from '../../../../../src/base/protocol/commands/result.ts'
import { formatTransactionId } from '../../../../../src/base/protocol/commit/transaction.ts'
import { type Code, failure } from '../../../../../src/base/protocol/errors.ts'
import { STARTING_BACKEND } from '../../../../../src/interfaces/backend/backend.ts'
import type { HttpServer } from '../../../../../src/interfaces/http/server.ts'
import {
  codeOf,
  type HttpResponse,
  type RequestParts,
  sendRequest
} from '../../../../support/http/http-client.ts'
import { poll } from '../../../../support/http/raw-http.ts'
import { FakeBackend, startTestServer, TRANSACTION } from '../fake-backend.ts'

const ID = formatTransactionId(TRANSACTION)
const CLUSTER = '0123456789abcdef'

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

const send = (line: string, parts?: RequestParts): Promise<HttpResponse> =>
  sendRequest(server.url, line, parts)
const run = (json: unknown, query = '', headers = {}): Promise<HttpResponse> =>
  send(`POST /v1/txn${query}`, { body: JSON.stringify(json), headers })
const jsonOf = ({ text }: HttpResponse): unknown => JSON.parse(text)

describe('transaction results', () => {
  test('a commit returns the results of ops in order', async () => {
    await send('PUT /v1/kv/old', { body: 'x' })
    await send('PUT /v1/kv/n?ttl=900', { body: '4' })
    const response = await run({
      ops: [
        { put: 'a', value: 'grün' },
        { get: 'a' },
        { put: 'b', value: { base64: '/w==' }, ttl: 700 },
        { get: 'b' },
        { delete: 'old' },
        { delete: 'old' },
        { get: 'old' },
        { increment: 'n', by: 3 },
        { increment: 'fresh' }
      ]
    })
    expect([response.status, jsonOf(response)]).toEqual([
      200,
      {
        id: ID,
        committed: true,
        results: [
          { revision: 3 },
          { value: 'grün', revision: 3 },
          { revision: 4 },
          { value: { base64: '/w==' }, revision: 4, expiresIn: 700 },
          { existed: true, revision: 5 },
          { existed: false },
          null,
          { value: 7, revision: 6, expiresIn: 900 },
          { value: 1, revision: 7 }
        ]
      }
    ])
  })

  test('failed conditions are listed with the results of else', async () => {
    await send('PUT /v1/kv/a', { body: 'x' })
    const json = {
      if: [
        { key: 'a', revision: 9 },
        { key: 'a', exists: true },
        { key: 'a', value: 'y' }
      ],
      ops: [{ put: 'a', value: 'z' }],
      else: [{ get: 'a' }, { get: 'b' }]
    }
    const results = [{ value: 'x', revision: 1 }, null]
    expect(jsonOf(await run(json))).toEqual({ id: null, committed: false, failed: [0, 2], results })
    const { else: _, ...without } = json
    expect(jsonOf(await run(without))).toEqual({
      id: null,
      committed: false,
      failed: [0, 2],
      results: []
    })
    expect((await send('GET /v1/kv/a')).text).toBe('x')
  })

  test('a transaction with only conditions commits without an id', async () => {
    expect(jsonOf(await run({ if: [{ key: 'a', revision: 0 }] }))).toEqual({
      id: null,
      committed: true,
      results: []
    })
  })

  test('base64url applies to keys but not to values', async () => {
    const ops = [{ put: '_w', value: '_w' }, { get: '_w' }]
    const response = await run({ ops }, '?encoding=base64url')
    expect(jsonOf(response)).toMatchObject({ results: [{}, { value: '_w' }] })
    expect([...backend.table.keys()]).toEqual(['\xff'])
  })
})

describe('invalid transactions do not run', () => {
  const cases: [json: unknown, query: string, headers: Record<string, string>, code: Code][] = [
    [{ ops: [{ get: 'a' }, { put: 'a' }] }, '', {}, 'invalid_argument'],
    [{}, '', {}, 'invalid_argument'],
    [{ if: [{ lock: 'l', token: 0 }] }, '', {}, 'invalid_argument'],
    [{ ops: [{ get: 'k'.repeat(4_097) }] }, '', {}, 'too_large'],
    [{ ops: Array.from({ length: 1_025 }, () => ({ get: 'a' })) }, '', {}, 'too_large'],
    [{ ops: [{ get: 'a' }] }, '?consistency=eventual', {}, 'invalid_argument'],
    [{ ops: [{ get: 'a' }] }, '?timeout=0', {}, 'invalid_argument'],
    [{ ops: [{ get: 'a' }] }, '', { 'if-match': '"1"' }, 'invalid_argument'],
    [{ ops: [{ get: 'a' }] }, '', { 'keymesh-fence-token': '1' }, 'invalid_argument'],
    [{ ops: [{ get: 'a' }] }, '', { 'keymesh-session': 'no' }, 'invalid_argument'],
    [{ ops: [{ get: 'a' }] }, '', { 'idempotency-key': '' }, 'invalid_argument'],
    [{ ops: [{ get: 'a' }] }, '', { 'idempotency-key': 'x'.repeat(129) }, 'invalid_argument']
  ]

  test.each(cases)('%j%s %j: %s', async (json, query, headers, code) => {
    const response = await run(json, query, headers)
    expect(codeOf(response)).toBe(code)
    expect(backend.transactions).toEqual([])
  })

  test('an invalid, empty or oversized body is rejected', async () => {
    expect(codeOf(await send('POST /v1/txn', { body: '{"ops"' }))).toBe('invalid_argument')
    expect(codeOf(await send('POST /v1/txn'))).toBe('invalid_argument')
    const body = Buffer.alloc(25 * 1024 * 1024 + 1, ' ')
    expect(codeOf(await send('POST /v1/txn', { body }))).toBe('too_large')
    expect(backend.transactions).toEqual([])
  })

  test('other methods return unknown_route', async () => {
    for (const line of ['GET /v1/txn', 'PUT /v1/txn', `DELETE /v1/txn/${ID}`, 'POST /v1/txn/x']) {
      expect(codeOf(await send(line))).toBe('unknown_route')
    }
  })
})

test('8 MiB of binary values fit in one body', async () => {
  const value = { base64: Buffer.alloc(1024 * 1024 - 1, 0xff).toString('base64') }
  const ops = Array.from({ length: 8 }, (_, i) => ({ put: String(i), value }))
  const response = await run({ ops })
  expect([response.status, backend.table.get('7')?.value.length]).toEqual([200, 1024 * 1024 - 1])
})

describe('transaction failures', () => {
  const ended = (code: Code, outcome: 'not_applied' | 'unknown' = 'not_applied') => {
    backend.forcedTransactionOutcome = {
      ok: false,
      failure: failure(code, 'injected failure', outcome),
      id: TRANSACTION
    }
  }
  const errorOf = (response: HttpResponse) => [
    response.status,
    (jsonOf(response) as { readonly error: Record<string, unknown> }).error
  ]

  test.each([
    ['contention', 409, true],
    ['not_a_number', 409, false],
    ['too_large', 413, false],
    ['unavailable', 503, true],
    ['timeout', 504, true]
  ] as const)('%s is %i', async (code, status, retryable) => {
    ended(code)
    const error = { code, message: 'injected failure', outcome: 'not_applied', retryable }
    expect(errorOf(await run({ ops: [{ get: 'a' }] }))).toEqual([status, error])
  })

  test('an unknown outcome includes the transaction id', async () => {
    ended('unknown_outcome', 'unknown')
    const response = await run({ ops: [{ delete: 'a' }] })
    expect(errorOf(response)).toEqual([
      504,
      {
        code: 'unknown_outcome',
        message: 'injected failure',
        outcome: 'unknown',
        retryable: false,
        id: ID
      }
    ])
  })

  test('an unexpected result returns 500 and does not crash the process', async () => {
    backend.forcedTransactionOutcome = {
      ok: true,
      id: TRANSACTION,
      committed: true,
      failed: [],
      results: [{ type: 'done' }],
      groups: []
    }
    expect(errorOf(await run({ ops: [{ get: 'a' }] }))).toMatchObject([
      500,
      { code: 'internal', outcome: 'unknown', id: ID }
    ])
  })

  test('a starting node is unavailable', async () => {
    server.serve(STARTING_BACKEND)
    expect(codeOf(await run({ ops: [{ get: 'a' }] }))).toBe('unavailable')
    expect(codeOf(await send(`GET /v1/txn/${ID}`))).toBe('unavailable')
  })
})

test('a disconnect cancels the transaction', async () => {
  backend.isPaused = true
  const { hostname, port } = server.url
  const socket = connect(Number(port), hostname)
  const body = JSON.stringify({ ops: [{ get: 'a' }] })
  const head = `POST /v1/txn HTTP/1.1\r\nhost: localhost\r\ncontent-length: ${body.length}`
  socket.write(`${head}\r\n\r\n${body}`)
  await poll(() => backend.pending.length).toBe(1)
  socket.resetAndDestroy()
  await poll(() => backend.cancelCount).toBe(1)
})

test('the trace id and the timeout (default 5 s) reach the backend', async () => {
  const ops = [{ get: 'a' }]
  await run({ ops })
  await run({ ops }, '?timeout=60', { 'x-request-id': 'mine' })
  expect(backend.timeouts[0]).toBeGreaterThan(4_000)
  expect(backend.timeouts[1]).toBeLessThanOrEqual(60)
  expect(backend.traces).toEqual(['', 'mine'])
})

test('transactions are counted in the request metrics', async () => {
  await server.stop(0)
  ;({ server, backend } = await startTestServer())
  await run({ ops: [{ get: 'a' }] })
  await run({})
  await send(`GET /v1/txn/${ID}`)
  const { text } = await send('GET /metrics')
  for (const line of [
    'keymesh_http_requests_total{call="txn",status="200",code=""} 1',
    'keymesh_http_requests_total{call="txn",status="400",code="invalid_argument"} 1',
    'keymesh_http_requests_total{call="txnState",status="200",code=""} 1'
  ]) {
    expect(text).toContain(line)
  }
})

describe('session tokens of transactions', () => {
  const ops = [{ get: 'a' }]
  const token = (parts: string): string => `1.${CLUSTER}.${parts}`

  test('the token keeps the highest index of each group', async () => {
    backend.groups = [
      { group: 5, applied: 20 },
      { group: 2, applied: 36 }
    ]
    const first = await run({ ops })
    expect(first.headers['keymesh-session']).toBe(token('2-10_5-k'))
    const session = { 'keymesh-session': token('2-z_3-1-2-3_5-l') }
    const second = await run({ ops }, '', session)
    expect(second.headers['keymesh-session']).toBe(token('2-10_3-1-2-3_5-l'))
  })

  test('a failure echoes the token', async () => {
    const session = { 'keymesh-session': token('2-z') }
    backend.forcedTransactionOutcome = {
      ok: false,
      failure: failure('contention', ''),
      id: undefined
    }
    expect((await run({ ops }, '', session)).headers['keymesh-session']).toBe(token('2-z'))
    expect((await run({ ops })).headers['keymesh-session']).toBeUndefined()
    expect((await run({}, '', session)).headers['keymesh-session']).toBe(token('2-z'))
  })
})

describe('GET /v1/txn/{id}', () => {
  test.each([
    [{ type: 'pending' }, 'pending'],
    [{ type: 'ended', committed: true }, 'committed'],
    [{ type: 'ended', committed: false }, 'aborted'],
    [{ type: 'gone' }, 'unknown']
  ] as [Result, string][])('%j: %s', async (result, state) => {
    backend.outcome = result
    const response = await send(`GET /v1/txn/${ID}`)
    expect([response.status, jsonOf(response)]).toEqual([200, { id: ID, state }])
    expect(response.headers['keymesh-session']).toBe(`1.${CLUSTER}.1-1`)
    expect(backend.operations).toEqual([{ kind: 'outcome', of: TRANSACTION }])
    expect((await send(`HEAD /v1/txn/${ID}`)).status).toBe(200)
  })

  test('an invalid id is rejected', async () => {
    for (const id of ['x', '', `${ID}/`, `${ID}0000000000`, ID.toUpperCase(), `${ID}%20`]) {
      expect(codeOf(await send(`GET /v1/txn/${id}`))).toBe('invalid_argument')
    }
    expect(codeOf(await send(`GET /v1/txn/${ID}?consistency=strong`))).toBe('invalid_argument')
    expect(backend.operations).toEqual([])
  })

  test('an unexpected result and a backend failure are reported', async () => {
    backend.outcome = { type: 'done' }
    expect(codeOf(await send(`GET /v1/txn/${ID}`))).toBe('internal')
    backend.forcedFailure = failure('timeout', 'no answer came')
    expect(codeOf(await send(`GET /v1/txn/${ID}`))).toBe('timeout')
  })
})

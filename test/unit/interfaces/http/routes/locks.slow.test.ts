import { once } from 'node:events'
import { connect } from 'node:net'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import type { HttpServer } from '../../../../../src/interfaces/http/server.ts'
import {
  codeOf,
  type HttpResponse,
  messageOf,
  sendRequest
} from '../../../../support/http/http-client.ts'
import { FakeBackend, startTestServer } from '../fake-backend.ts'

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

function send(
  line: string,
  json?: unknown,
  headers: Record<string, string> = {}
): Promise<HttpResponse> {
  const body = json === undefined ? {} : { body: JSON.stringify(json) }
  return sendRequest(server.url, line, { headers, ...body })
}

function jsonOf({ text }: HttpResponse): unknown {
  return JSON.parse(text)
}

async function acquire(key: string, json?: unknown): Promise<number> {
  const response = await send(`POST /v1/locks/${key}`, json)
  expect(response.status).toBe(200)
  return (jsonOf(response) as { token: number }).token
}

test('a lock is acquired, inspected, renewed and released', async () => {
  const free = await send('GET /v1/locks/job')
  expect([free.status, jsonOf(free)]).toEqual([200, { held: false, token: 0 }])
  const response = await send('POST /v1/locks/job', { ttl: 20_000, wait: 0, owner: 'Ada' })
  const { token } = jsonOf(response) as { token: number }
  expect(jsonOf(response)).toEqual({ token, ttl: 20_000 })
  expect(jsonOf(await send('GET /v1/locks/job'))).toEqual({
    held: true,
    token,
    owner: 'Ada',
    expiresIn: 20_000,
    waiters: 0,
    shared: false,
    holders: 1
  })
  const renewed = await send('PUT /v1/locks/job', { token, ttl: 30_000 })
  expect([renewed.status, jsonOf(renewed)]).toEqual([200, { token, ttl: 30_000 }])
  expect(jsonOf(await send('GET /v1/locks/job'))).toMatchObject({ expiresIn: 30_000 })
  expect(jsonOf(await send('PUT /v1/locks/job', { token }))).toEqual({ token })
  const released = await send(`DELETE /v1/locks/job?token=${token}`)
  expect([released.status, jsonOf(released)]).toEqual([200, { released: true }])
  expect(jsonOf(await send('GET /v1/locks/job'))).toEqual({ held: false, token })
  expect((await send('HEAD /v1/locks/job')).status).toBe(200)
})

test('by default a lock is exclusive, with a 10 s TTL and a 5 s wait', async () => {
  const response = await send('POST /v1/locks/job?timeout=700')
  expect(jsonOf(response)).toMatchObject({ ttl: 10_000 })
  expect([backend.waits.at(-1), backend.timeouts.at(-1)]).toEqual([5_000, 700])
  expect(codeOf(await send('POST /v1/locks/job', { shared: true }))).toBe('locked')
})

test('the locked error names the holder and the time of the grant', async () => {
  await acquire('job', { owner: 'Ada' })
  backend.now += 3_000
  const response = await send('POST /v1/locks/job', { wait: 0 })
  expect(response.status).toBe(409)
  expect(jsonOf(response)).toMatchObject({
    error: {
      code: 'locked',
      outcome: 'not_applied',
      retryable: true,
      owner: 'Ada',
      since: backend.now - 3_000
    }
  })
})

test('a stale token can neither renew nor release a lock', async () => {
  const token = await acquire('job')
  await send(`DELETE /v1/locks/job?token=${token}`)
  for (const response of [
    await send('PUT /v1/locks/job', { token }),
    await send(`DELETE /v1/locks/job?token=${token}`),
    await send('PUT /v1/locks/other', { token: 1 })
  ]) {
    expect([response.status, codeOf(response)]).toEqual([409, 'lock_lost'])
  }
})

test('a disconnect cancels the wait for a lock', async () => {
  backend.isPaused = true
  const socket = connect({ port: Number(server.url.port), host: server.url.hostname })
  socket.write(`POST /v1/locks/job HTTP/1.1\r\nhost: ${server.url.host}\r\n\r\n`)
  while (backend.pending.length === 0) await new Promise((resolve) => setImmediate(resolve))
  socket.destroy()
  await once(socket, 'close')
  while (backend.cancelCount === 0) await new Promise((resolve) => setImmediate(resolve))
  expect(backend.cancelCount).toBe(1)
})

test('a lock granted just after a disconnect is released', async () => {
  backend.isPaused = true
  const socket = connect({ port: Number(server.url.port), host: server.url.hostname })
  socket.write(`POST /v1/locks/job HTTP/1.1\r\nhost: ${server.url.host}\r\n\r\n`)
  while (backend.pending.length === 0) await new Promise((resolve) => setImmediate(resolve))
  const lock = { key: Buffer.from('job'), isInternal: false }
  // Grant the lock after the socket has closed, but before the server notices.
  const closed = new Promise<void>((resolve) => {
    socket.on('close', () => {
      backend.isPaused = false
      backend.complete(0)
      expect([backend.locks.view(lock).holders, backend.cancelCount]).toEqual([1, 0])
      resolve()
    })
  })
  socket.destroy()
  await closed
  while (backend.locks.view(lock).holders > 0) {
    await new Promise((resolve) => setImmediate(resolve))
  }
})

test('every fenced write is rejected after its lock is released', async () => {
  const token = await acquire('lock%20%2F1')
  const headers = { 'keymesh-fence-key': 'lock%20%2f1', 'keymesh-fence-token': String(token) }
  const changes: [line: string, body?: unknown][] = [
    ['PUT /v1/kv/a', 1],
    ['POST /v1/kv/a/increment', { by: 2 }],
    ['POST /v1/kv/a/touch', { ttl: 500 }],
    ['DELETE /v1/kv/a']
  ]
  for (const [line, body] of changes) {
    const response = await send(line, body, headers)
    expect([line, response.status]).toEqual([line, 200])
    expect(response.headers['keymesh-session']).toBeDefined()
    expect(response.headers.etag).toBe(`"${(jsonOf(response) as { revision: number }).revision}"`)
  }
  await send(`DELETE /v1/locks/lock%20%2F1?token=${token}`)
  for (const [line, body] of changes) {
    const response = await send(line, body, headers)
    expect([line, response.status, codeOf(response)]).toEqual([line, 412, 'fenced'])
  }
  expect(backend.table.size).toBe(0)
})

test('a fenced write with an Idempotency-Key runs as a transaction', async () => {
  const token = String(await acquire('job'))
  const headers = { 'keymesh-fence-key': 'job', 'idempotency-key': 'x' }
  const held = { ...headers, 'keymesh-fence-token': token }
  const stale = { ...headers, 'keymesh-fence-token': '99' }
  const put = await send('PUT /v1/kv/a?ttl=9000', 1, held)
  const { etag = '' } = put.headers
  expect([put.status, put.headers['keymesh-expires-in']]).toEqual([200, '9000'])
  expect(Buffer.from(backend.transactions.at(-1)?.idempotency?.key ?? []).toString()).toBe('x')
  const counted = await send('POST /v1/kv/n/increment', { by: 2 }, held)
  expect(jsonOf(counted)).toMatchObject({ value: 2 })
  for (const [more, code] of [
    [{ ...held, 'if-match': '"77"' }, 'conflict'],
    [{ ...stale, 'if-match': '"77"' }, 'fenced'],
    [{ ...stale, 'if-match': etag }, 'fenced']
  ] as const) {
    const response = await send('DELETE /v1/kv/a', undefined, more)
    expect([response.status, codeOf(response), response.headers.etag]).toEqual([412, code, etag])
  }
  expect(jsonOf(await send('DELETE /v1/kv/a', undefined, held))).toMatchObject({ existed: true })
  expect(jsonOf(await send('DELETE /v1/kv/a', undefined, held))).toEqual({ existed: false })
})

test('the fenced error includes the current revision and a session token', async () => {
  const put = await send('PUT /v1/kv/a', 1)
  await acquire('job')
  const stale = { 'keymesh-fence-key': 'job', 'keymesh-fence-token': '99' }
  const fenced = await send('PUT /v1/kv/a', 2, { ...stale, 'if-match': '"7"' })
  expect([fenced.status, codeOf(fenced)]).toEqual([412, 'fenced'])
  expect(fenced.headers.etag).toBe(put.headers.etag)
  expect(fenced.headers['keymesh-session']).toBe(put.headers['keymesh-session'])
  const absent = await send('PUT /v1/kv/b', 2, stale)
  expect([codeOf(absent), absent.headers.etag]).toEqual(['fenced', undefined])
})

test('lock responses advance the session token', async () => {
  backend.groups = [{ group: 2, applied: 9 }]
  const first = (await send('PUT /v1/kv/a', 1)).headers['keymesh-session']?.toString() ?? ''
  const granted = await send('POST /v1/locks/job', {}, { 'keymesh-session': first })
  const refused = await send('POST /v1/locks/job', {}, { 'keymesh-session': first })
  expect([granted.status, refused.status]).toEqual([200, 409])
  for (const { headers } of [granted, refused]) {
    expect(headers['keymesh-session']).toBe(`${first}_2-9`)
  }
})

test('a transaction accepts lock conditions', async () => {
  const token = await acquire('job')
  const ops = [{ put: 'a', value: '1' }]
  const done = await send('POST /v1/txn', { if: [{ lock: 'job', token }], ops })
  expect(jsonOf(done)).toMatchObject({ committed: true })
  const aborted = await send('POST /v1/txn', { if: [{ lock: 'job', token: token + 1 }], ops })
  expect(jsonOf(aborted)).toMatchObject({ committed: false, failed: [0] })
})

test('lock keys may be in base64url', async () => {
  await acquire('_w?encoding=base64url')
  expect(backend.locks.view({ key: Uint8Array.of(0xff), isInternal: false }).holders).toBe(1)
})

test('backend failures are returned unchanged', async () => {
  backend.forcedFailure = failure('unavailable', 'no leader')
  for (const [line, body] of [
    ['POST /v1/locks/a', {}],
    ['PUT /v1/locks/a', { token: 1 }],
    ['DELETE /v1/locks/a?token=1', undefined],
    ['GET /v1/locks/a', undefined]
  ] as const) {
    expect(codeOf(await send(line, body))).toBe('unavailable')
  }
})

test.each([
  ['POST /v1/locks/a', { ttl: 99 }, {}, /ttl must be a number of milliseconds from 100/],
  ['POST /v1/locks/a', { wait: -1 }, {}, /wait must be a whole number of milliseconds from 0/],
  [
    'POST /v1/locks/a',
    { owner: 'ä'.repeat(65) },
    {},
    /owner must be valid Unicode text of at most 128 bytes/
  ],
  ['POST /v1/locks/a', { shared: 1 }, {}, /shared must be true or false/],
  ['POST /v1/locks/a', { tll: 1 }, {}, /unknown field "tll"/],
  ['POST /v1/locks/a?token=1', {}, {}, /unknown query parameter "token"/],
  ['PUT /v1/locks/a', {}, {}, /lacks the field "token"/],
  ['PUT /v1/locks/a', { token: 0 }, {}, /token must be a lock token/],
  ['DELETE /v1/locks/a', undefined, {}, /token is missing/],
  ['DELETE /v1/locks/a?token=0', undefined, {}, /token must be a lock token/],
  ['PUT /v1/kv/a', 1, { 'keymesh-fence-key': 'a' }, /send both/],
  ['PUT /v1/kv/a', 1, { 'keymesh-fence-token': '1' }, /send both/],
  ['PUT /v1/kv/a', 1, { 'keymesh-fence-key': 'a%2', 'keymesh-fence-token': '1' }, /hex digits/],
  ['GET /v1/kv/a', undefined, { 'keymesh-fence-key': 'a' }, /does not support the header/]
] as const)('an invalid request is rejected: %s %j %j', async (line, json, headers, message) => {
  const response = await send(line, json, headers)
  expect([response.status, codeOf(response)]).toEqual([400, 'invalid_argument'])
  expect(messageOf(response)).toMatch(message)
  expect(backend.operations).toEqual([])
})

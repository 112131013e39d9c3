import { once } from 'node:events'
import { request as httpRequest } from 'node:http'
import { connect } from 'node:net'
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/platform/logger.ts'
import { CODES, failure } from '../../../../src/base/protocol/errors.ts'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { poll } from '../../../support/http/raw-http.ts'
import { FakeBackend, startTestServer } from './fake-backend.ts'

const ADDRESS = { host: '127.0.0.1', port: 0 }
const MIB = 1024 * 1024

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

interface TextResponse {
  readonly status: number
  readonly text: string
  readonly headers: Headers
}

async function send(path: string, init: RequestInit = {}): Promise<TextResponse> {
  const response = await fetch(new URL(path, server.url), init)
  return { status: response.status, text: await response.text(), headers: response.headers }
}

const put = (path: string, body: string | Uint8Array, headers = {}): Promise<TextResponse> =>
  send(path, { method: 'PUT', body, headers })

function code({ text }: TextResponse): string {
  return (JSON.parse(text) as { readonly error: { readonly code: string } }).error.code
}

test('a value is returned byte for byte with its revision', async () => {
  const bytes = Uint8Array.from({ length: 256 }, (_, i) => i)
  const written = await put('/v1/kv/a/b%20c', bytes)
  expect(written).toMatchObject({ status: 200, text: '{"revision":1}' })
  expect(backend.table.get('a/b c')?.revision).toBe(1)
  const response = await fetch(new URL('/v1/kv/a%2Fb%20c', server.url))
  expect(new Uint8Array(await response.arrayBuffer())).toEqual(bytes)
  expect(Object.fromEntries(response.headers)).toMatchObject({
    etag: '"1"',
    'keymesh-revision': '1',
    'content-type': 'application/octet-stream',
    'content-length': '256'
  })
})

test('an absent key is a 404 that carries no revision', async () => {
  const response = await send('/v1/kv/a')
  expect(response.status).toBe(404)
  expect(JSON.parse(response.text)).toEqual({
    error: {
      code: 'not_found',
      message: 'the key does not exist',
      outcome: 'not_applied',
      retryable: false
    }
  })
  expect(response.headers.has('etag')).toBe(false)
  expect(response.headers.has('keymesh-revision')).toBe(false)
})

test('a failed condition returns 412 with the current revision', async () => {
  expect((await put('/v1/kv/a', '1', { 'if-none-match': '*' })).status).toBe(200)
  const again = await put('/v1/kv/a', '2', { 'if-none-match': '*' })
  expect([again.status, code(again), again.headers.get('etag')]).toEqual([412, 'conflict', '"1"'])
  expect((await put('/v1/kv/a', '2', { 'if-match': '"1"' })).status).toBe(200)
  const gone = await send('/v1/kv/a', { method: 'DELETE', headers: { 'if-match': '"1"' } })
  expect(gone.status).toBe(412)
  const none = await put('/v1/kv/b', '1', { 'if-match': '"7"' })
  expect([none.status, none.headers.has('etag')]).toEqual([412, false])
  expect(await send('/v1/kv/a', { method: 'DELETE' })).toMatchObject({
    text: '{"existed":true,"revision":3}'
  })
  expect(await send('/v1/kv/a', { method: 'DELETE' })).toMatchObject({ text: '{"existed":false}' })
})

test('an increment adds to a number and rejects other values', async () => {
  const counted = await send('/v1/kv/n/increment', { method: 'POST', body: '{"by":41}' })
  expect(counted.text).toBe('{"value":41,"revision":1}')
  expect((await send('/v1/kv/n/increment', { method: 'POST' })).text).toContain('"value":42')
  await put('/v1/kv/t', 'text')
  const refused = await send('/v1/kv/t/increment', { method: 'POST' })
  expect([refused.status, code(refused)]).toEqual([409, 'not_a_number'])
})

test('every response is marked no-cache or no-store', async () => {
  const cached = async (path: string, init: RequestInit = {}): Promise<string | null> =>
    (await send(path, init)).headers.get('cache-control')
  const change = { method: 'PUT', body: '1' }
  expect(await cached('/v1/kv/a', change)).toBe('no-cache')
  expect(await cached('/v1/kv/a')).toBe('no-cache')
  expect(await cached('/v1/kv/a', { headers: { 'if-none-match': '"1"' } })).toBe('no-cache')
  const paths = ['/v1/kv/b', '/v1/kv', '/v1/cluster', '/v1/locks/a', '/livez', '/readyz']
  for (const path of [...paths, '/metrics', '/openapi.json', '/nowhere', '/v1/kv/a?x=1']) {
    expect([path, await cached(path)]).toEqual([path, 'no-store'])
  }
})

test('the timeout parameter reaches the backend', async () => {
  await send('/v1/kv/a?timeout=77')
  await send('/v1/kv/a')
  expect(backend.timeouts).toEqual([77, 5_000])
})

test.each([
  ['GET', '/v1/kv/a?timeout=0', {}],
  ['GET', '/v1/kv/a?unknown=1', {}],
  ['GET', '/v1/kv/%FF', {}],
  ['GET', '/v1/kv/', {}],
  ['GET', '/v1/kv/a', { 'if-match': '"1"' }],
  ['PUT', '/v1/kv/a', { 'if-match': '*' }],
  ['PUT', '/v1/kv/a', { 'if-match': '"1"', 'if-none-match': '*' }],
  ['PUT', '/v1/kv/a', { 'if-none-match': '"1"' }],
  ['PUT', '/v1/kv/a', { 'idempotency-key': '' }],
  ['PUT', '/v1/kv/a', { 'idempotency-key': 'x'.repeat(129) }],
  ['DELETE', '/v1/kv/a', { 'keymesh-fence-key': 'lock' }],
  ['DELETE', '/v1/kv/a', { 'if-none-match': '*' }],
  ['PUT', '/v1/kv/a?ttl=-1', {}],
  ['PUT', '/v1/kv/a', { 'content-range': 'bytes 5-8/9' }],
  ['POST', '/v1/kv/a/increment', { 'content-range': 'bytes 0-7/9' }],
  ['POST', '/v1/txn', { 'content-range': 'bytes 0-7/9' }],
  ['PUT', '/v1/locks/a', { 'content-range': 'bytes 0-7/9' }],
  ['PATCH', '/v1/cluster', { 'content-range': 'bytes 0-7/9' }],
  ['PUT', '/v1/kv/a', { 'if-unmodified-since': 'Thu, 01 Jan 2026 00:00:00 GMT' }],
  ['DELETE', '/v1/kv/a', { 'if-unmodified-since': 'Thu, 01 Jan 2026 00:00:00 GMT' }]
])('%s %s with %o is rejected before the backend', async (method, path, headers) => {
  const response = await send(path, { method, headers })
  expect([response.status, code(response)]).toEqual([400, 'invalid_argument'])
  expect(backend.timeouts).toEqual([])
})

test.each([
  ['GET', '/'],
  ['GET', '/v1'],
  ['PATCH', '/v1/kv/a'],
  ['POST', '/v1/kv/a'],
  ['PUT', '/v1/kv'],
  ['DELETE', '/v1/cluster'],
  ['GET', '/%FF%00/..'],
  ['GET', '/value']
])('%s %s returns unknown_route', async (method, path) => {
  const response = await send(path, { method })
  expect([response.status, code(response)]).toEqual([404, 'unknown_route'])
})

test('a body is raw bytes whatever its Content-Type, and may be empty', async () => {
  for (const type of ['nonsense', 'application/json', 'multipart/form-data']) {
    expect((await put('/v1/kv/a', '{', { 'content-type': type })).status).toBe(200)
  }
  expect((await put('/v1/kv/a', '')).status).toBe(200)
  expect(backend.table.get('a')?.value).toHaveLength(0)
})

test('a value is limited to 1 MiB, with or without Content-Length', async () => {
  expect((await put('/v1/kv/a', new Uint8Array(MIB))).status).toBe(200)
  const over = await put('/v1/kv/b', new Uint8Array(MIB + 1))
  expect([over.status, code(over)]).toEqual([413, 'too_large'])
  const chunk = new Uint8Array(MIB)
  const body = ReadableStream.from([chunk, chunk, chunk])
  const init = { method: 'PUT', body, duplex: 'half' } as RequestInit
  const chunked = await send('/v1/kv/c', init)
  expect([chunked.status, code(chunked)]).toEqual([413, 'too_large'])
  expect([...backend.table.keys()]).toEqual(['a'])
})

test.each(Object.keys(CODES) as (keyof typeof CODES)[])('%s has its status', async (name) => {
  backend.forcedFailure = failure(
    name,
    'because',
    name === 'unknown_outcome' ? 'unknown' : 'not_applied'
  )
  const response = await send('/v1/kv/a')
  expect([response.status, code(response)]).toEqual([CODES[name].status, name])
  expect(response.headers.get('retry-after')).toBe(name === 'overloaded' ? '1' : null)
})

test('a disconnect cancels the request', async () => {
  backend.isPaused = true
  const request = httpRequest(new URL('/v1/kv/a', server.url)).on('error', () => {})
  request.end()
  await poll(() => backend.timeouts).toHaveLength(1)
  request.socket?.resetAndDestroy()
  await poll(() => backend.cancelCount).toBe(1)
})

test('a stop waits for requests in progress until the grace period ends', async () => {
  onTestFinished(async () => {
    ;({ server } = await startTestServer())
  })
  backend.isPaused = true
  const response = send('/v1/kv/a')
  await poll(() => backend.timeouts).toHaveLength(1)
  const startedAt = performance.now()
  await Promise.all([server.stop(200), expect(response).rejects.toThrow()])
  expect(performance.now() - startedAt).toBeGreaterThan(150)
  await poll(() => backend.cancelCount).toBe(1)
})

test('/readyz reports why a node is not ready', async () => {
  expect((await send('/readyz')).status).toBe(200)
  backend.reasons = ['no cluster yet']
  expect(await send('/readyz')).toMatchObject({
    status: 503,
    text: '{"ready":false,"reasons":["no cluster yet"]}'
  })
  expect((await send('/livez')).status).toBe(200)
  expect((await send('/healthz')).status).toBe(200)
})

test('a configured token is required everywhere except on probes', async () => {
  const secured = await startHttpServer({ address: ADDRESS, token: 'secret', logger: silentLogger })
  secured.serve(backend)
  const status = async (path: string, authorization?: string): Promise<number> => {
    const headers = authorization === undefined ? {} : { authorization }
    return (await fetch(new URL(path, secured.url), { headers })).status
  }
  expect(await status('/v1/kv/a')).toBe(401)
  expect(await status('/v1/kv/a', 'Bearer wrong')).toBe(401)
  expect(await status('/v1/kv/a', 'Basic secret')).toBe(401)
  expect(await status('/v1/kv/a', 'Bearer secret')).toBe(404)
  expect(await status('/nothing', 'Bearer wrong')).toBe(401)
  expect(await status('/livez')).toBe(200)
  expect(await status('/readyz')).toBe(200)
  await secured.stop(0)
})

async function raw(text: string | Uint8Array): Promise<string> {
  const socket = connect(Number(server.url.port), '127.0.0.1')
  socket.on('error', () => {})
  socket.write(text)
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => chunks.push(chunk))
  await once(socket, 'close')
  return Buffer.concat(chunks).toString()
}

test.each([
  ['text that is not HTTP', 'GARBAGE\r\n\r\n', '400'],
  ['binary data', Uint8Array.from({ length: 100 }, (_, i) => 255 - i), '400'],
  ['an oversized header', `GET / HTTP/1.1\r\nhost: a\r\nx: ${'y'.repeat(60_000)}`, '413'],
  ['a bad length', 'PUT /v1/kv/a HTTP/1.1\r\nhost: a\r\ncontent-length: -5\r\n\r\n', '400'],
  [
    'conflicting framing',
    'PUT /v1/kv/a HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\ntransfer-encoding: chunked\r\n\r\n',
    '400'
  ],
  [
    'an invalid chunk',
    'PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\nzz\r\n',
    '400'
  ]
])('%s gets a JSON error and the server keeps serving', async (_name, text, status) => {
  const response = await raw(text)
  expect(response).toMatch(new RegExp(`^HTTP/1.1 ${status} `))
  expect(response).toContain('"outcome":"not_applied"')
  expect((await put('/v1/kv/b', 'fine')).status).toBe(200)
  expect([...backend.table.keys()]).toEqual(['b'])
})

test('the error for a non-ASCII path suggests percent-encoding', async () => {
  expect(await raw('GET /v1/kv/ключ HTTP/1.1\r\nhost: a\r\n\r\n')).toContain('percent-encode')
})

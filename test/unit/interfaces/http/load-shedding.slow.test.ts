import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/platform/logger.ts'
import { failure } from '../../../../src/base/protocol/errors.ts'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { parseMetrics, total } from '../../../support/http/metrics-parser.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { FakeBackend } from './fake-backend.ts'

let server: HttpServer
let backend: FakeBackend

async function open(token?: string): Promise<HttpServer> {
  const address = { host: '127.0.0.1', port: 0 }
  const opened = await startHttpServer({ address, token, logger: silentLogger })
  opened.serve(backend)
  return opened
}

beforeEach(async () => {
  backend = new FakeBackend()
  server = await open()
})
afterEach(() => server.stop(0))

async function send(path: string, init: RequestInit = {}) {
  const response = await fetch(new URL(path, server.url), init)
  const headers = Object.fromEntries(response.headers)
  return { status: response.status, text: await response.text(), headers }
}

function shed(): void {
  backend.shedding.add('get').add('mutate')
}

test.each([
  ['GET', '/v1/kv/a', null],
  ['PUT', '/v1/kv/a%20b?ttl=5&timeout=100', 'x'],
  ['DELETE', '/v1/kv/a', null],
  ['POST', '/v1/kv/a/increment', '{"by":2}'],
  ['POST', '/v1/kv/a/touch', '{"ttl":1}']
])('shedding %s %s looks like any other 429', async (method, path, body) => {
  const init = { method, body }
  backend.forcedFailure = failure('overloaded', 'elsewhere')
  const other = await send(path, init)
  backend.forcedFailure = undefined
  shed()
  const { length } = backend.timeouts
  const response = await send(path, init)
  expect(response.status).toBe(429)
  expect(JSON.parse(response.text)).toMatchObject({
    error: { code: 'overloaded', outcome: 'not_applied', retryable: true }
  })
  expect(Object.keys(response.headers).sort()).toEqual(Object.keys(other.headers).sort())
  expect(response.headers).toMatchObject({ 'retry-after': '1' })
  expect(backend.timeouts).toHaveLength(length)
  expect(backend.table.size).toBe(0)
})

test('only throttled requests are shed; the others are marked as admitted', async () => {
  backend.shedding.add('mutate')
  expect((await send('/v1/kv/a')).status).toBe(404)
  expect((await send('/v1/kv/free', { method: 'PUT', body: 'x' })).status).toBe(200)
  expect((await send('/v1/kv/a', { method: 'PUT', body: 'x' })).status).toBe(429)
  backend.shedding.clear()
  expect((await send('/v1/kv/a', { method: 'PUT', body: 'x' })).status).toBe(200)
  expect(backend.admitted).toEqual([true, true, false])
})

test('requests that may need a different response are not shed early', async () => {
  shed()
  const idempotent = { 'idempotency-key': 'one' }
  expect((await send('/v1/kv/a', { method: 'PUT', body: 'x', headers: idempotent })).status).toBe(
    200
  )
  expect((await send('/v1/kv/a?consistency=eventual')).status).toBe(200)
  expect((await send('/v1/kv/YQ?encoding=base64url')).status).toBe(200)
  const seen = { 'keymesh-session': '1.0123456789abcdef.1-1' }
  expect(await send('/v1/kv/a', { headers: seen })).toMatchObject({ status: 200 })
  expect((await send('/v1/kv/%FF')).status).toBe(400)
  expect((await send('/v1/nothing')).status).toBe(404)
  expect((await send('/livez')).status).toBe(200)
  expect(backend.admitted).not.toContain(true)
})

test('access checks take precedence over shedding', async () => {
  shed()
  const foreign = new RawHttp(server.url)
  foreign.write(`GET /v1/kv/a HTTP/1.1\r\nhost: evil.example\r\n${CLOSE}\r\n`)
  expect(await foreign.end()).toContain('"code":"forbidden"')
  await server.stop(0)
  server = await open('secret')
  expect((await send('/v1/kv/a')).status).toBe(401)
  const headers = { authorization: 'Bearer secret' }
  expect((await send('/v1/kv/a', { headers })).status).toBe(429)
})

test('the body of a shed request is discarded and the connection stays usable', async () => {
  shed()
  const connection = new RawHttp(server.url)
  connection.write(rawRequest('PUT /v1/kv/a', '', 'x'.repeat(16_000)))
  connection.write(rawRequest('HEAD /v1/kv/a'))
  connection.write(rawRequest('GET /livez', CLOSE))
  const text = await connection.end()
  expect(connection.statuses).toEqual([429, 429, 200])
  expect(text.match(/"code":"overloaded"/g)).toHaveLength(1)
})

test.each([20_000, 1_000_000])('a put of %i bytes is left to wait in the router', async (bytes) => {
  shed()
  backend.shedding.add('large')
  const connection = new RawHttp(server.url)
  connection.write(rawRequest('PUT /v1/kv/a', '', 'x'.repeat(bytes)))
  connection.write(rawRequest('GET /livez', CLOSE))
  await connection.end()
  expect([connection.statuses, backend.admitted]).toEqual([[200, 200], [false]])
})

test('shedding preserves the order of pipelined responses', async () => {
  backend.isPaused = true
  const connection = new RawHttp(server.url)
  connection.write(rawRequest('PUT /v1/kv/a', '', 'x'))
  await poll(() => backend.pending.length).toBe(1)
  shed()
  connection.write(rawRequest('GET /v1/kv/a'))
  connection.write(rawRequest('GET /livez', CLOSE))
  await send('/v1/kv/b')
  backend.complete(0)
  await connection.end()
  expect(connection.statuses).toEqual([200, 429, 200])
})

test('a shed request echoes its trace id and is counted once', async () => {
  shed()
  const headers = { 'x-request-id': 'mine' }
  expect((await send('/v1/kv/a', { headers })).headers).toMatchObject({ 'keymesh-trace': 'mine' })
  await send('/v1/kv/a', { method: 'PUT', body: 'x' })
  const seen = parseMetrics((await send('/metrics')).text)
  const refused = { status: '429', code: 'overloaded' }
  const requests = 'keymesh_http_requests_total'
  expect(total(seen, requests, { call: 'get', ...refused })).toBe(1)
  expect(total(seen, requests, { call: 'put', ...refused })).toBe(1)
  expect(total(seen, requests)).toBe(2)
  expect(total(seen, 'keymesh_http_requests_inside')).toBe(1)
})

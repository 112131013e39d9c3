import { afterEach, beforeEach, expect, test } from 'vitest'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { type FakeBackend, startTestServer } from './fake-backend.ts'

let server: HttpServer
let backend: FakeBackend

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
})
afterEach(() => server.stop(0))

test('later pipelined requests do not overtake a write', async () => {
  const connection = new RawHttp(server.url)
  connection.write(
    rawRequest('PUT /v1/kv/k', '', 'value') +
      rawRequest('GET /v1/kv/k') +
      rawRequest('DELETE /v1/kv/k') +
      rawRequest('GET /v1/kv/k') +
      rawRequest('POST /v1/kv/k/increment', '', '{"by":2}') +
      rawRequest('DELETE /v1/kv/k', CLOSE)
  )
  await connection.end()
  expect(connection.statuses).toEqual([200, 200, 200, 404, 200, 200])
  expect(backend.table.size).toBe(0)
})

test('a write waits for earlier requests, while reads run concurrently', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(rawRequest('GET /v1/kv/a').repeat(3) + rawRequest('DELETE /v1/kv/a', CLOSE))
  await poll(() => backend.pending).toHaveLength(3)
  backend.complete(2)
  backend.complete(1)
  expect(backend.pending).toHaveLength(1)
  expect(connection.statuses).toEqual([])
  backend.complete(0)
  await poll(() => backend.pending).toHaveLength(1)
  expect(connection.statuses).toEqual([404, 404, 404])
  backend.complete(0)
  expect(await connection.end()).toMatch(/\{"existed":false\}$/)
})

test('queued requests do not run after a disconnect', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(rawRequest('GET /v1/kv/a') + rawRequest('PUT /v1/kv/a', '', 'value'))
  await poll(() => backend.pending).toHaveLength(1)
  backend.isPaused = false
  connection.reset()
  await poll(() => backend.cancelCount).toBe(1)
  const other = new RawHttp(server.url)
  other.write(rawRequest('GET /v1/kv/a', CLOSE))
  await other.end()
  expect(other.statuses).toEqual([404])
  expect(backend.timeouts).toHaveLength(2)
})

test('a parser error is sent after the responses to earlier requests', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  const malformed = `${rawRequest('PUT /v1/kv/c', 'transfer-encoding: chunked\r\n')}zz\r\n`
  connection.write(rawRequest('DELETE /v1/kv/a') + rawRequest('DELETE /v1/kv/b') + malformed)
  await poll(() => backend.pending).toHaveLength(1)
  backend.isPaused = false
  const probe = new RawHttp(server.url)
  probe.write(rawRequest('GET /livez', CLOSE))
  await probe.end()
  expect(connection.statuses).toEqual([])
  backend.complete(0)
  await connection.end()
  expect(connection.statuses).toEqual([200, 200, 400])
  expect(backend.timeouts).toHaveLength(2)
})

test('requests after Connection: close do not run', async () => {
  const connection = new RawHttp(server.url)
  connection.write(rawRequest('DELETE /v1/kv/a', CLOSE) + rawRequest('PUT /v1/kv/a', '', 'value'))
  await connection.end()
  expect(connection.statuses).toEqual([200])
  expect(backend.table.size).toBe(0)
})

test('a long pipeline is read only as fast as it runs', async () => {
  const count = 1_500
  const request = rawRequest('DELETE /v1/kv/a', `padding: ${'x'.repeat(500)}\r\n`)
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(request.repeat(count) + rawRequest('DELETE /v1/kv/b', CLOSE))
  await poll(() => backend.pending).toHaveLength(1)
  // These round trips give the server time to read on.
  let received = 0
  for (let i = 0; i < 5; i++) {
    const metrics = await (await fetch(new URL('/metrics', server.url))).text()
    received = Number(/^keymesh_http_requests_inside (\d+)/m.exec(metrics)?.[1])
  }
  expect(received).toBeLessThan(count / 3)
  backend.isPaused = false
  backend.complete(0)
  await connection.end()
  expect(connection.statuses).toEqual(Array(count + 1).fill(200))
})

import { afterEach, beforeEach, expect, test } from 'vitest'
import type { HttpServer } from '../../../src/http/server.ts'
import { CLOSE, RawHttp, rawRequest } from './raw-http.ts'
import type { FakeBackend } from './table-calls.ts'
import { startTestServer } from './table-door.ts'

// Pipelined requests, written as one, on a real socket.

let server: HttpServer
let backend: FakeBackend

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
})
afterEach(() => server.stop(0))

test('goal: a change is not overtaken by what follows it on its connection', async () => {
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

test('goal: a change waits for all before it, reads do not for each other', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(rawRequest('GET /v1/kv/a').repeat(3) + rawRequest('DELETE /v1/kv/a', CLOSE))
  await expect.poll(() => backend.pending).toHaveLength(3)
  backend.complete(2)
  backend.complete(1)
  expect(backend.pending).toHaveLength(1)
  expect(connection.statuses).toEqual([])
  backend.complete(0)
  await expect.poll(() => backend.pending).toHaveLength(1)
  expect(connection.statuses).toEqual([404, 404, 404])
  backend.complete(0)
  expect(await connection.end()).toMatch(/\{"existed":false\}$/)
})

test('goal: who hangs up has done nothing by the requests that still waited', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(rawRequest('GET /v1/kv/a') + rawRequest('PUT /v1/kv/a', '', 'value'))
  await expect.poll(() => backend.pending).toHaveLength(1)
  backend.isPaused = false
  connection.disconnect()
  await expect.poll(() => backend.cancelCount).toBe(1)
  const other = new RawHttp(server.url)
  other.write(rawRequest('GET /v1/kv/a', CLOSE))
  await other.end()
  expect(other.statuses).toEqual([404])
  expect(backend.timeouts).toHaveLength(2)
})

test('goal: garbage is answered after the requests before it, never in their place', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  const malformed = `${rawRequest('PUT /v1/kv/c', 'transfer-encoding: chunked\r\n')}zz\r\n`
  connection.write(rawRequest('DELETE /v1/kv/a') + rawRequest('DELETE /v1/kv/b') + malformed)
  await expect.poll(() => backend.pending).toHaveLength(1)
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

test('goal: what follows the last request of a connection is not done', async () => {
  const connection = new RawHttp(server.url)
  connection.write(rawRequest('DELETE /v1/kv/a', CLOSE) + rawRequest('PUT /v1/kv/a', '', 'value'))
  await connection.end()
  expect(connection.statuses).toEqual([200])
  expect(backend.table.size).toBe(0)
})

test('goal: what waits on one connection is bounded, and refused in its place', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(rawRequest('DELETE /v1/kv/a').repeat(1_025))
  await expect.poll(() => backend.pending).toHaveLength(1)
  connection.write(rawRequest('DELETE /v1/kv/b', CLOSE))
  backend.isPaused = false
  // The one too many is refused while the first is still held.
  const probe = new RawHttp(server.url)
  probe.write(rawRequest('GET /livez', CLOSE))
  await probe.end()
  backend.complete(0)
  await connection.end()
  expect(connection.statuses).toHaveLength(1_026)
  expect(connection.statuses.slice(0, 1_025)).toEqual(Array(1_025).fill(200))
  expect(connection.statuses[1_025]).toBe(429)
})

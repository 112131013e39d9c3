import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { CLOSE, poll, rawRequest } from '../../../support/http/raw-http.ts'
import { type FakeBackend, startTestServer } from './fake-backend.ts'

// A client that half-closes gets all its responses (RFC 9112, 9.6). A client that has exited must
// not keep holding resources.

let server: HttpServer
let backend: FakeBackend
let socket: Socket
let text = ''

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
  text = ''
  socket = connect({ port: Number(server.url.port), host: '127.0.0.1', allowHalfOpen: true })
  socket
    .on('error', () => {})
    .on('data', (chunk: Buffer) => {
      text += chunk.toString()
    })
})
afterEach(async () => {
  socket.destroy()
  await server.stop(0)
})

const statuses = (): number[] =>
  [...text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]))

const ended = (): Promise<unknown> => new Promise((resolve) => socket.on('end', resolve))

test.each([
  [rawRequest('PUT /v1/kv/a', '', 'kept')],
  [rawRequest('PUT /v1/kv/a', CLOSE, 'kept')],
  [rawRequest('POST /v1/kv/n/increment')],
  [rawRequest('POST /v1/txn', '', '{"ops":[{"put":"a","value":"b"}]}')],
  [rawRequest('GET /livez')]
])('a half-closed client gets the response to %j', async (request) => {
  socket.end(request)
  await ended()
  expect(statuses()).toEqual([200])
})

test('a half-closed client gets all pipelined responses in order', async () => {
  const put = rawRequest('PUT /v1/kv/a', '', 'kept')
  socket.end(
    put + rawRequest('GET /v1/kv/a') + rawRequest('DELETE /v1/kv/a') + rawRequest('GET /v1/kv/a')
  )
  await ended()
  expect(statuses()).toEqual([200, 200, 200, 404])
})

test('a slow response is preceded by 102 Processing', async () => {
  backend.isPaused = true
  socket.end(rawRequest('PUT /v1/kv/a', '', 'kept'))
  await poll(statuses).toEqual([102])
  backend.complete(0)
  await ended()
  expect(statuses()).toEqual([102, 200])
})

test('a half-closed client can wait for a lock', async () => {
  backend.isPaused = true
  socket.end(rawRequest('POST /v1/locks/job'))
  await poll(statuses).toEqual([102])
  expect(backend.cancelCount).toBe(0)
  backend.complete(0)
  await ended()
  expect(statuses().at(-1)).toBe(200)
  expect(text).toContain('"token":')
})

test('a read is cancelled when probes find that its client is gone', async () => {
  backend.isPaused = true
  socket.write(rawRequest('GET /v1/kv/a'))
  await poll(() => backend.pending.length).toBe(1)
  socket.destroy()
  await poll(() => backend.cancelCount).toBe(1)
})

test('a truncated request is rejected with the cause', async () => {
  socket.end(rawRequest('PUT /v1/kv/a', 'content-length: 9\r\n').concat('kept'))
  await ended()
  expect(statuses()).toEqual([400])
  expect(text).toContain('closed before the end of the request')
  expect(backend.table.size).toBe(0)
})

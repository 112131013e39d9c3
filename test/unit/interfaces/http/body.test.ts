import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { VALUE_BYTES_MAX } from '../../../../src/base/protocol/limits.ts'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { FakeBackend, startTestServer } from './fake-backend.ts'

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

const PUT = 'PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\n'
const CHUNKED = `${PUT}transfer-encoding: chunked\r\n\r\n`
const chunk = (text: string): string => `${text.length.toString(16)}\r\n${text}\r\n`

async function statusesOf(...parts: string[]): Promise<number[]> {
  const connection = new RawHttp(server.url)
  for (const part of parts) connection.write(part)
  connection.write(rawRequest('GET /livez', CLOSE))
  await connection.end()
  return connection.statuses
}

const stored = (): string => Buffer.from(backend.table.get('a')?.value ?? []).toString()

test('an empty value is accepted with any framing', async () => {
  for (const part of [
    `${PUT}\r\n`,
    `${PUT}content-length: 0\r\n\r\n`,
    `${CHUNKED}0\r\n\r\n`,
    `${CHUNKED}0\r\ntrailer: x\r\n\r\n`
  ]) {
    expect(await statusesOf(part)).toEqual([200, 200])
    expect(backend.table.get('a')?.value).toHaveLength(0)
    backend.table.clear()
  }
})

test('chunks form one value of up to 1 MiB', async () => {
  expect(await statusesOf(CHUNKED, chunk('ab'), chunk('c'), '0\r\n\r\n')).toEqual([200, 200])
  expect(stored()).toBe('abc')
  const half = chunk('x'.repeat(VALUE_BYTES_MAX / 2))
  expect(await statusesOf(CHUNKED, half, half, '0\r\n\r\n')).toEqual([200, 200])
  expect(stored()).toHaveLength(VALUE_BYTES_MAX)
})

test('a body over 1 MiB is rejected and the connection stays usable', async () => {
  const half = chunk('x'.repeat(VALUE_BYTES_MAX / 2))
  expect(await statusesOf(CHUNKED, half, half, chunk('y'), '0\r\n\r\n')).toEqual([413, 200])
  const length = VALUE_BYTES_MAX + 1
  const announced = `${PUT}content-length: ${length}\r\n\r\n`
  expect(await statusesOf(announced, 'x'.repeat(length))).toEqual([413, 200])
  expect(backend.table.size).toBe(0)
  const whole = `${PUT}content-length: ${VALUE_BYTES_MAX}\r\n\r\n`
  expect(await statusesOf(whole, 'x'.repeat(VALUE_BYTES_MAX))).toEqual([200, 200])
})

test('an excessive Content-Length is rejected before the body arrives', async () => {
  const connection = new RawHttp(server.url)
  connection.write(`${PUT}content-length: 99999999999\r\n\r\n`)
  await poll(() => connection.statuses).toEqual([413])
  connection.disconnect()
  const long = new RawHttp(server.url)
  long.write(`POST /v1/kv/a/increment HTTP/1.1\r\nhost: localhost\r\ncontent-length: 65537\r\n\r\n`)
  await poll(() => long.statuses).toEqual([413])
  expect(long.text).toContain('"code":"too_large"')
  long.disconnect()
})

test('a body may arrive byte by byte', async () => {
  const connection = new RawHttp(server.url)
  const text = `${PUT}content-length: 5\r\n\r\nvalue${rawRequest('GET /v1/kv/a', CLOSE)}`
  for (const byte of text) {
    connection.write(byte)
    await new Promise((resolve) => setImmediate(resolve))
  }
  expect(await connection.end()).toMatch(/value$/)
  expect(connection.statuses).toEqual([200, 200])
})

test('a truncated body writes nothing', async () => {
  const connection = new RawHttp(server.url)
  connection.write(`${PUT}content-length: 5\r\n\r\nval`)
  connection.write('')
  const probe = new RawHttp(server.url)
  probe.write(rawRequest('GET /livez', CLOSE))
  await probe.end()
  connection.disconnect()
  expect(await statusesOf()).toEqual([200])
  expect(backend.timeouts).toEqual([])
})

test('Expect: 100-continue gets an interim and a final response', async () => {
  const connection = new RawHttp(server.url)
  const expecting = 'expect: 100-continue\r\n'
  connection.write(`${PUT}${expecting}content-length: 5\r\n\r\n`)
  await poll(() => connection.text).toBe('HTTP/1.1 100 Continue\r\n\r\n')
  connection.write(`value${rawRequest('PUT /v1/kv/%', `${expecting}${CLOSE}`, 'v')}`)
  await connection.end()
  expect(connection.statuses).toEqual([100, 200, 100, 400])
  expect(stored()).toBe('value')
})

test('HTTP/1.0 is served and the connection closes after the response', async () => {
  const connection = new RawHttp(server.url)
  connection.write('PUT /v1/kv/a HTTP/1.0\r\ncontent-length: 3\r\n\r\nold')
  expect(await connection.end()).toMatch(/connection: close/i)
  expect(stored()).toBe('old')
  const read = new RawHttp(server.url)
  read.write('GET /v1/kv/a HTTP/1.0\r\n\r\n')
  expect(await read.end()).toMatch(/\r\n\r\nold$/)
  const head = new RawHttp(server.url)
  head.write('HEAD /v1/kv/a HTTP/1.0\r\nconnection: keep-alive\r\n\r\n')
  head.write('GET /v1/kv/%FF HTTP/1.0\r\n\r\n')
  await head.end()
  expect(head.statuses).toEqual([200, 400])
})

test('a GET body and an Upgrade header are ignored', async () => {
  await statusesOf(rawRequest('PUT /v1/kv/a', '', 'v'))
  expect(await statusesOf(rawRequest('GET /v1/kv/a', '', 'ignored'))).toEqual([200, 200])
  const upgrade = 'connection: Upgrade\r\nupgrade: h2c\r\n'
  const connection = new RawHttp(server.url)
  connection.write(rawRequest('PUT /v1/kv/a', upgrade, 'w'))
  await poll(() => connection.statuses).toEqual([200])
  connection.write(rawRequest('GET /v1/kv/a', CLOSE))
  expect(await connection.end()).toMatch(/w$/)
})

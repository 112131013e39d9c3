import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, expect, test } from 'vitest'
import type { HttpDoor } from '../../../src/http/server.ts'
import { LAST, lines } from './raw-http.ts'
import type { TableCalls } from './table-calls.ts'
import { openTableDoor } from './table-door.ts'

// Goal: a caller who closes its sending side after the last request gets all answers (RFC 9112,
// 9.6), and one that is gone holds nothing.

let door: HttpDoor
let calls: TableCalls
let socket: Socket
let text = ''

beforeEach(async () => {
  ;({ door, calls } = await openTableDoor())
  text = ''
  socket = connect({ port: Number(door.url.port), host: '127.0.0.1', allowHalfOpen: true })
  socket
    .on('error', () => {})
    .on('data', (chunk: Buffer) => {
      text += chunk.toString()
    })
})
afterEach(async () => {
  socket.destroy()
  await door.stop(0)
})

const statuses = (): number[] =>
  [...text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]))

const ended = (): Promise<unknown> => new Promise((resolve) => socket.on('end', resolve))

test.each([
  [lines('PUT /v1/kv/a', '', 'kept')],
  [lines('PUT /v1/kv/a', LAST, 'kept')],
  [lines('POST /v1/kv/n/increment')],
  [lines('POST /v1/txn', '', '{"ops":[{"put":"a","value":"b"}]}')],
  [lines('GET /livez')]
])('goal: it is answered: %j', async (request) => {
  socket.end(request)
  await ended()
  expect(statuses()).toEqual([200])
})

test('goal: so are all requests that it sent at once, in their order', async () => {
  const put = lines('PUT /v1/kv/a', '', 'kept')
  socket.end(put + lines('GET /v1/kv/a') + lines('DELETE /v1/kv/a') + lines('GET /v1/kv/a'))
  await ended()
  expect(statuses()).toEqual([200, 200, 200, 404])
})

test('an answer that takes long comes after an interim one', async () => {
  calls.holding = true
  socket.end(lines('PUT /v1/kv/a', '', 'kept'))
  await expect.poll(statuses, { timeout: 5_000 }).toEqual([102])
  calls.answer(0)
  await ended()
  expect(statuses()).toEqual([102, 200])
})

test('a lock is waited for, and granted', async () => {
  calls.holding = true
  socket.end(lines('POST /v1/locks/job'))
  await expect.poll(statuses).toEqual([102])
  expect(calls.givenUp).toBe(0)
  calls.answer(0)
  await ended()
  expect(statuses().at(-1)).toBe(200)
  expect(text).toContain('"token":')
})

test('goal: a caller that is gone gives up what it waits for, a read as well', async () => {
  calls.holding = true
  socket.write(lines('GET /v1/kv/a'))
  await expect.poll(() => calls.held.length).toBe(1)
  socket.destroy()
  await expect.poll(() => calls.givenUp, { timeout: 5_000 }).toBe(1)
})

test('a request that ends early is refused with the cause', async () => {
  socket.end(lines('PUT /v1/kv/a', 'content-length: 9\r\n').concat('kept'))
  await ended()
  expect(statuses()).toEqual([400])
  expect(text).toContain('closed before the end of the request')
  expect(calls.table.size).toBe(0)
})

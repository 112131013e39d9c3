import { afterEach, beforeEach, expect, test } from 'vitest'
import { ABORT_MESSAGES, InputBudget } from '../../../../src/base/platform/input-budget.ts'
import { STALL_MS_MAX } from '../../../../src/base/platform/output-budget.ts'
import { realTimers } from '../../../../src/base/platform/system.ts'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { type FakeBackend, startTestServer } from './fake-backend.ts'

const VALUE = Array.from({ length: 10_000 }, (_, i) => i).join()
const PUT = rawRequest('PUT /v1/kv/a', '', VALUE)
const CHUNKED =
  'PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n' +
  `${VALUE.replace(/.{1,5000}/g, (it) => `${it.length.toString(16)}\r\n${it}\r\n`)}0\r\n\r\n`

let server: HttpServer
let backend: FakeBackend
let budget: InputBudget
/** Holds the overdraft, without which VALUE does not fit. */
let holder: RawHttp

function send(text: string): RawHttp {
  const connection = new RawHttp(server.url)
  connection.write(text)
  return connection
}

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
  budget = new InputBudget(64 * 1024, realTimers)
  backend.input = budget
  holder = send(rawRequest('PUT /v1/kv/held?timeout=60000', '', VALUE).slice(0, -1))
  await poll(() => budget.usedBytes).toBe(VALUE.length)
})
afterEach(() => server.stop(0))

test.each([
  ['a body for the direct path', PUT],
  ['a chunked body', CHUNKED]
])('%s waits for the budget, and a small one does not', async (_, text) => {
  const connection = send(rawRequest('PUT /v1/kv/small', '', 'v'))
  await poll(() => connection.statuses).toEqual([200])
  connection.write(text)
  await poll(() => budget.waitingConnections).toBe(1)
  holder.disconnect()
  await poll(() => connection.statuses).toEqual([200, 200])
  expect(Buffer.from(backend.table.get('a')?.value ?? []).toString()).toBe(VALUE)
  await poll(() => budget.usedBytes).toBe(0)
})

test('a body that waits until its timeout is overloaded, and is then discarded', async () => {
  const connection = send(
    rawRequest('PUT /v1/kv/a?timeout=20', '', VALUE) + rawRequest('GET /v1/kv/a')
  )
  await poll(() => connection.statuses).toEqual([429, 404])
  expect(budget.waitingConnections).toBe(0)
})

test('a stalled sender is told why it is closed, and writes nothing', async () => {
  const connection = send(PUT)
  await poll(() => budget.waitingConnections).toBe(1)
  for (const now of [0, STALL_MS_MAX]) budget.tick(now)
  holder.write(VALUE.slice(-1))
  expect(await holder.end()).toContain(ABORT_MESSAGES.stalled)
  await poll(() => connection.statuses).toEqual([200])
  expect([...backend.table.keys()]).toEqual(['a'])
})

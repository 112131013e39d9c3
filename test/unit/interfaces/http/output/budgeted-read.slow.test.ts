import { afterEach, beforeEach, expect, test } from 'vitest'
import { OutputBudget } from '../../../../../src/base/platform/output-budget.ts'
import { realClock, realTimers } from '../../../../../src/base/platform/system.ts'
import type { HttpServer } from '../../../../../src/interfaces/http/server.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../../support/http/raw-http.ts'
import { type FakeBackend, startTestServer, viewOf } from '../fake-backend.ts'

const MIB = 1024 * 1024
const VALUE = 'v'.repeat(100_000)

let server: HttpServer
let backend: FakeBackend
let budget: OutputBudget

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
  budget = new OutputBudget(MIB, realClock, realTimers)
  backend.output = budget
  backend.clusterView = viewOf(backend, 2)
  for (const [key, body] of Object.entries({ large: VALUE, small: 'v' }))
    await fetch(new URL(`/v1/kv/${key}`, server.url), { method: 'PUT', body })
})
afterEach(() => server.stop(0))

/** Takes the whole budget and its overdraft, until the returned function is called. */
async function exhaust(): Promise<() => void> {
  const open = () => budget.open({ kind: 'redis', progress: () => undefined, close: () => {} })
  const held = [budget.reserve(open(), MIB)]
  await new Promise((resolve) => budget.wait(open(), MIB, (it) => resolve(held.push(it))))
  return () => {
    for (const reservation of held) reservation.release()
  }
}

/** A connection's first request goes through `node:http`, and a later one may bypass it. */
async function connect(path: 'node:http' | 'direct'): Promise<RawHttp> {
  const connection = new RawHttp(server.url)
  if (path === 'node:http') return connection
  connection.write(rawRequest('GET /livez'))
  await poll(() => connection.statuses).toHaveLength(1)
  return connection
}

const PATHS = ['node:http', 'direct'] as const

test.each(PATHS)(
  '%s: a large value waits for the budget, and a small one does not',
  async (path) => {
    const release = await exhaust()
    const connection = await connect(path)
    connection.write(rawRequest('GET /v1/kv/large'))
    await poll(() => budget.waitingConnections).toBe(1)
    expect(await (await fetch(new URL('/v1/kv/small', server.url))).text()).toBe('v')
    release()
    await poll(() => connection.text.endsWith(VALUE)).toBe(true)
    await poll(() => budget.usedBytes).toBe(0)
  }
)

test.each(PATHS)('%s: a read that cannot get the budget in time is overloaded', async (path) => {
  await exhaust()
  const connection = await connect(path)
  const reads = backend.timeouts.length
  connection.write(rawRequest('GET /v1/kv/large?timeout=30'))
  await poll(() => connection.statuses.at(-1)).toBe(429)
  expect([backend.timeouts.length - reads, budget.waitingConnections]).toEqual([1, 0])
})

test.each(PATHS)('%s: a disconnect ends the wait', async (path) => {
  await exhaust()
  const connection = await connect(path)
  connection.write(rawRequest('GET /v1/kv/large'))
  await poll(() => budget.waitingConnections).toBe(1)
  connection.reset()
  await poll(() => budget.waitingConnections).toBe(0)
})

test('pipelined reads and scans that exceed the budget are all answered, in order', async () => {
  const connection = new RawHttp(server.url)
  const round = ['GET /v1/kv/large', 'GET /v1/kv/none', 'GET /v1/kv?prefix=large']
  connection.write(
    round
      .map((start) => rawRequest(start))
      .join('')
      .repeat(20)
  )
  connection.write(rawRequest('GET /livez', CLOSE))
  const text = await connection.end()
  expect(connection.statuses).toEqual([...Array(20).fill([200, 404, 200]).flat(), 200])
  expect(text.length).toBeGreaterThan(40 * VALUE.length)
  expect(budget.waits).toBeGreaterThan(0)
  await poll(() => budget.usedBytes).toBe(0)
})

test('a disconnect frees what pipelined responses hold', async () => {
  const connection = new RawHttp(server.url)
  backend.isPaused = true
  connection.write(rawRequest('GET /v1/kv/large').repeat(3))
  await poll(() => backend.pending).toHaveLength(3)
  for (const complete of backend.pending.slice(1)) complete()
  expect(budget.usedBytes).toBe(2 * VALUE.length)
  connection.reset()
  await poll(() => budget.usedBytes).toBe(0)
})

import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/platform/logger.ts'
import { failure } from '../../../../src/base/protocol/errors.ts'
import { KEY_COST } from '../../../../src/client/routing/calls/cost.ts'
import { WaitingCall } from '../../../../src/client/routing/window/waiting-call.ts'
import { Window } from '../../../../src/client/routing/window/window.ts'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { parseMetrics, total } from '../../../support/http/metrics-parser.ts'
import { poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { FakeBackend } from './fake-backend.ts'

// The window runs in virtual time, so that it stays full until a test advances that.

let server: HttpServer
let backend: FakeBackend
let sim: Simulator
let window: Window

beforeEach(async () => {
  sim = new Simulator('admission')
  window = new Window(sim.spawn('node'))
  backend = Object.assign(new FakeBackend(), { window })
  const address = { host: '127.0.0.1', port: 0 }
  server = await startHttpServer({ address, token: undefined, logger: silentLogger })
  server.serve(backend)
})
afterEach(() => server.stop(0))

function fillWindow(): WaitingCall[] {
  const starter = { start: () => {}, fail: () => {} }
  const newCall = () => new WaitingCall({ timeoutMs: 1_000 }, KEY_COST, starter)
  const calls = Array.from({ length: 1_024 }, newCall)
  for (const call of calls) window.enter(call)
  return calls
}

async function metric(name: string, labels = {}): Promise<number> {
  const text = await (await fetch(new URL('/metrics', server.url))).text()
  return total(parseMetrics(text), `keymesh_http_${name}`, labels)
}

/** Sends `request` into a full window. The direct path serves only a connection's later requests. */
async function sendWaiting(request: string): Promise<{ http: RawHttp; running: WaitingCall[] }> {
  const http = new RawHttp(server.url)
  http.write(rawRequest('GET /livez'))
  await poll(() => http.statuses).toEqual([200])
  const running = fillWindow()
  http.write(request)
  await expect.poll(() => metric('requests_inside')).toBe(2)
  return { http, running }
}

const TXN = JSON.stringify({ ops: [{ put: 'a', value: 'x' }] })
const REQUESTS = [
  ['a direct get', rawRequest('GET /v1/kv/a?timeout=80'), 404],
  ['a direct put', rawRequest('PUT /v1/kv/a?timeout=80', '', 'x'), 200],
  ['an increment', rawRequest('POST /v1/kv/a/increment?timeout=80', '', '{"by":2}'), 200],
  ['a transaction', rawRequest('POST /v1/txn?timeout=80', '', TXN), 200]
] as const

test.each(REQUESTS)(
  '%s waits for room, and gets the time that is left',
  async (_, text, status) => {
    const { http, running } = await sendWaiting(text)
    sim.runUntil(sim.now + 10)
    expect(backend.timeouts).toEqual([])
    for (const call of running) window.leave(call)
    sim.runUntil(sim.now + 1)
    await poll(() => http.statuses).toEqual([200, status])
    expect(backend.timeouts[0]).toBeLessThanOrEqual(70)
  }
)

test.each(REQUESTS)('%s that gets no room in time is never run', async (_, text) => {
  const { http } = await sendWaiting(text)
  sim.runUntil(sim.now + 80)
  await poll(() => http.statuses).toEqual([200, 429])
  expect(backend.timeouts).toEqual([])
  expect(await metric('requests_total', { status: '429', code: 'overloaded' })).toBe(1)
})

test.each([
  [5_000, 250],
  [100, 100]
])("with a timeout of %i ms, a leader's refusal is passed on after %i ms", async (timeout, ms) => {
  backend.forcedFailure = failure('overloaded', 'full')
  const http = new RawHttp(server.url)
  http.write(rawRequest(`GET /v1/kv/a?timeout=${timeout}`))
  await poll(() => backend.timeouts.length).toBe(1)
  sim.runUntil(sim.now + ms - 1)
  expect(await metric('requests_inside')).toBe(2)
  sim.runUntil(sim.now + 2)
  await poll(() => http.statuses).toEqual([429])
})

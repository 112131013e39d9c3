import { afterEach, beforeEach, expect, test } from 'vitest'
import { type HttpServer, startHttpServer } from '../../../src/http/server.ts'
import { RecordingLogger } from '../server/heard-log.ts'
import { FakeBackend } from './table-calls.ts'

// Goal: a caller can follow a request by a name of its own, and pays nothing who does not.

const ADDRESS = { host: '127.0.0.1', port: 0 }
const ID = '4bf92f3577b34da6a3ce929d0e0e4736'

let server: HttpServer
let backend: FakeBackend
let log: RecordingLogger

async function open(debug: boolean): Promise<void> {
  log = new RecordingLogger(debug)
  backend = new FakeBackend()
  server = await startHttpServer({ address: ADDRESS, token: undefined, logger: log })
  server.serve(backend)
}

beforeEach(() => open(false))
afterEach(() => server.stop(0))

async function traceOf(headers: Record<string, string>, path = '/v1/kv/a'): Promise<string | null> {
  const response = await fetch(new URL(path, server.url), { headers })
  await response.arrayBuffer()
  return response.headers.get('keymesh-trace')
}

test('the name goes along with the call, and comes back with the answer', async () => {
  expect(await traceOf({ traceparent: `00-${ID}-00f067aa0ba902b7-01` })).toBe(ID)
  expect(await traceOf({ 'x-request-id': 'mine' })).toBe('mine')
  expect(backend.traces).toEqual([ID, 'mine'])
})

test('refusals carry it, too', async () => {
  expect(await traceOf({ 'x-request-id': 'mine' }, '/v1/nothing')).toBe('mine')
  expect(await traceOf({ 'x-request-id': 'mine' }, '/v1/kv/a?x=1')).toBe('mine')
})

test('who gives none, or garbage, gets none', async () => {
  expect(await traceOf({})).toBeNull()
  expect(await traceOf({ 'x-request-id': 'a b' })).toBeNull()
  expect(backend.traces).toEqual(['', ''])
})

test('where every request is logged each has a name', async () => {
  await server.stop(0)
  await open(true)
  const trace = await traceOf({})
  expect(trace).toMatch(/^[0-9a-f]{32}$/)
  expect(backend.traces).toEqual([trace])
})

test('a fault of ours has a name that is in the log', async () => {
  backend.forcedError = new Error('planted')
  const trace = await traceOf({})
  expect(trace).toMatch(/^[0-9a-f]{32}$/)
  expect(log.of('request failed')).toMatchObject([{ trace }])
})

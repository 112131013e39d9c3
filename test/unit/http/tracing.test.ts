import { afterEach, beforeEach, expect, test } from 'vitest'
import { type HttpServer, startHttpServer } from '../../../src/http/server.ts'
import { RecordingLogger } from '../server/heard-log.ts'
import { FakeBackend } from './table-calls.ts'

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

test('the trace id reaches the backend and is echoed in the response', async () => {
  expect(await traceOf({ traceparent: `00-${ID}-00f067aa0ba902b7-01` })).toBe(ID)
  expect(await traceOf({ 'x-request-id': 'mine' })).toBe('mine')
  expect(backend.traces).toEqual([ID, 'mine'])
})

test('error responses echo the trace id', async () => {
  expect(await traceOf({ 'x-request-id': 'mine' }, '/v1/nothing')).toBe('mine')
  expect(await traceOf({ 'x-request-id': 'mine' }, '/v1/kv/a?x=1')).toBe('mine')
})

test('a request without a valid trace id gets none', async () => {
  expect(await traceOf({})).toBeNull()
  expect(await traceOf({ 'x-request-id': 'a b' })).toBeNull()
  expect(backend.traces).toEqual(['', ''])
})

test('with debug logging, every request gets a trace id', async () => {
  await server.stop(0)
  await open(true)
  const trace = await traceOf({})
  expect(trace).toMatch(/^[0-9a-f]{32}$/)
  expect(backend.traces).toEqual([trace])
})

test('an internal error is logged under a generated trace id', async () => {
  backend.forcedError = new Error('planted')
  const trace = await traceOf({})
  expect(trace).toMatch(/^[0-9a-f]{32}$/)
  expect(log.of('request failed')).toMatchObject([{ trace }])
})

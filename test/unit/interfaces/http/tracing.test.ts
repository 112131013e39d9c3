import { afterEach, beforeEach, expect, test } from 'vitest'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { parseTraceId } from '../../../../src/interfaces/http/tracing.ts'
import { RecordingLogger } from '../../../support/server/recording-logger.ts'
import { FakeBackend } from './fake-backend.ts'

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

const PARENT = '00f067aa0ba902b7'

test('the trace id is read from traceparent, including future versions', () => {
  expect(parseTraceId({ traceparent: `00-${ID}-${PARENT}-01` })).toBe(ID)
  expect(parseTraceId({ traceparent: `00-${ID}-${PARENT}-ff` })).toBe(ID)
  expect(parseTraceId({ traceparent: `01-${ID}-${PARENT}-00` })).toBe(ID)
  expect(parseTraceId({ traceparent: `cc-${ID}-${PARENT}-00-what-else` })).toBe(ID)
  expect(parseTraceId({ traceparent: `fe-${ID}-${PARENT}-01-` })).toBe(ID)
  expect(parseTraceId({ traceparent: `00-${ID}-${PARENT}-01`, 'x-request-id': 'other' })).toBe(ID)
})

test('x-request-id is used if there is no valid traceparent', () => {
  expect(parseTraceId({ 'x-request-id': 'a-1_2.3:4/5=+' })).toBe('a-1_2.3:4/5=+')
  expect(parseTraceId({ traceparent: 'garbage', 'x-request-id': 'a' })).toBe('a')
})

test('missing, malformed and overlong ids are ignored', () => {
  const none = [
    {},
    { traceparent: '' },
    { traceparent: `00-${'0'.repeat(32)}-${PARENT}-01` },
    { traceparent: `ff-${ID}-${PARENT}-01` },
    { traceparent: `00-${ID.toUpperCase()}-${PARENT}-01` },
    { traceparent: `00-${ID}-${PARENT}` },
    { traceparent: `00-${ID}-${PARENT}-01x` },
    { traceparent: `00-${ID}-${PARENT}-01-` },
    { traceparent: `00-${ID}-${PARENT}-01-more` },
    { traceparent: `00-${ID}-${'0'.repeat(16)}-01` },
    { traceparent: `00-${ID}-${PARENT.toUpperCase()}-01` },
    { traceparent: `00-${ID}-${PARENT}-0G` },
    { traceparent: `00-${ID}-${PARENT}-0` },
    { traceparent: `00-${ID}0-${PARENT}-01` },
    { traceparent: `00-${ID}-${PARENT}0-01` },
    { traceparent: `00.${ID}.${PARENT}.01` },
    { traceparent: `0-${ID}-${PARENT}-01` },
    { traceparent: `000-${ID}-${PARENT}-01` },
    { traceparent: `FF-${ID}-${PARENT}-01` },
    { traceparent: `CC-${ID}-${PARENT}-01` },
    { traceparent: ` 00-${ID}-${PARENT}-01` },
    { traceparent: `00-${ID}-${PARENT}-01\n` },
    { traceparent: `cc-${ID}-${PARENT}-01.more` },
    { traceparent: `cc-${ID}-${PARENT}-01x-more` },
    { traceparent: `cc-${'0'.repeat(32)}-${PARENT}-01-more` },
    // Node.js joins repeated headers with a comma.
    { traceparent: `00-${ID}-${PARENT}-01, 00-${ID}-${PARENT}-01` },
    { traceparent: `cc-${ID}-${PARENT}-01-more, cc-${ID}-${PARENT}-01` },
    { traceparent: [`00-${ID}-${PARENT}-01`] },
    { 'x-request-id': '' },
    { 'x-request-id': 'a b' },
    { 'x-request-id': 'a\nb' },
    { 'x-request-id': 'x'.repeat(65) },
    { 'x-request-id': 'a, b' },
    { 'x-request-id': 'a\n' },
    { 'x-request-id': 'a\u0000' },
    { 'x-request-id': 'a\u007f' },
    { 'x-request-id': 'a\u0085' },
    { 'x-request-id': 'ä' }
  ]
  for (const headers of none) expect(parseTraceId(headers), JSON.stringify(headers)).toBe('')
})

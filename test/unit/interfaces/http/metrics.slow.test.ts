import { request as httpRequest } from 'node:http'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/platform/logger.ts'
import { failure } from '../../../../src/base/protocol/errors.ts'
import { API } from '../../../../src/interfaces/http/api/table.ts'
import type { Endpoint } from '../../../../src/interfaces/http/api/types.ts'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { parseMetrics, type Scrape, total } from '../../../support/http/metrics-parser.ts'
import { poll } from '../../../support/http/raw-http.ts'
import { type FakeBackend, startTestServer } from './fake-backend.ts'

const ADDRESS = { host: '127.0.0.1', port: 0 }

let server: HttpServer
let backend: FakeBackend

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
})
afterEach(() => server.stop(0))

async function send(path: string, init: RequestInit = {}): Promise<number> {
  const response = await fetch(new URL(path, server.url), init)
  await response.arrayBuffer()
  return response.status
}

async function scrape(): Promise<Scrape> {
  const response = await fetch(new URL('/metrics', server.url))
  expect(response.status).toBe(200)
  expect(response.headers.get('content-type')).toBe('text/plain; version=0.0.4; charset=utf-8')
  return parseMetrics(await response.text())
}

const requests = 'keymesh_http_requests_total'

test('each request is counted once, by endpoint and outcome', async () => {
  for (let i = 0; i < 5; i++) await send('/v1/kv/a', { method: 'PUT', body: 'x' })
  for (let i = 0; i < 3; i++) await send('/v1/kv/a')
  expect(await send('/v1/kv/b')).toBe(404)
  expect(await send('/v1/kv/a', { method: 'PUT', headers: { 'if-match': '"9"' } })).toBe(412)
  expect(await send('/v1/nothing')).toBe(404)
  backend.forcedFailure = failure('unavailable', 'no')
  expect(await send('/v1/kv/a')).toBe(503)
  const metrics = await scrape()
  const matching = (labels: Record<string, string>): number => total(metrics, requests, labels)
  expect(matching({ call: 'put', status: '200', code: '' })).toBe(5)
  expect(matching({ call: 'put', status: '412', code: 'conflict' })).toBe(1)
  expect(matching({ call: 'get', status: '200' })).toBe(3)
  expect(matching({ status: '404', code: 'not_found' })).toBe(1)
  expect(matching({ status: '404', code: 'unknown_route', call: 'unknown' })).toBe(1)
  expect(matching({ status: '503', code: 'unavailable' })).toBe(1)
  expect(total(metrics, requests)).toBe(12)
  expect(total(metrics, 'keymesh_http_request_duration_seconds_count')).toBe(12)
  expect(total(metrics, 'keymesh_http_requests_inside')).toBe(1)
  expect(total(await scrape(), requests, { call: 'metrics' })).toBe(1)
})

test('every series starts at 0 before its first request', async () => {
  const metrics = await scrape()
  const samples = metrics.get(requests)?.samples ?? []
  for (const call of Object.keys(API)) {
    const matching = samples.filter(({ labels }) => labels.call === call)
    const codes = matching.map(({ labels }) => labels.code)
    expect(codes, call).toEqual(expect.arrayContaining(['', 'overloaded', 'internal']))
    expect(matching.every(({ value }) => value === 0)).toBe(true)
  }
  const outcomes = samples.filter(({ labels }) => labels.call === 'put').map(({ labels }) => labels)
  expect(outcomes).toContainEqual({ call: 'put', status: '503', code: 'unavailable' })
  expect(outcomes).toContainEqual({ call: 'put', status: '504', code: 'unknown_outcome' })
  expect(outcomes).toContainEqual({ call: 'put', status: '200', code: '' })
  // Requests add no new series.
  const before = samples.length
  await send('/v1/kv/a', { method: 'PUT', body: 'x' })
  await send('/v1/nothing')
  backend.forcedFailure = failure('overloaded', 'no')
  await send('/v1/kv/a')
  expect((await scrape()).get(requests)?.samples.length).toBe(before)
})

test('every GET endpoint serves HEAD, and probes ignore the query', async () => {
  for (const { path, method } of Object.values<Endpoint>(API)) {
    if (method !== 'GET') continue
    const at = path.replace('{key}', 'a')
    expect([at, await send(at, { method: 'HEAD' })]).toEqual([at, await send(at)])
  }
  for (const path of ['/livez', '/healthz', '/readyz', '/metrics']) {
    expect([path, await send(`${path}?a=1&a=2`)]).toEqual([path, await send(path)])
  }
})

test('a disconnect is counted as status 499', async () => {
  backend.isPaused = true
  const request = httpRequest(new URL('/v1/kv/a', server.url))
  const closed = new Promise((resolve) => request.on('error', resolve))
  request.end()
  await poll(() => backend.pending.length).toBe(1)
  request.socket?.resetAndDestroy()
  await closed
  await poll(() => backend.cancelCount).toBe(1)
  const metrics = await scrape()
  expect(total(metrics, requests, { call: 'get', status: '499' })).toBe(1)
  expect(total(metrics, 'keymesh_http_requests_inside')).toBe(1)
})

test('a scrape includes the metrics of the process and the node', async () => {
  Object.assign(backend, { metrics: () => '# HELP a A.\n# TYPE a gauge\na 1\n' })
  const metrics = await scrape()
  expect(total(metrics, 'a')).toBe(1)
  expect(total(metrics, 'process_resident_memory_bytes')).toBeGreaterThan(1e6)
  expect(metrics.has('nodejs_eventloop_lag_seconds')).toBe(true)
})

test('/metrics requires the token if the node has one', async () => {
  const secured = await startHttpServer({ address: ADDRESS, token: 'secret', logger: silentLogger })
  const url = new URL('/metrics', secured.url)
  expect((await fetch(url)).status).toBe(401)
  const headers = { authorization: 'Bearer secret' }
  expect((await fetch(url, { headers })).status).toBe(200)
  await secured.stop(0)
})

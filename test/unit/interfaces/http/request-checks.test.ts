import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/platform/logger.ts'
import { createAccessCheck, originsOf } from '../../../../src/interfaces/http/request-checks.ts'
import { type HttpServer, startHttpServer } from '../../../../src/interfaces/http/server.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { FakeBackend, startTestServer } from './fake-backend.ts'

let server: HttpServer
let backend: FakeBackend

async function open(host = '127.0.0.1', token?: string): Promise<HttpServer> {
  const opened = await startHttpServer({ address: { host, port: 0 }, token, logger: silentLogger })
  opened.serve(backend)
  return opened
}

beforeAll(async () => {
  ;({ server } = await startTestServer())
})
beforeEach(() => {
  backend = new FakeBackend()
  server.serve(backend)
})
afterAll(() => server.stop(0))

async function send(text: string, target = server): Promise<{ status: number; text: string }> {
  const connection = new RawHttp(target.url)
  connection.write(text)
  const response = await connection.end()
  return { status: connection.statuses[0] ?? 0, text: response }
}

const read = (head: string): string => `GET /v1/kv/a HTTP/1.1\r\n${head}${CLOSE}\r\n`

test.each([
  ['host: evil.example\r\n'],
  ['host: evil.example:8101\r\nsec-fetch-site: same-origin\r\n'],
  ['host: 192.168.0.7:8101\r\n'],
  ['host: localhost.evil.example\r\n'],
  ['host: 127.0.0.1.evil.example\r\n'],
  ['host: a b\r\n'],
  ['host:\r\n'],
  ['host: localhost:8101\r\norigin: https://evil.example\r\n'],
  ['host: localhost:8101\r\norigin: http://localhost:3000\r\n'],
  ['host: localhost:8101\r\norigin: null\r\n'],
  ['host: evil.example\r\norigin: http://evil.example\r\n'],
  ['host: localhost\r\nsec-fetch-site: cross-site\r\n']
])('on loopback, a foreign host or origin is forbidden: %j', async (head) => {
  const response = await send(read(head))
  expect(response.status).toBe(403)
  expect(response.text).toContain('"code":"forbidden"')
  expect(backend.timeouts).toEqual([])
})

test.each([
  ['host: localhost\r\n'],
  ['host: LOCALHOST:9000\r\n'],
  ['host: 127.0.0.1:8101\r\n'],
  ['host: 127.1.2.3\r\n'],
  ['host: [::1]:8101\r\n'],
  ['host: localhost:8101\r\norigin: http://localhost:8101\r\n']
])('loopback hosts and their own origins are allowed: %j', async (head) => {
  expect((await send(read(head))).status).toBe(404)
})

test('caching an allowed host does not allow other hosts', async () => {
  const connection = new RawHttp(server.url)
  const at = (host: string): string => `GET /v1/kv/a HTTP/1.1\r\nhost: ${host}\r\n\r\n`
  connection.write(at('127.0.0.1:1').repeat(2) + at('evil.example') + at('127.0.0.1:1'))
  connection.write(read('host: evil.example\r\n'))
  await connection.end()
  expect(connection.statuses).toEqual([404, 404, 403, 404, 403])
})

test('any host is allowed with a token or on a non-loopback address', async () => {
  const secured = await open('127.0.0.1', 'secret')
  const head = 'host: kv.example\r\norigin: https://app.example\r\n'
  expect((await send(read(`${head}authorization: Bearer secret\r\n`), secured)).status).toBe(404)
  const insecure = await open('0.0.0.0')
  expect((await send(read('host: kv-1\r\n'), insecure)).status).toBe(404)
  await Promise.all([secured.stop(0), insecure.stop(0)])
})

test('beyond loopback, browsers may use only names that a foreign site cannot have', () => {
  const members = { includes: () => false, hasHost: (name: string) => name === 'kv.example' }
  const check = createAccessCheck('0.0.0.0', undefined, members)
  const browser = { 'accept-language': '*' }
  for (const host of ['192.0.2.7:8101', '[2001:db8::1]', 'kv-1', 'kv.internal', 'kv.example'])
    expect(check({ ...browser, host }, '/'), host).toBeUndefined()
  for (const host of ['other.example', '192.0.2.7.example', 'kv.internal.example']) {
    for (const program of [{}, { ...browser, 'sec-fetch-mode': 'cors' }])
      expect(check({ ...program, host }, '/'), host).toBeUndefined()
    for (const page of [browser, { origin: `http://${host}` }, { 'sec-fetch-site': 'same-origin' }])
      expect(check({ ...page, host }, '/')?.code, host).toBe('forbidden')
  }
})

test('an absolute URL is served and its host is checked', async () => {
  const at = (url: string): string => `GET ${url} HTTP/1.1\r\nhost: x\r\n${CLOSE}\r\n`
  expect((await send(at('http://127.0.0.1:8101/livez'))).status).toBe(200)
  expect((await send(at('http://127.0.0.1:8101/v1/kv/a?timeout=5'))).status).toBe(404)
  expect((await send(at('http://evil.example/v1/kv/a'))).status).toBe(403)
})

test('a missing Host and an unknown Expect get a JSON error', async () => {
  for (const text of [read(''), rawRequest('PUT /v1/kv/a', `expect: foo\r\n${CLOSE}`, 'v')]) {
    const response = await send(text)
    expect(response.status).toBe(400)
    expect(response.text).toContain('"code":"invalid_argument"')
  }
  expect((await send(`GET /livez HTTP/1.0\r\n\r\n`)).status).toBe(200)
  const continued = await send(rawRequest('PUT /v1/kv/a', `expect: 100-continue\r\n${CLOSE}`, 'v'))
  expect(continued.text).toMatch(/^HTTP\/1.1 100 Continue\r\n\r\nHTTP\/1.1 200 /)
})

test.each([
  ['GET /livez HTTP/1.1\r\nhost: localhost\r\nHost: evil.example\r\n'],
  ['GET /livez HTTP/1.1\r\nhost: localhost\r\nhost: localhost\r\n'],
  ['GET /livez HTTP/1.0\r\nhost: a\r\nhost: b\r\n'],
  ['PUT /v1/kv/a HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: gzip, chunked\r\n'],
  ['PUT /v1/kv/a HTTP/1.0\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n'],
  ['GET /livez HTTP/2.0\r\nhost: localhost\r\n']
])('ambiguous framing is rejected: %j', async (head) => {
  const response = await send(`${head}${CLOSE}\r\n1\r\nv\r\n0\r\n\r\n`)
  expect(response.status).toBe(400)
  expect(response.text).toContain('"code":"invalid_argument"')
  expect(backend.timeouts).toEqual([])
})

const HOST = 'host: localhost\r\n'
const PUT_A = `PUT /v1/kv/a HTTP/1.1\r\n${HOST}`

test.each([
  [`patch /v1/cluster HTTP/1.1\r\n${HOST}\r\n`, 'unknown method; write it in upper case'],
  [`GET /v1/kv/a b HTTP/1.1\r\n${HOST}\r\n`, 'a space in the path as %20'],
  [`GET /v1/kv/\u00e9 HTTP/1.1\r\n${HOST}\r\n`, 'percent-encode'],
  [`GET /v1/kv/a HTTP/3.1\r\n${HOST}\r\n`, 'invalid HTTP version'],
  ['PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n', 'HTTP/2 is not supported'],
  [`GET /v1/kv/a HTTP/1.1\r\n${HOST}x y: 1\r\n\r\n`, 'invalid header token'],
  [`${PUT_A}content-length: -5\r\n\r\n`, 'invalid character in Content-Length'],
  [`${PUT_A}content-length: 1\r\ncontent-length: 2\r\n\r\nab`, 'duplicate Content-Length'],
  [`${PUT_A}transfer-encoding: chunked\r\n\r\nzz\r\n`, 'invalid character in chunk size']
])('a parser error is returned with its cause: %j', async (text, cause) => {
  const response = await send(text)
  expect(response.status).toBe(400)
  expect(response.text).toContain(cause)
  expect(response.text).toMatch(/^cache-control: no-store\r$/m)
})

test('Transfer-Encoding is case-insensitive', async () => {
  const head = rawRequest('PUT /v1/kv/a', `transfer-encoding: CHUNKED\r\n${CLOSE}`)
  expect((await send(`${head}1\r\nv\r\n0\r\n\r\n`)).status).toBe(200)
})

test('the time spent reading the body counts toward the timeout', async () => {
  const slow = new RawHttp(server.url)
  const head = 'host: localhost\r\ncontent-length: 9\r\n\r\n'
  slow.write(`PUT /v1/kv/a?timeout=200 HTTP/1.1\r\n${head}abc`)
  await poll(() => slow.statuses).toEqual([503])
  expect(slow.text).toContain('"code":"unavailable"')
  expect(slow.text).toContain('"outcome":"not_applied"')
  // The rest of the late body is discarded, and the connection stays usable.
  slow.write('defghi')
  slow.write(`PUT /v1/kv/b?timeout=60000 HTTP/1.1\r\n${head}abc`)
  // Wait until the PUT has started. The other request in progress is the scrape.
  const scrape = async (): Promise<string> => (await fetch(new URL('/metrics', server.url))).text()
  await poll(scrape).toContain('keymesh_http_requests_inside 2\n')
  await new Promise((resolve) => setTimeout(resolve, 50))
  slow.write(`defghi${rawRequest('GET /livez', CLOSE)}`)
  await slow.end()
  expect(slow.statuses).toEqual([503, 200, 200])
  expect([...backend.table.keys()]).toEqual(['b'])
  expect(backend.timeouts[0]).toBeLessThanOrEqual(59_960)
})

test('either of two tokens is accepted', () => {
  const check = createAccessCheck('0.0.0.0', ['new', 'old'])
  const codeFor = (token: string) => check({ authorization: `Bearer ${token}` }, '/')?.code
  expect(['new', 'old', 'new,old'].map(codeFor)).toEqual([undefined, undefined, 'unauthenticated'])
})

test('the origin loopback stands for the pages of this machine, and no others', () => {
  const local = [
    'http://localhost:5173',
    'https://127.0.0.1',
    'http://[::1]:1',
    'http://a.localhost'
  ]
  const others = [
    'null',
    'http://localhost.example',
    'http://127.0.0.1.example',
    'http://xlocalhost'
  ]
  const allowedBy = (value: string) => [...local, ...others].filter(originsOf([value]).includes)
  expect(allowedBy('loopback')).toEqual(local)
  expect(allowedBy('http://localhost:5173')).toEqual(['http://localhost:5173'])
})

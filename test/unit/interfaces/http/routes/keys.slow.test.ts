import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../../src/base/platform/logger.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import { STARTING_BACKEND } from '../../../../../src/interfaces/backend/backend.ts'
import { API } from '../../../../../src/interfaces/http/api/table.ts'
import { headerReader } from '../../../../../src/interfaces/http/request.ts'
import { matchesRevision } from '../../../../../src/interfaces/http/routes/key-responses.ts'
import { conditionOf } from '../../../../../src/interfaces/http/routes/keys.ts'
import { type HttpServer, startHttpServer } from '../../../../../src/interfaces/http/server.ts'
import {
  codeOf,
  type HttpResponse,
  messageOf,
  type RequestParts,
  sendRequest
} from '../../../../support/http/http-client.ts'
import { CLOSE, RawHttp, rawRequest } from '../../../../support/http/raw-http.ts'
import { FakeBackend, startTestServer } from '../fake-backend.ts'

let server: HttpServer
let backend: FakeBackend

async function open(token?: string): Promise<HttpServer> {
  const opened = await startHttpServer({
    address: { host: '127.0.0.1', port: 0 },
    token,
    logger: silentLogger
  })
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

const send = (line: string, parts?: RequestParts): Promise<HttpResponse> =>
  sendRequest(server.url, line, parts)
const revisionInfo = ({ status, headers }: HttpResponse): unknown[] => [
  status,
  headers.etag,
  headers['keymesh-revision'],
  headers['keymesh-expires-in']
]

test('responses about an existing key include its revision and TTL', async () => {
  const actual: unknown[][] = []
  for (const [line, parts] of [
    ['PUT /v1/kv/n', { body: '1' }],
    ['PUT /v1/kv/n?ttl=1500', { body: '2' }],
    ['GET /v1/kv/n'],
    ['HEAD /v1/kv/n'],
    ['GET /v1/kv/n', { headers: { 'if-none-match': '"2"' } }],
    ['HEAD /v1/kv/n', { headers: { 'if-none-match': '*' } }],
    ['POST /v1/kv/n/touch', { body: '{"ttl":99}' }],
    ['POST /v1/kv/n/increment', { body: '{"by":3}' }],
    ['POST /v1/kv/n/touch', { body: '{"ttl":null}' }],
    ['PUT /v1/kv/n', { body: 'x', headers: { 'if-match': '"9"' } }]
  ] as [string, RequestParts?][]) {
    actual.push(revisionInfo(await send(line, parts)))
  }
  expect(actual).toEqual([
    [200, '"1"', '1', undefined],
    [200, '"2"', '2', '1500'],
    [200, '"2"', '2', '1500'],
    [200, '"2"', '2', '1500'],
    [304, '"2"', '2', '1500'],
    [304, '"2"', '2', '1500'],
    [200, '"3"', '3', '99'],
    [200, '"4"', '4', '99'],
    [200, '"5"', '5', undefined],
    [412, '"5"', '5', undefined]
  ])
})

test('responses about a missing key include no revision or TTL', async () => {
  for (const line of [
    'GET /v1/kv/a',
    'HEAD /v1/kv/a',
    'POST /v1/kv/a/touch',
    'DELETE /v1/kv/a',
    'PUT /v1/kv/a'
  ]) {
    const headers = line.startsWith('PUT') ? { 'if-match': '"3"' } : {}
    const body = line.startsWith('POST') ? { body: '{"ttl":1}' } : {}
    const response = await send(line, { headers, ...body })
    expect(revisionInfo(response)).toEqual([response.status, undefined, undefined, undefined])
  }
})

test('HEAD returns the headers of GET, including Content-Length', async () => {
  await send('PUT /v1/kv/a', { body: 'value' })
  const [get, head] = [await send('GET /v1/kv/a'), await send('HEAD /v1/kv/a')]
  const { date: _, ...actual } = get.headers
  expect(head.headers).toMatchObject(actual)
  expect([head.headers['content-length'], head.bytes.length]).toEqual(['5', 0])
  for (const path of ['/v1/cluster', '/openapi.json', '/livez', '/readyz']) {
    const other = await send(`HEAD ${path}`)
    expect([path, other.text, other.status]).toEqual([path, '', (await send(`GET ${path}`)).status])
  }
})

// The key is at revision 1.
const CONDITIONS: [line: string, headers: Record<string, string>, status: number][] = [
  ['PUT /v1/kv/a', { 'if-match': '"1"' }, 200],
  ['PUT /v1/kv/a', { 'if-match': '"2"' }, 412],
  ['PUT /v1/kv/a', { 'if-match': '"0"' }, 412],
  ['PUT /v1/kv/a', { 'if-match': '*' }, 400],
  ['PUT /v1/kv/a', { 'if-match': 'W/"1"' }, 400],
  ['PUT /v1/kv/a', { 'if-match': '"1", "2"' }, 400],
  ['PUT /v1/kv/a', { 'if-none-match': '*' }, 412],
  ['PUT /v1/kv/a', { 'if-none-match': '"1"' }, 400],
  ['PUT /v1/kv/b', { 'if-none-match': '*' }, 200],
  ['PUT /v1/kv/b', { 'if-match': '"0"' }, 200],
  ['PUT /v1/kv/b', { 'if-match': '"1"' }, 412],
  ['DELETE /v1/kv/a', { 'if-match': '"1"' }, 200],
  ['DELETE /v1/kv/a', { 'if-match': '"2"' }, 412],
  ['DELETE /v1/kv/b', { 'if-match': '"2"' }, 412],
  ['DELETE /v1/kv/a', { 'if-none-match': '*' }, 400],
  ['POST /v1/kv/a/increment', { 'if-match': '"1"' }, 200],
  ['POST /v1/kv/a/increment', { 'if-match': '"2"' }, 412],
  ['POST /v1/kv/a/increment', { 'if-none-match': '*' }, 412],
  ['POST /v1/kv/b/increment', { 'if-none-match': '*' }, 200],
  ['POST /v1/kv/a/touch', { 'if-match': '"1"' }, 200],
  ['POST /v1/kv/a/touch', { 'if-match': '"2"' }, 412],
  ['POST /v1/kv/a/touch', { 'if-none-match': '*' }, 400],
  ['GET /v1/kv/a', { 'if-none-match': '"1"' }, 304],
  ['GET /v1/kv/a', { 'if-none-match': 'W/"7", W/"1"' }, 304],
  ['GET /v1/kv/a', { 'if-none-match': '"2"' }, 200],
  ['GET /v1/kv/a', { 'if-match': '"1"' }, 400],
  ['GET /v1/kv/b', { 'if-none-match': '*' }, 404]
]

test.each(CONDITIONS)('%s with %j is %d', async (line, headers, status) => {
  await send('PUT /v1/kv/a', { body: '7' })
  const body = line.endsWith('touch') ? { body: '{"ttl":5}' } : {}
  const response = await send(line, { headers, ...body })
  expect(response.status).toBe(status)
  if (status === 412) expect(codeOf(response)).toBe('conflict')
  if (status > 399) expect(backend.table.get('a')?.revision).toBe(1)
  const revision = line.includes('/kv/a') ? '1' : undefined
  if (status === 412) expect(response.headers['keymesh-revision']).toBe(revision)
})

test('a conflict and not_a_number name their key', async () => {
  await send('PUT /v1/kv/a', { body: 'text' })
  const responses = [
    await send('PUT /v1/kv/a', { headers: { 'if-none-match': '*' } }),
    await send('POST /v1/kv/a/increment')
  ]
  expect(responses.map(({ bytes }) => JSON.parse(String(bytes)).error)).toMatchObject([
    { code: 'conflict', key: 'a' },
    { code: 'not_a_number', key: 'a' }
  ])
})

test('a TTL with a fraction is rounded up', async () => {
  const responses = [
    await send('PUT /v1/kv/a?ttl=60000.25'),
    await send('POST /v1/kv/a/touch', { body: '{"ttl":70000.25}' })
  ]
  const ttls = responses.map(({ headers }) => headers['keymesh-expires-in'])
  expect(ttls).toEqual(['60001', '70001'])
})

test('a repeated If-Match is rejected, and a late one is not dropped', async () => {
  const url = new URL('/v1/kv/a', server.url)
  const headers = new Headers([
    ['if-match', '"0"'],
    ['if-match', '"1"']
  ])
  const twice = await fetch(url, { method: 'PUT', headers })
  expect(twice.status).toBe(400)
  // Some versions of Node.js drop all headers after the first 2,000.
  const connection = new RawHttp(server.url)
  connection.write(
    rawRequest('PUT /v1/kv/a', `${'x:y\r\n'.repeat(2_100)}if-match: "9"\r\n${CLOSE}`, 'v')
  )
  await connection.end()
  expect(connection.statuses).toEqual([412])
})

test.each([
  ['/v1/kv/a/b', 'a/b'],
  ['/v1/kv/a%2Fb', 'a/b'],
  ['/v1/kv/%00', '\0'],
  ['/v1/kv/a%25%2e', 'a%.'],
  ['/v1/kv/...', '...'],
  ['/v1/kv/a/../b/./', 'a/../b/./'],
  ['/v1/kv//', '/'],
  ['/v1/kv/%C3%A4', 'ä'],
  ['/v1/kv/a;b=c&d+e~f', 'a;b=c&d+e~f'],
  ['/v1/kv/increment', 'increment'],
  ['/v1/kv/a/increment', 'a/increment'],
  ['/v1/kv/Lg?encoding=base64url', '.'],
  ['/v1/kv/Li4?encoding=base64url', '..'],
  ['/v1/kv/w6Q?encoding=base64url', 'ä']
])('%s is the key %j', async (path, key) => {
  expect((await send(`PUT ${path}`, { body: 'v' })).status).toBe(200)
  expect([...backend.table.keys()]).toEqual([Buffer.from(key).toString('latin1')])
  const encoded = Buffer.from(key).toString('base64url')
  const other = `/v1/kv/${encoded}?encoding=base64url`
  expect(await send(`GET ${other}`)).toMatchObject({ status: 200, text: 'v' })
  expect(
    (await send(`POST ${path.replace(/\?|$/, '/touch$&')}`, { body: '{"ttl":5}' })).status
  ).toBe(200)
  expect((await send(`DELETE ${other}`)).text).toContain('"existed":true')
})

test('a key may have 4,096 bytes even if all are percent-encoded', async () => {
  const path = `/v1/kv/${'%6B'.repeat(4_096)}`
  expect((await send(`PUT ${path}`, { body: 'v' })).status).toBe(200)
  expect((await send(`GET ${path}`)).text).toBe('v')
  for (const line of [`PUT ${path}k`, `GET /v1/kv/${'k'.repeat(4_097)}`, `DELETE ${path}%6B`]) {
    const response = await send(line)
    expect([response.status, codeOf(response)]).toEqual([413, 'too_large'])
  }
})

test.each([
  ['GET /v1/kv/%', /two hex digits/],
  ['GET /v1/kv/..', /encoding=base64url/],
  ['GET /v1/kv/%ff', /not UTF-8/],
  ['GET /v1/kv/?timeout=5', /at least 1 byte/],
  ['POST /v1/kv//increment', /at least 1 byte/],
  ['GET /v1/kv/a?timeout=0', /timeout must be a whole number of milliseconds from 1 to 600000/],
  ['GET /v1/kv/a?timeout=600001', /timeout must be/],
  ['GET /v1/kv/a?timeout=', /timeout must be/],
  ['GET /v1/kv/a?timeout=5&timeout=5', /timeout is given twice/],
  ['GET /v1/kv/a?ttl=5', /unknown query parameter "ttl"; this endpoint accepts: timeout, encoding/],
  ['GET /v1/kv/a?Timeout=5', /unknown query parameter "Timeout"/],
  ['GET /v1/kv/a?encoding=hex', /encoding must be base64url/],
  ['PUT /v1/kv/a?ttl=0', /ttl must be/],
  ['PUT /v1/kv/a?ttl=5&keepTtl=true', /keepTtl and ttl cannot be combined/],
  ['PUT /v1/kv/a?lease=true&keepTtl=true', /keepTtl and lease cannot be combined/],
  ['PUT /v1/kv/a?tll=5', /unknown query parameter "tll"/],
  ['DELETE /v1/kv/a?ttl=5', /unknown query parameter "ttl"/],
  ['GET /v1/cluster?x=1', /unknown query parameter "x"; this endpoint accepts: timeout/],
  ['GET /openapi.json?timeout=x', /timeout must be/],
  ['POST /v1/kv/a/touch', /the body lacks the field "ttl"/]
])('%s is an invalid argument: %s', async (line, message) => {
  const response = await send(line)
  expect([response.status, codeOf(response)]).toEqual([400, 'invalid_argument'])
  expect(messageOf(response)).toMatch(message)
  expect(backend.timeouts).toEqual([])
})

test.each([
  ['{"ttl":0}', /ttl must be a number of milliseconds from 1 to 31622400000000 or null, not 0/],
  ['{"ttl":"5"}', /ttl must be/],
  ['{"ttl":5,"value":1}', /unknown field "value"/],
  ['5', /not a JSON object/],
  ['{"ttl":', /not JSON/]
])('a touch with the body %s is rejected', async (body, message) => {
  const response = await send('POST /v1/kv/a/touch', { body })
  expect(response.status).toBe(400)
  expect(messageOf(response)).toMatch(message)
})

test('the minimum and maximum timeouts are accepted', async () => {
  await send('GET /v1/kv/a?timeout=1')
  await send('GET /v1/kv/a?timeout=600000')
  expect(backend.timeouts).toEqual([1, 600_000])
})

test.each([
  'OPTIONS /v1/kv/a',
  'OPTIONS /',
  'PATCH /v1/kv/a',
  'POST /v1/kv/a',
  'TRACE /v1/kv/a',
  'PROPFIND /v1/kv/a',
  'QUERY /v1/kv/a',
  'PURGE /v1/kv/a',
  'HEAD /v1/kvs',
  'DELETE /livez',
  'GET /v1/kvs/a',
  'GET /V1/kv/a',
  'GET //v1/kv/a',
  'GET /livez/',
  'GET /%6Civez'
])('%s returns unknown_route', async (line) => {
  const response = await send(line)
  expect(response.status).toBe(404)
  if (!line.startsWith('HEAD')) expect(codeOf(response)).toBe('unknown_route')
  expect(response.headers.allow).toBeUndefined()
})

function throwError(): never {
  throw new Error('injected error')
}

test('each error code of the key endpoints reaches the client', async () => {
  const codes = new Set<string>()
  const collectCode = async (line: string, parts?: RequestParts): Promise<void> => {
    codes.add(codeOf(await send(line, parts)))
  }
  await collectCode('GET /v1/kv/a?x')
  await collectCode('GET /v1/kv/a')
  await collectCode('GET /v1')
  await collectCode('GET /v1/kv/a', { headers: { 'sec-fetch-site': 'cross-site' } })
  await send('PUT /v1/kv/a', { body: 'text' })
  await collectCode('POST /v1/kv/a/increment')
  await collectCode('PUT /v1/kv/a', { headers: { 'if-none-match': '*' } })
  await collectCode('PUT /v1/kv/a', { body: new Uint8Array(1024 * 1024 + 1) })
  const secured = await open('secret')
  codes.add(codeOf(await sendRequest(secured.url, 'GET /v1/kv/a')))
  await secured.stop(0)
  // These failures come from the backend.
  for (const code of ['overloaded', 'unavailable', 'timeout', 'unknown_outcome'] as const) {
    backend.forcedFailure = failure(
      code,
      'because',
      code === 'unknown_outcome' ? 'unknown' : 'not_applied'
    )
    await collectCode(code === 'timeout' ? 'GET /v1/kv/a' : 'PUT /v1/kv/a')
  }
  server.serve({ ...STARTING_BACKEND, call: throwError })
  await collectCode('GET /v1/kv/a')
  expect([...codes].sort()).toEqual([
    'conflict',
    'forbidden',
    'internal',
    'invalid_argument',
    'not_a_number',
    'not_found',
    'overloaded',
    'timeout',
    'too_large',
    'unauthenticated',
    'unavailable',
    'unknown_outcome',
    'unknown_route'
  ])
})

test('a bad token gets 401 with WWW-Authenticate, except on probes', async () => {
  const secured = await open('secret')
  for (const authorization of [
    '',
    'secret',
    'Bearer',
    'Bearer secret2',
    'Bearer secre',
    'Basic x'
  ]) {
    const response = await sendRequest(secured.url, 'GET /v1/kv/a', { headers: { authorization } })
    expect([response.status, codeOf(response)]).toEqual([401, 'unauthenticated'])
    expect(response.headers['www-authenticate']).toBe('Bearer')
  }
  const basic = { authorization: `Basic ${btoa('any:secret')}` }
  const refusal = await fetch(new URL('/v1/kv/a', secured.url), { headers: basic })
  expect(await refusal.text()).toContain('Authorization: Bearer TOKEN')
  const headers = { authorization: 'bearer secret' }
  expect((await sendRequest(secured.url, 'GET /v1/kv/a', { headers })).status).toBe(404)
  for (const path of ['/livez', '/healthz', '/readyz']) {
    expect((await sendRequest(secured.url, `GET ${path}`)).status).toBe(200)
  }
  expect((await sendRequest(secured.url, 'GET /openapi.json')).status).toBe(401)
  await secured.stop(0)
})

test('every endpoint in /openapi.json is routed', async () => {
  const { paths } = JSON.parse((await send('GET /openapi.json')).text) as {
    readonly paths: Readonly<Record<string, object>>
  }
  const lines = Object.entries(paths).flatMap(([path, operations]) =>
    Object.keys(operations).map((method) => `${method.toUpperCase()} ${path}`)
  )
  expect(lines.length).toBeGreaterThan(10)
  for (const line of lines.map((one) => one.replace(/\{[a-z]+\}/, 'some%20key'))) {
    const response = await send(line)
    expect(response.text, line).not.toContain('"code":"unknown_route"')
    if (line.startsWith('HEAD'))
      expect((await send(line.replace('HEAD', 'GET'))).status).toBe(response.status)
  }
})

const TTL = 'ttl must be a number of milliseconds from 1 to 31622400000000'

test.each([
  ['PUT /v1/kv/a?ttl=1h30m', `${TTL}; '1h30m' is not a number`],
  ['PUT /v1/kv/a?ttl=', `${TTL}; '' is not a number`],
  ['PUT /v1/kv/a?ttl=0', `${TTL}; 0 is too small`],
  ['PUT /v1/kv/a?ttl=-5', `${TTL}; -5 is too small`],
  ['PUT /v1/kv/a?ttl=31622400000001', `${TTL}; 31622400000001 is too large`],
  ['PUT /v1/kv/a?ttl=99999999999999999999', `${TTL}; 99999999999999999999 is too large`],
  ['GET /v1/kv/a?timeout=5s', "milliseconds from 1 to 600000; '5s' is not a whole number"],
  ['GET /v1/kv?limit=10001', 'entries from 1 to 10000; 10001 is too large'],
  ['GET /v1/kv/a?consistency=weak', "strong, session or eventual, not 'weak'"]
])('the error for %s names the value and what is expected', async (line, message) => {
  expect(messageOf(await send(line))).toContain(message)
})

test.each([
  ['if-match', '17', `with its double quotes (such as "17"), not '17'`],
  ['if-match', 'W/"17"', `not 'W/"17"'`],
  ['if-match', '"9999999999999999"', '"9999999999999999" is too large'],
  ['keymesh-fence-token', 'abc', "'abc' is not a whole number"],
  ['keymesh-fence-token', '0', '0 is too small'],
  ['idempotency-key', 'x'.repeat(129), `bytes of text, not '${'x'.repeat(64)}…' (129 characters)`],
  ['content-range', 'bytes 5-8/9', "Content-Range (sent as 'bytes 5-8/9')"]
])('the error for the header %s names the value (%#)', async (name, value, message) => {
  const response = await send('PUT /v1/kv/a', { headers: { [name]: value } })
  expect(messageOf(response)).toContain(message)
})

const read = headerReader(API.put.headers, [])

test('a write condition is one strong ETag or the absence of the key', () => {
  expect(conditionOf(read({}))).toEqual({})
  expect(conditionOf(read({ 'if-match': '"17"' }))).toEqual({ ifRevision: 17 })
  expect(conditionOf(read({ 'if-match': '"0"' }))).toEqual({ ifRevision: 0 })
  expect(conditionOf(read({ 'if-none-match': '*' }))).toEqual({ ifRevision: 0 })
})

test.each(['17', '*', '"01"', '"00"', 'W/"17"', '"1", "2"', '"x"', '"9999999999999999"', ''])(
  'If-Match: %s is rejected',
  (header) => {
    expect(() => conditionOf(read({ 'if-match': header }))).toThrow(/If-Match must be/)
  }
)

test.each(['"17"', '', '**', '*, "1"'])('a write rejects If-None-Match: %s', (header) => {
  expect(() => read({ 'if-none-match': header })).toThrow(
    'If-None-Match must be "*" in a write request'
  )
})

test('a read accepts several ETags, including weak ones', () => {
  expect(matchesRevision('"1", W/"17"', 17)).toBe(true)
  expect(matchesRevision('*', 17)).toBe(true)
  expect(matchesRevision('"1", "7"', 17)).toBe(false)
})

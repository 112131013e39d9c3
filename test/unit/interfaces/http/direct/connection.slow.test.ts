import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../../src/base/platform/logger.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import { startHttpServer } from '../../../../../src/interfaces/http/server.ts'
import { poll, rawRequest } from '../../../../support/http/raw-http.ts'
import { FakeBackend } from '../fake-backend.ts'

const TOKEN = 'authorization: Bearer secret\r\n'
/** Node.js accepts a header without a space, but the direct path then leaves the connection. */
const NEVER_DIRECT = 'x:y\r\n'

/** Starts a server, and opens a connection whose first request has been answered. */
async function open(firstHead = '', token: string | undefined = undefined) {
  const backend = new FakeBackend()
  const address = { host: '127.0.0.1', port: 0 }
  const server = await startHttpServer({ address, token, logger: silentLogger })
  server.serve(backend)
  onTestFinished(() => server.stop(0))
  const socket = connect({ host: address.host, port: Number(server.url.port), noDelay: true })
  let received = ''
  socket.setEncoding('latin1').on('data', (text) => {
    received += text
  })
  const next = async () => {
    while (!received.includes('\r\n\r\n')) await once(socket, 'data')
    const start = received.indexOf('\r\n\r\n') + 4
    const head = received.slice(0, start).replace(/Date: .* GMT/, 'Date')
    const end = start + Number(/content-length: (\d+)/.exec(head)?.[1] ?? 0)
    while (received.length < end) await once(socket, 'data')
    const body = received.slice(start, end)
    received = received.slice(end)
    return { status: Number(head.slice(9, 12)), lines: head.split('\r\n').sort(), body }
  }
  const send = (text: string) => {
    socket.write(text, 'latin1')
    return next()
  }
  const metric = async (name: string) => {
    const headers = { authorization: 'Bearer secret' }
    const text = await (await fetch(new URL('/metrics', server.url), { headers })).text()
    return text.split('\n').filter((line) => line.startsWith(`keymesh_http_${name}`))
  }
  const direct = async () => Number((await metric('direct'))[0]?.split(' ')[1])
  await send(rawRequest('GET /livez', firstHead))
  return { server, backend, socket, send, next, metric, direct }
}

const DIRECT = [
  rawRequest('GET /v1/kv/a'),
  rawRequest('PUT /v1/kv/a', 'X-Request-Id: r1\r\n', '\x00\xff\r\n\r\n'),
  rawRequest('GET /v1/kv/a', 'Connection: Keep-Alive\r\n'),
  rawRequest('GET /v1/kv/a', 'if-none-match: "1"\r\n'),
  rawRequest('GET /v1/kv/YQ?encoding=base64url&consistency=eventual'),
  rawRequest('PUT /v1/kv/a', 'if-none-match: *\r\n', 'x'),
  rawRequest('PUT /v1/kv/a?ttl=5000', 'if-match: "1"\r\n', 'x'.repeat(9_000)),
  rawRequest('GET /v1/kv/a?timeout=70'),
  rawRequest('PUT /v1/kv/%C3%BC/increment'),
  rawRequest('GET /v1/kv/%C3%BC/increment'),
  rawRequest('DELETE /v1/kv/a', 'if-match: "1"\r\n'),
  rawRequest('DELETE /v1/kv/a'),
  rawRequest('DELETE /v1/kv/a')
]
const OTHERS = [
  rawRequest('GET /v1/kv/'),
  rawRequest('GET /v1/kv/%zz'),
  rawRequest('GET /v1/kv/a?nonsense=1'),
  rawRequest('GET /v1/kv/a?consistency=session'),
  rawRequest('GET /v1/kv/a', 'keymesh-session: 1.0123456789abcdef.2-5\r\n'),
  rawRequest('GET /v1/kv/a', 'origin: http://other.test\r\n'),
  rawRequest('PUT /v1/kv/a', 'content-range: bytes 0-0/2\r\n', 'x'),
  rawRequest('PUT /v1/kv/a', 'keymesh-fence-key: l\r\nkeymesh-fence-token: 1\r\n', 'x'),
  rawRequest('PUT /v1/kv/a', 'idempotency-key: k\r\n', '1'),
  rawRequest('POST /v1/kv/a/increment')
]

test('both paths make the same calls, send the same responses and count the same', async () => {
  const [fast, general] = [await open(), await open(NEVER_DIRECT)]
  for (const request of [...DIRECT, ...OTHERS, ...DIRECT]) {
    expect(await fast.send(request), request).toEqual(await general.send(request))
  }
  const faults: Partial<FakeBackend>[] = [
    { forcedFailure: failure('overloaded', 'Grüße') },
    { forcedError: new Error('a bug') }
  ]
  for (const fault of faults) {
    for (const { backend } of [fast, general]) Object.assign(backend, fault)
    const request = rawRequest('GET /v1/kv/a', 'x-request-id: r2\r\n')
    expect(await fast.send(request)).toEqual(await general.send(request))
  }
  expect(fast.backend.operations).toEqual(general.backend.operations)
  expect(fast.backend.traces).toEqual(general.backend.traces)
  expect(fast.backend.timeouts).toContain(70)
  expect(await fast.metric('requests_')).toEqual(await general.metric('requests_'))
  expect(await fast.direct()).toBe(2 * DIRECT.length + faults.length)
  expect(await general.direct()).toBe(0)
})

test('every request needs the token', async () => {
  const { send, direct } = await open(TOKEN, 'secret')
  expect((await send(rawRequest('PUT /v1/kv/a', TOKEN))).status).toBe(200)
  expect((await send(rawRequest('PUT /v1/kv/a'))).status).toBe(401)
  expect(await direct()).toBe(1)
})

const INNER = rawRequest('PUT /v1/kv/inner')

test.each([
  [`content-length: ${INNER.length}\r\n\r\n`, ''],
  [`transfer-encoding: chunked\r\n\r\n${INNER.length.toString(16)}\r\n`, '\r\n0\r\n\r\n']
])('a body that arrives after its response is not run as a request: %j', async (head, tail) => {
  const { send, socket, backend, direct } = await open()
  expect((await send(`PUT /nowhere HTTP/1.1\r\nhost: localhost\r\n${head}`)).status).toBe(404)
  socket.write(INNER)
  expect(await direct()).toBe(0)
  expect((await send(tail + rawRequest('GET /v1/kv/inner'))).status).toBe(404)
  expect(backend.table.size).toBe(0)
})

test.each([
  'host: other\r\n',
  'content-length: 0\r\ncontent-length: 0\r\n',
  'content-length: +0\r\n',
  'content-length : 0\r\n',
  'a: b\nc: d\r\n',
  'expect: nothing\r\n'
])('a head with %j is rejected', async (head) => {
  const { send } = await open()
  expect((await send(rawRequest('PUT /v1/kv/a', head))).status).toBe(400)
})

test.each(['', 'idempotency-key: k\r\n'])('requests wait for a write with %j', async (head) => {
  const { socket, backend, next, direct } = await open()
  backend.isPaused = true
  socket.write(rawRequest('PUT /v1/kv/a', head, 'new'))
  await poll(() => backend.pending.length).toBe(1)
  backend.isPaused = false
  socket.write(rawRequest('GET /v1/kv/a'))
  expect(await direct()).toBe(0)
  socket.write(rawRequest('GET /livez'))
  backend.complete(0)
  for (const body of ['{"revision":1}', 'new', '{"live":true}']) {
    expect((await next()).body).toBe(body)
  }
})

test('a half-closed connection is probed, answered and closed', async () => {
  const { socket, backend, next, direct } = await open()
  backend.isPaused = true
  const closed = once(socket, 'close')
  socket.end(rawRequest('PUT /v1/kv/a'))
  expect((await next()).status).toBe(102)
  backend.complete(0)
  await poll(async () => (await next()).status).toBe(200)
  await closed
  expect(await direct()).toBe(1)
})

test('a reset cancels the call', async () => {
  const { socket, backend, metric } = await open()
  backend.isPaused = true
  socket.write(rawRequest('GET /v1/kv/a'))
  await poll(() => backend.pending.length).toBe(1)
  socket.resetAndDestroy()
  await poll(() => backend.cancelCount).toBe(1)
  expect(await metric('requests_total{call="get",status="499",code=""} 1')).toHaveLength(1)
})

test('a stopping server finishes the running request, and closes after the next', async () => {
  const { server, socket, backend, next } = await open()
  const idle = connect(Number(server.url.port), '127.0.0.1').resume()
  await once(idle, 'connect')
  backend.isPaused = true
  socket.write(rawRequest('PUT /v1/kv/a'))
  await poll(() => backend.pending.length).toBe(1)
  socket.write(rawRequest('GET /v1/kv/a'))
  const stopped = server.stop(15_000)
  await once(idle, 'close')
  backend.isPaused = false
  backend.complete(0)
  expect((await next()).status).toBe(200)
  expect((await next()).lines).toContain('connection: close')
  await stopped
})

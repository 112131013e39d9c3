import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { Connections } from '../../../../src/interfaces/http/connections.ts'
import { RequestPipeline } from '../../../../src/interfaces/http/pipeline.ts'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'
import { type FakeBackend, startTestServer } from './fake-backend.ts'

let server: HttpServer
let backend: FakeBackend

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
})

afterEach(async () => {
  for (const { socket } of halfOpenClients.splice(0)) socket.destroy()
  await server.stop(0)
})

const halfOpenClients: HalfOpenClient[] = []

/** A client that keeps its side of the connection open after the server closes. */
class HalfOpenClient {
  text = ''
  errorCode = ''
  readonly socket: Socket

  constructor() {
    this.socket = connect({
      port: Number(server.url.port),
      host: '127.0.0.1',
      allowHalfOpen: true
    })
    halfOpenClients.push(this)
    this.socket.on('error', (error: Error & { code?: string }) => {
      this.errorCode = error.code ?? error.message
    })
    this.socket.on('data', (chunk: Buffer) => {
      this.text += chunk.toString()
    })
  }

  get statuses(): number[] {
    return [...this.text.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map((match) => Number(match[1]))
  }

  /** Resolves when the server has closed its side. */
  async end(): Promise<string> {
    await once(this.socket, 'end')
    return this.text
  }
}

const serverSockets = (): number =>
  process.getActiveResourcesInfo().filter((name) => name === 'TCPServerWrap').length

test('a stopping server serves one more request per connection', async () => {
  const working = new RawHttp(server.url)
  working.write(rawRequest('GET /livez'))
  const late = new RawHttp(server.url)
  await poll(() => working.statuses).toEqual([200])
  const stopped = server.stop(3_000)
  const racing = new RawHttp(server.url)
  racing.write(rawRequest('PUT /v1/kv/a', '', 'v'))
  await poll(serverSockets).toBe(0)
  late.write(rawRequest('GET /livez'))
  working.write(rawRequest('GET /livez'))
  expect(await working.end()).toMatch(/connection: close/i)
  expect(working.statuses).toEqual([200, 200])
  await Promise.all([late.end(), racing.end()])
  expect([...late.statuses, ...racing.statuses]).toEqual([200, 200])
  await stopped
})

test('no connection established before a stop is reset', async () => {
  const clients = Array.from({ length: 100 }, () => new HalfOpenClient())
  for (const client of clients) client.socket.write(rawRequest('GET /livez'))
  await once(clients[0]?.socket as Socket, 'connect')
  const stopped = server.stop(3_000)
  await Promise.all(clients.map((client) => client.end()))
  expect(new Set(clients.map(({ errorCode }) => errorCode))).toEqual(new Set(['']))
  expect(new Set(clients.flatMap(({ statuses }) => statuses))).toEqual(new Set([200]))
  for (const { socket } of clients) socket.end()
  await stopped
})

test('a keep-alive response during a stop does not delay the stop', async () => {
  const client = new HalfOpenClient()
  client.socket.write(rawRequest('PUT /v1/kv/a', 'content-length: 2\r\n'))
  client.socket.write('v')
  const idle = new HalfOpenClient()
  idle.socket.write(rawRequest('GET /livez'))
  await poll(() => idle.statuses).toEqual([200])
  const startedAt = performance.now()
  const stopped = server.stop(10_000)
  await idle.end()
  idle.socket.end()
  client.socket.write('w')
  await client.end()
  expect(client.statuses).toEqual([200])
  client.socket.end()
  await stopped
  expect(performance.now() - startedAt).toBeLessThan(5_000)
})

test('a request after the server has closed its side does not run', async () => {
  const client = new HalfOpenClient()
  await once(client.socket, 'connect')
  const startedAt = performance.now()
  const stopped = server.stop(3_000)
  await client.end()
  client.socket.write(rawRequest('PUT /v1/kv/a', '', 'v'))
  await stopped
  expect(performance.now() - startedAt).toBeLessThan(2_500)
  expect([client.text, backend.table.size, backend.timeouts]).toEqual(['', 0, []])
})

test('a client that sends all of a rejected body still gets the response', async () => {
  const body = 'x'.repeat(24 * 1024 * 1024)
  for (const [head, status] of [
    ['', 413],
    ['if-match: x\r\n', 400]
  ] as const) {
    const client = new HalfOpenClient()
    client.socket.pause()
    const sent = new Promise((resolve) =>
      client.socket.write(rawRequest('PUT /v1/kv/a', `${CLOSE}${head}`, body), resolve)
    )
    await sent
    client.socket.resume()
    expect(await client.end()).toMatch(/connection: close/i)
    expect([client.errorCode, client.statuses]).toEqual(['', [status]])
  }
})

test('a client that ignores a graceful close is disconnected', async () => {
  const accepted: Socket[] = []
  const onAccepted = (message: unknown): void => {
    accepted.push((message as { socket: Socket }).socket)
  }
  subscribe('net.server.socket', onAccepted)
  const invalidRequests = [
    'nonsense\r\n\r\n',
    `CONNECT a:1 HTTP/1.1\r\nhost: a\r\n\r\n${'x'.repeat(9_000)}`
  ]
  const clients = invalidRequests.map((text) => {
    const client = new HalfOpenClient()
    client.socket.write(text)
    return client
  })
  await Promise.all(clients.map((client) => client.end()))
  expect(clients.map(({ statuses }) => statuses)).toEqual([[400], [404]])
  unsubscribe('net.server.socket', onAccepted)
  expect(accepted).toHaveLength(clients.length)
  await poll(() => accepted.every((one) => one.destroyed)).toBe(true)
})

test('a malformed body after an early response gets no second response', async () => {
  const broken = [
    `${rawRequest('PUT /v1/kv/a?ttl=x', 'transfer-encoding: chunked\r\n')}1\r\na\r\nzz\r\n`,
    `${rawRequest('GET /v1/kv/a', 'transfer-encoding: chunked\r\n')}zz\r\n`,
    `${rawRequest('POST /nothing', 'transfer-encoding: chunked\r\n')}zz\r\n`
  ]
  const statuses = [[400], [404], [404]]
  for (const [i, text] of broken.entries()) {
    const client = new RawHttp(server.url)
    const head = text.indexOf('\r\n\r\n') + 4
    client.write(text.slice(0, head))
    await poll(() => client.statuses).toEqual(statuses[i])
    client.write(text.slice(head))
    await client.end()
    expect(client.statuses, text).toEqual(statuses[i])
  }
})

test('CONNECT is rejected after the responses to earlier requests', async () => {
  const client = new RawHttp(server.url)
  client.write(`${rawRequest('PUT /v1/kv/a', '', 'v')}${rawRequest('CONNECT localhost:80')}`)
  client.write(rawRequest('GET /v1/kv/a', CLOSE))
  expect(await client.end()).toContain('"code":"unknown_route"')
  expect(client.statuses).toEqual([200, 404])
})

test('the keep-alive timeout exceeds those of load balancers', async () => {
  const client = new RawHttp(server.url)
  client.write(rawRequest('GET /livez'))
  await poll(() => client.statuses).toEqual([200])
  const seconds = Number(/^keep-alive: timeout=(\d+)/im.exec(client.text)?.[1])
  expect(seconds).toBeGreaterThan(600)
  client.disconnect()
})

test('near the limit, the least recently used idle connection is closed', async () => {
  const order = new RequestPipeline()
  const server = createServer((request, response) => {
    order.enqueue(request, response, () => {
      if (request.url !== '/held') response.end()
    })
  })
  server.maxConnections = 8
  new Connections(server, order)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const url = new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  const clients: RawHttp[] = []
  const call = async (path: string): Promise<RawHttp> => {
    const client = new RawHttp(url)
    clients.push(client)
    client.write(rawRequest(`GET ${path}`))
    if (path !== '/held') await poll(() => client.statuses).toEqual([200])
    return client
  }
  await call('/held')
  const [first, second] = [await call('/'), await call('/')]
  for (let i = 0; i < 4; i++) await call('/')
  // Make `second` the least recently used idle connection.
  first.write(rawRequest('GET /'))
  await poll(() => first.statuses).toEqual([200, 200])
  await call('/')
  await second.end()
  for (let i = 0; i < 30; i++) await call('/')
  const held = clients[0] as RawHttp
  expect([held.isOpen, clients.filter(({ isOpen }) => isOpen).length]).toEqual([true, 7])
  for (const client of clients) client.disconnect()
  server.close()
})

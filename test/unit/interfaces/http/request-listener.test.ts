import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { expect, onTestFinished, test } from 'vitest'
import type { Logger } from '../../../../src/base/platform/logger.ts'
import { STARTING_BACKEND } from '../../../../src/interfaces/backend/backend.ts'
import { HttpAccess } from '../../../../src/interfaces/http/access/http-access.ts'
import type { Handler } from '../../../../src/interfaces/http/exchange.ts'
import { HttpMetrics } from '../../../../src/interfaces/http/metrics.ts'
import { RequestPipeline } from '../../../../src/interfaces/http/pipeline.ts'
import { originsOf } from '../../../../src/interfaces/http/request-checks.ts'
import { type Handlers, requestListener } from '../../../../src/interfaces/http/request-listener.ts'
import { CLOSE, poll, RawHttp, rawRequest } from '../../../support/http/raw-http.ts'

/** Serves `/v1/kv/KEY` with `get`. Returns the URL of a key, and the levels of the logged lines. */
async function serve(get: Handler) {
  const logged: string[] = []
  const logger: Logger = { log: (level) => void logged.push(level) }
  const backend = () => STARTING_BACKEND
  const trusted = originsOf([], undefined)
  const access = new HttpAccess(backend, '127.0.0.1', undefined, trusted)
  const listener = requestListener({
    pipeline: new RequestPipeline(),
    metrics: new HttpMetrics(),
    trusted,
    access,
    handlers: { get } as Handlers,
    ui: undefined,
    logger
  })
  const server = createServer(listener).listen(0, '127.0.0.1')
  onTestFinished(() => server.close().closeAllConnections())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  return { url: new URL(`http://127.0.0.1:${port}/v1/kv/a`), logged }
}

const BUG = new Error('a bug')
const endless = (): Readable => new Readable({ read() {} })

test.each<[string, Handler]>([
  [
    'throws',
    () => {
      throw BUG
    }
  ],
  ['rejects', () => Promise.reject(BUG)],
  ['later sends what JSON cannot hold', (_, reply) => void setImmediate(() => reply.send([1n]))],
  [
    'sends a stream that fails at once',
    (_, reply) => reply.type('text/plain').send(endless().destroy(BUG))
  ]
])('a handler that %s causes a logged 500', async (_, handler) => {
  const { url, logged } = await serve(handler)
  const response = await fetch(url)
  expect([response.status, logged]).toEqual([500, ['error']])
  expect(response.headers.get('content-type')).toBe('application/json; charset=utf-8')
  expect(await response.json()).toMatchObject({ error: { code: 'internal' } })
})

test('a failure in the middle of a response closes the connection', async () => {
  const body = endless()
  body.push('the beginning')
  const { url, logged } = await serve((_, reply) => reply.type('text/plain').send(body))
  const response = await fetch(url)
  body.destroy(BUG)
  await expect(response.text()).rejects.toThrow()
  expect([response.status, logged]).toEqual([200, ['error']])
})

test('a failure after a complete response leaves it intact', async () => {
  const { url, logged } = await serve((_, reply) => {
    reply.send({ first: true })
    throw BUG
  })
  expect([await (await fetch(url)).json(), logged]).toEqual([{ first: true }, ['error']])
})

test.each(['HEAD', 'GET'])('a stream is released if nobody reads it after %s', async (method) => {
  const body = endless()
  body.push('the beginning')
  const { url, logged } = await serve((_, reply) => reply.type('text/plain').send(body))
  const response = await fetch(url, { method })
  await response.body?.cancel()
  await poll(() => body.destroyed).toBe(true)
  expect([response.status, logged]).toEqual([200, []])
})

test.each([
  [302, true],
  [204, false],
  [304, false]
])('whether an empty %i has a Content-Length is %s, also for HEAD', async (status, hasLength) => {
  const { url } = await serve((_, reply) => reply.code(status).send())
  for (const method of ['GET', 'HEAD']) {
    const connection = new RawHttp(url)
    connection.write(rawRequest(`${method} ${url.pathname}`, CLOSE))
    const text = await connection.end()
    expect([connection.statuses, /content-length: 0/i.test(text)]).toEqual([[status], hasLength])
  }
})

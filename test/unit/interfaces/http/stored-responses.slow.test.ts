import { once } from 'node:events'
import { connect } from 'node:net'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { failure } from '../../../../src/base/protocol/errors.ts'
import type { HttpServer } from '../../../../src/interfaces/http/server.ts'
import { codeOf, type HttpResponse, sendRequest } from '../../../support/http/http-client.ts'
import { clusterMap, NOTHING_KNOWN, nodeRecord } from '../../../support/state/cluster-maps.ts'
import { type FakeBackend, startTestServer } from './fake-backend.ts'

const LOCK = { key: Buffer.from('job'), isInternal: false }

let server: HttpServer
let backend: FakeBackend

beforeEach(async () => {
  ;({ server, backend } = await startTestServer())
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const map = clusterMap(nodes, [['a'], ['b'], ['c']])
  backend.clusterView = { map, leaders: ['a', 'b', 'c'], ...NOTHING_KNOWN }
})
afterEach(() => server.stop(0))

function send(line: string, json?: object, key = 'one', more = {}): Promise<HttpResponse> {
  const headers = { 'idempotency-key': key, ...more }
  const body = json === undefined ? {} : { body: JSON.stringify(json) }
  return sendRequest(server.url, line, { headers, ...body })
}

async function resultOf(...parts: Parameters<typeof send>): Promise<unknown> {
  const response = await send(...parts)
  return response.status === 200 ? JSON.parse(response.text) : [response.status, codeOf(response)]
}

/** Counts acquires of user locks, excluding the pessimistic locks on idempotency keys. */
const acquireCount = (): number =>
  backend.locks.applied.filter((one) => one.type === 'acquire' && !one.isInternal).length

test('a retried acquire returns the same grant and renews it', async () => {
  const first = await send('POST /v1/locks/job', { ttl: 9_000, owner: 'Ada' })
  backend.now += 8_000
  const again = await send('POST /v1/locks/job', { ttl: 9_000, owner: 'Ada', wait: 7 })
  expect([again.status, again.text]).toEqual([200, first.text])
  expect(again.headers['keymesh-session']).toBe(first.headers['keymesh-session'])
  expect(backend.locks.view(LOCK)).toMatchObject({ holders: 1, held: { expiresInMs: 9_000 } })
  expect(acquireCount()).toBe(1)
  expect(await resultOf('POST /v1/locks/job', { ttl: 8_000, owner: 'Ada' })).toEqual([
    422,
    'idempotency_reused'
  ])
})

test('a retried acquire returns lock_lost after the lock was released', async () => {
  const { token } = (await resultOf('POST /v1/locks/job')) as { token: number }
  expect(await resultOf(`DELETE /v1/locks/job?token=${token}`, undefined, 'two')).toEqual({
    released: true
  })
  expect(await resultOf('POST /v1/locks/job')).toEqual([409, 'lock_lost'])
  expect(backend.locks.view(LOCK).holders).toBe(0)
})

test('a retried renewal or release gets the first response', async () => {
  const { token } = (await resultOf('POST /v1/locks/job')) as { token: number }
  const renewal = { token, ttl: 5_000 }
  expect(await resultOf('PUT /v1/locks/job', renewal, 'kept')).toEqual(renewal)
  for (const _ of [1, 2]) {
    expect(await resultOf(`DELETE /v1/locks/job?token=${token}`, undefined, 'gone')).toEqual({
      released: true
    })
  }
  expect(await resultOf('PUT /v1/locks/job', renewal, 'kept')).toEqual(renewal)
  expect(await resultOf(`DELETE /v1/locks/job?token=${token}`, undefined, 'new')).toEqual([
    409,
    'lock_lost'
  ])
})

test('a failed acquire can be retried with the same key', async () => {
  const { token } = (await resultOf('POST /v1/locks/job')) as { token: number }
  expect(await resultOf('POST /v1/locks/job', { wait: 0 }, 'two')).toEqual([409, 'locked'])
  await resultOf(`DELETE /v1/locks/job?token=${token}`, undefined, 'gone')
  expect(await resultOf('POST /v1/locks/job', { wait: 0 }, 'two')).toMatchObject({ ttl: 10_000 })
})

test('a client that disconnected gets its lock when it retries', async () => {
  backend.isPaused = true
  const socket = connect({ port: Number(server.url.port), host: server.url.hostname })
  const head = `host: ${server.url.host}\r\nidempotency-key: one`
  socket.write(`POST /v1/locks/job HTTP/1.1\r\n${head}\r\n\r\n`)
  const next = async (): Promise<void> => {
    while (backend.pending.length === 0) await new Promise((resolve) => setImmediate(resolve))
  }
  // Complete the pessimistic lock, the claim and the grant; disconnect while storing the response.
  for (const _ of [1, 2, 3]) {
    await next()
    backend.complete(0)
  }
  await next()
  socket.destroy()
  await once(socket, 'close')
  backend.isPaused = false
  await sendRequest(server.url, 'GET /v1/locks/job')
  backend.complete(0)
  expect([backend.cancelCount, backend.locks.view(LOCK).holders]).toEqual([0, 1])
  const { token } = backend.locks.view(LOCK)
  expect(await resultOf('POST /v1/locks/job')).toEqual({ token, ttl: 10_000 })
})

test('a change whose response cannot be stored has an unknown outcome', async () => {
  backend.forcedStoreResult = { type: 'not-run', why: 'full' }
  expect(await resultOf('POST /v1/locks/job')).toEqual([504, 'unknown_outcome'])
  expect([acquireCount(), backend.locks.view(LOCK).holders]).toEqual([1, 1])
})

test('a retried delete by prefix does not delete newer keys', async () => {
  for (const key of ['u:1', 'u:2'])
    await sendRequest(server.url, `PUT /v1/kv/${key}`, { body: 'x' })
  expect(await resultOf('DELETE /v1/kv?prefix=u:')).toEqual({ deleted: 2 })
  await sendRequest(server.url, 'PUT /v1/kv/u:3', { body: 'new' })
  expect(await resultOf('DELETE /v1/kv?prefix=u:')).toEqual({ deleted: 2 })
  expect([...backend.table.keys()]).toEqual(['u:3'])
  expect(await resultOf('DELETE /v1/kv?prefix=u')).toEqual([422, 'idempotency_reused'])
  expect(await resultOf('DELETE /v1/kv?prefix=u:', undefined, 'two')).toEqual({ deleted: 1 })
})

test('a late retry does not repeat a cluster change', async () => {
  const drained = await resultOf('POST /v1/cluster/nodes/d/drain')
  expect(drained).toMatchObject({ id: 'd', state: 'draining' })
  await resultOf('DELETE /v1/cluster/nodes/d/drain', undefined, 'back')
  expect(await resultOf('POST /v1/cluster/nodes/d/drain')).toEqual(drained)
  expect(await resultOf('DELETE /v1/cluster/nodes/d', undefined, 'back')).toEqual([
    422,
    'idempotency_reused'
  ])
  expect(backend.clusterView?.map.nodes.map(({ state }) => state)).toEqual(['up', 'up', 'up', 'up'])
  const set = await resultOf('PATCH /v1/cluster', { replicas: 2 }, 'set')
  await resultOf('PATCH /v1/cluster', { replicas: 3 }, 'reset')
  expect(await resultOf('PATCH /v1/cluster', { replicas: 2 }, 'set')).toEqual(set)
  expect(backend.clusterView?.map.settings.replicas).toBe(3)
})

test('a retried fenced touch gets the first response', async () => {
  const { token } = (await resultOf('POST /v1/locks/job', {}, 'lock')) as { token: number }
  await sendRequest(server.url, 'PUT /v1/kv/a', { body: 'x' })
  const fence = { 'keymesh-fence-key': 'job', 'keymesh-fence-token': String(token) }
  const touched = await resultOf('POST /v1/kv/a/touch', { ttl: 500 }, 'one', fence)
  await sendRequest(server.url, 'PUT /v1/kv/a', { body: 'y' })
  expect(await resultOf('POST /v1/kv/a/touch', { ttl: 500 }, 'one', fence)).toEqual(touched)
  expect(backend.table.get('a')).not.toHaveProperty('expiresInMs')
  expect(await resultOf('POST /v1/kv/a/touch', { ttl: 501 }, 'one', fence)).toEqual([
    422,
    'idempotency_reused'
  ])
})

test('fenced writes have the digests that released nodes store', async () => {
  const headers = {
    'keymesh-fence-key': 'job',
    'keymesh-fence-token': '7',
    'if-match': '"3"'
  }
  await resultOf('POST /v1/kv/a/touch', { ttl: 500 }, 'one', headers)
  await sendRequest(server.url, 'PUT /v1/kv/a?ttl=500', {
    body: 'x',
    headers: { ...headers, 'idempotency-key': 'two' }
  })
  const claims = backend.operations.flatMap((call) =>
    call.kind === 'claim' ? [call.operation] : []
  )
  const digests = [...claims, ...backend.transactions].map(({ idempotency }) =>
    Buffer.from(idempotency?.digest ?? []).toString('hex', 0, 8)
  )
  expect([digests[0], digests.at(-1)]).toEqual(['e0d0da728f248e8f', 'fabfcec2110a970c'])
})

test('the change is not attempted if locking its idempotency key fails', async () => {
  backend.forcedFailure = failure('unknown_outcome', 'no answer', 'unknown')
  expect(await resultOf('DELETE /v1/kv?prefix=u:')).toEqual([503, 'unavailable'])
  expect(backend.timeouts).toHaveLength(1)
})

import { afterEach, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/platform/logger.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import type { Backend } from '../../../src/interfaces/backend/backend.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { type HttpServer, startHttpServer } from '../../../src/interfaces/http/server.ts'
import { onceOf } from '../../../src/interfaces/http/stored-responses.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { codeOf, sendRequest } from '../../support/http/http-client.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { lowBytesOf, setFreeBytes } from '../faults/disk-space.ts'

// A node crashes after a request with an idempotency key has taken effect, and before its response
// is stored. The caller then repeats the request on another node.

interface Request {
  readonly line: string
  readonly json?: unknown
  readonly headers?: Record<string, string>
}

const LOCK = { line: 'POST /v1/locks/job', json: { ttl: 600_000, wait: 0 } }
const DEAD = `/v1/kv/${encodeURIComponent('queue/{mail}/dead/a')}`

let cluster: SimulatedCluster
const servers: HttpServer[] = []

afterEach(async () => {
  for (const server of servers.splice(0)) await server.stop(0)
})

const nodeAt = (index: number): SimulatedNode => cluster.nodes[index] as SimulatedNode
const backendAt = (index: number): Backend => createBackend(nodeAt(index).server as NodeServer)

async function listen(backend: Backend): Promise<URL> {
  const address = { host: '127.0.0.1', port: 0 }
  const server = await startHttpServer({ address, token: undefined, logger: silentLogger })
  servers.push(server)
  server.serve(backend)
  return server.url
}

/** Lets the simulator and the real sockets take turns. */
async function runUntil(isDone: () => boolean): Promise<void> {
  while (!isDone()) {
    cluster.run(5)
    await new Promise((resolve) => setImmediate(resolve))
  }
}

function post(url: URL, { line, json, headers = {} }: Request, key?: string) {
  return sendRequest(url, `${line}${line.includes('?') ? '&' : '?'}timeout=30000`, {
    headers: key === undefined ? headers : { ...headers, 'idempotency-key': key },
    ...(json !== undefined && { body: JSON.stringify(json) })
  })
}

/** Returns the JSON of the response, or its error code. */
async function send(request: Request | string, key?: string): Promise<unknown> {
  let isDone = false
  const url = await listen(backendAt(1))
  const sent = post(url, typeof request === 'string' ? { line: request } : request, key)
  const ended = sent.finally(() => {
    isDone = true
  })
  await runUntil(() => isDone)
  const response = await ended
  return response.status === 200 ? JSON.parse(response.text) : codeOf(response)
}

/** Node 0 crashes when `isDue`, or else when it is about to store the response for `key`. */
async function sendAndCrash(request: Request, key: string, isDue = () => false): Promise<void> {
  const backend = backendAt(0)
  let isStoring = false
  const call: Backend['call'] = (operation, options, done) => {
    const { writes, idempotent } = operation as Parameters<typeof backend.call<'transact'>>[0]
    isStoring ||= writes?.length === 0 && `${idempotent?.idempotency.key}` === key
    return isStoring ? () => {} : backend.call(operation, options, done)
  }
  const ended = post(await listen({ ...backend, call }), request, key).then(
    codeOf,
    () => 'unavailable'
  )
  await runUntil(() => isStoring || isDue())
  nodeAt(0).kill()
  await servers.pop()?.stop(0)
  expect(await ended).toBe('unavailable')
  nodeAt(0).boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

const put = (path: string, json: unknown) => send({ line: `PUT ${path}`, json })
const tokenOf = async (grant: Promise<unknown>) => ((await grant) as { token: number }).token

function start(more: Partial<ClusterOptions> = {}): void {
  cluster = startCluster('repeats', 3, 0, { logs: 4, ...more })
}

test('a repeated lock request gets the grant of the first', async () => {
  start()
  await sendAndCrash(LOCK, 'one')
  const token = await tokenOf(send('GET /v1/locks/job'))
  expect(await send(LOCK, 'one')).toEqual({ token, ttl: 600_000 })
})

test('a repeated lock request takes the place of the first in the queue', async () => {
  start()
  const token = await tokenOf(send(LOCK))
  const waiting = { ...LOCK, json: { ...LOCK.json, wait: 60_000 } }
  const hasWaiter = (): boolean =>
    [...(nodeAt(1).server?.nodeReplicas.replicas() ?? [])].some(
      ({ state }) => state.locks.counts.waiters > 0
    )
  await sendAndCrash(waiting, 'one', hasWaiter)
  await send(`DELETE /v1/locks/job?token=${token}`)
  const next = await tokenOf(send('GET /v1/locks/job'))
  expect(await send(waiting, 'one')).toEqual({ token: next, ttl: 600_000 })
})

test('a lock request is tried again if its unreported grant has expired', async () => {
  start()
  const brief = { ...LOCK, json: { ttl: 5_000 } }
  await sendAndCrash(brief, 'one')
  cluster.run(20_000)
  const token = await tokenOf(send(brief, 'one'))
  expect(await send(`DELETE /v1/locks/job?token=${token}`)).toEqual({ released: true })
})

test('a cancelled lock request keeps its grant, which a repeat may have reported', async () => {
  start()
  await send(`DELETE /v1/locks/job?token=${await tokenOf(send(LOCK))}`)
  const backend = backendAt(1)
  const request = { key: utf8('one'), digest: new Uint8Array(32), notAfter: 0 }
  const lock = { key: utf8('job'), isInternal: false, shared: false, owner: '', waitMs: 0 }
  const spec = { ...lock, ttlMs: 600_000, ...onceOf(backend, request) }
  backend.lock(spec, { timeoutMs: 5_000 }, () => {})()
  cluster.run(1_000)
  expect(await send(LOCK)).toBe('locked')
})

test('a repeated renewal and a repeated release get the first result', async () => {
  start()
  const token = await tokenOf(send(LOCK))
  const renewal = { line: 'PUT /v1/locks/job', json: { token, ttl: 300_000 } }
  const release = { line: `DELETE /v1/locks/job?token=${token}` }
  await sendAndCrash(renewal, 'kept')
  await sendAndCrash(release, 'gone')
  expect(await send(renewal, 'kept')).toEqual(renewal.json)
  expect(await send(release, 'gone')).toEqual({ released: true })
})

test('a repeated change of the cluster does not undo a later one', async () => {
  start()
  const weight = (weight: number) => ({
    line: `PUT /v1/cluster/nodes/${nodeAt(2).name}/weight`,
    json: { weight }
  })
  await sendAndCrash(weight(2), 'one')
  await send(weight(3))
  expect(await send(weight(2), 'one')).toMatchObject({ weight: 3 })
})

test('a refused change of the cluster is tried again', async () => {
  start({ replicas: 3 })
  const drain = `POST /v1/cluster/nodes/${nodeAt(2).name}/drain`
  expect(await send(drain, 'one')).toBe('too_few_nodes')
  await send({ line: 'PATCH /v1/cluster', json: { replicas: 2 } })
  expect(await send(drain, 'one')).toMatchObject({ id: nodeAt(2).name })
})

test.each(['POST /v1/queues/mail/retry?id=a', 'DELETE /v1/queues/mail/dead?id=a'])(
  'a repeat of %s leaves the next failure of the job',
  async (line) => {
    start()
    await put(DEAD, 1)
    await sendAndCrash({ line }, 'one')
    expect(await send(`GET ${DEAD}`)).toBe('not_found')
    await put(DEAD, 2)
    expect(await send(line, 'one')).toEqual({ existed: true })
    expect(await send(`GET ${DEAD}`)).toBe(2)
  }
)

test('a low disk accepts the retry of a job with an idempotency key', async () => {
  start()
  await put(DEAD, 1)
  for (const node of cluster.nodes) setFreeBytes(node, lowBytesOf(node) / 2)
  cluster.run(3_000)
  expect(await put('/v1/kv/a', 1)).toBe('unavailable')
  expect(await send('POST /v1/queues/mail/retry?id=a', 'one')).toEqual({ existed: true })
})

test('a repeated delete by prefix spares the keys that were written since', async () => {
  start()
  for (const key of ['u:1', 'u:2', 'u:%FF']) await put(`/v1/kv/${key}`, 1)
  await sendAndCrash({ line: 'DELETE /v1/kv?prefix=u:' }, 'one')
  for (const key of ['u:1', 'u:3']) await put(`/v1/kv/${key}`, 2)
  expect(await send('DELETE /v1/kv?prefix=u:', 'one')).toEqual({ deleted: 0 })
  expect(await send('DELETE /v1/kv?prefix=u:', 'two')).toEqual({ deleted: 2 })
})

test('a repeated fenced touch leaves a later value', async () => {
  start()
  const token = `${await tokenOf(send(LOCK, 'lock'))}`
  const headers = { 'keymesh-fence-key': 'job', 'keymesh-fence-token': token }
  const touch = { line: 'POST /v1/kv/a/touch', json: { ttl: 60_000 }, headers }
  await put('/v1/kv/a', 1)
  await sendAndCrash(touch, 'one')
  const { revision } = (await put('/v1/kv/a', 2)) as { revision: number }
  expect(await send(touch, 'one')).toMatchObject({
    revision: expect.toSatisfy((first: number) => first < revision)
  })
})

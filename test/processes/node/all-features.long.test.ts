import { once } from 'node:events'
import { join } from 'node:path'
import process from 'node:process'
import { Redis } from 'ioredis'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { z } from 'zod'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { connect } from '../../../src/client/connect.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { Device } from '../../support/mqtt/device.ts'
import { closeBroker, startBroker } from '../../support/mqtt/traffic.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import { type Credentials, s3Client } from '../files/s3-node.ts'
import { createSecrets, SecuredCluster } from './secured-cluster.ts'

// TLS, client certificates, users, the audit log and --processes together. A user without admin
// rights writes through every interface, and finds everything again in a restored cluster.

const sandbox = new NodeSandbox()
const secrets = createSecrets(sandbox)
const { tls } = secrets
const cluster = new SecuredCluster(sandbox, 'first', secrets)
const restored = new SecuredCluster(sandbox, 'second', secrets)
const PREFIXES = ['app/', 'tables/', 'files/', 'queue/', 'mqtt/', 'redis:', '{redis:0}']
const CONTENT = 'ada,42\n'.repeat(100_000)
const OBJECT = { Bucket: 'bucket', Key: 'object' }
const orders = defineTable({
  schema: z.object({ id: z.number(), invoice: z.string() }),
  key: 'id',
  indexes: { byInvoice: { on: 'invoice', unique: true } }
})
let token = ''
let accessKey: Credentials

async function clientOf(target: SecuredCluster): Promise<KeyMesh> {
  const { tokenSeeds } = JSON.parse((await target.http('GET /v1/seeds', '')).slice(4))
  return await connect({ seeds: tokenSeeds, token, timeout: 30_000 })
}

async function redisOf({ urls }: SecuredCluster, options: object = {}) {
  const { hostname: host, port } = new URL(urls.redis)
  const own = { host, port: Number(port), password: token, tls, lazyConnect: true }
  const redis = new Redis({ ...own, retryStrategy: () => null, ...options })
  // The calls reject with the same errors.
  redis.on('error', () => {})
  await redis.connect()
  return Object.assign(redis, { [Symbol.dispose]: () => redis.disconnect() })
}

const s3Of = ({ urls }: SecuredCluster, httpsAgent: object = tls) =>
  s3Client(urls.s3, accessKey, { requestHandler: { httpsAgent } })

const monitor = async (path: string): Promise<string> => {
  const response = await fetch(cluster.urls.monitor + path)
  return `${response.status} ${await response.text()}`
}

beforeAll(async () => {
  await cluster.start(3)
  const grants = PREFIXES.map((prefix) => `--read ${prefix} --write ${prefix} --lock ${prefix}`)
  await cluster.keymesh(`role add app ${grants.join(' ')}`)
  await cluster.keymesh('role add admin --admin')
  token = await cluster.keymesh('user add ada --role app')
  const admin = await cluster.keymesh('user add root --role admin')
  await cluster.keymesh('auth enable')
  cluster.token = admin
  accessKey = JSON.parse(await cluster.keymesh('s3 add-key --user ada --json'))
})
afterAll(() => sandbox[Symbol.asyncDispose]())

test('HTTP: keys, transactions, locks, watches and files', async () => {
  const watch = await cluster.open('GET /v1/watch?prefix=app/', token)
  let events = ''
  watch.on('data', (chunk) => {
    events += chunk
  })
  await once(watch, 'data')
  expect(await cluster.http('PUT /v1/kv/app/http', token, 'one')).toMatch(/^200/)
  await expect.poll(() => events).toContain('"key":"app/http"')
  watch.destroy()
  const transaction = JSON.stringify({ ops: [{ put: 'app/txn', value: 'two' }] })
  expect(await cluster.http('POST /v1/txn', token, transaction)).toMatch(/^200/)
  const lock = JSON.parse((await cluster.http('POST /v1/locks/app/lock', token)).slice(4))
  expect(await cluster.http(`DELETE /v1/locks/app/lock?token=${lock.token}`, token)).toMatch(/^20/)
  expect(await cluster.http('PUT /v1/files/bucket/http', token, CONTENT)).toMatch(/^200/)
  expect(await cluster.http('GET /v1/kv/other', token)).toMatch(/^403/)
  expect(await cluster.http('GET /v1/kv/app/http', 'wrong')).toMatch(/^401/)
})

test('the console and its calls', async () => {
  expect(await cluster.http('GET /ui/', '')).toMatch(/^200 <!doctype html>/i)
  for (const path of ['', '/stats', '/history', '/load', '/events', '/slow']) {
    expect(await cluster.http(`GET /v1/cluster${path}`, cluster.token), path).toMatch(/^200/)
  }
  const { nodes } = JSON.parse((await cluster.http('GET /v1/cluster', cluster.token)).slice(4))
  expect(nodes).toMatchObject(Array(6).fill({ state: 'up', http: expect.stringMatching(/^https/) }))
  expect(await cluster.http('GET /v1/cluster/stats', token)).toMatch(/^403/)
})

test('the client library: tables, files, a queue and MQTT', async () => {
  await using kv = await clientOf(cluster)
  const db = await openTables(kv, { orders })
  await db.transaction(async (tx, keys) => {
    await tx.orders.insert({ id: 1, invoice: 'A-1' })
    queue(kv, 'charges').add(keys, 'job')
  })
  await (await openFiles(kv)).write('bucket/library', CONTENT)
  const broker = await startBroker(kv, 'first')
  const subscriber = await new Device('subscriber').connect(broker)
  await subscriber.subscribe('readings', 1)
  const publisher = await new Device('publisher').connect(broker)
  await publisher.publish('readings', 'now', 1)
  await expect.poll(() => subscriber.payloads).toEqual(['now'])
  subscriber.drop()
  await publisher.publish('readings', 'later', 1)
  await closeBroker(broker)
  await expect(kv.put('other', 1)).rejects.toMatchObject({ code: 'forbidden' })
})

test('the client library over a WebSocket', async () => {
  // A browser takes the certificates from its own store. The WebSocket of Node.js has none.
  const builtIn = globalThis.WebSocket
  const construct = (_: unknown, [url, protocols]: [string, string[]?]) =>
    new WebSocket(url, protocols, tls)
  Object.assign(globalThis, { WebSocket: new Proxy(WebSocket, { construct }) })
  try {
    const seeds = cluster.urls.http.replace('https:', 'wss:')
    await using kv = await connect({ seeds, token, timeout: 30_000 })
    await kv.put('app/socket', 'three')
    await expect(kv.get('other')).rejects.toMatchObject({ code: 'forbidden' })
  } finally {
    Object.assign(globalThis, { WebSocket: builtIn })
  }
})

test('Redis: scripts, and messages and blocking calls between the processes', async () => {
  using one = await redisOf(cluster)
  using two = await redisOf(cluster)
  await one.hset('hash', { name: 'Ada' })
  expect(await two.eval("return redis.call('hget', KEYS[1], 'name')", 1, 'hash')).toBe('Ada')
  const popped = two.blpop('list', 30)
  await one.rpush('list', 'item')
  expect(await popped).toEqual(['list', 'item'])
  await two.subscribe('news')
  const message = once(two, 'message')
  await one.publish('news', 'hello')
  expect(await message).toEqual(['news', 'hello'])
  await expect(one.config('SET', 'notify-keyspace-events', 'KA')).rejects.toThrow('NOPERM')
})

test('S3: a multipart upload whose requests go to different processes', async () => {
  const s3 = s3Of(cluster, { ...tls, keepAlive: false })
  const { UploadId } = await s3.createMultipartUpload(OBJECT)
  const { ETag } = await s3.uploadPart({ ...OBJECT, UploadId, PartNumber: 1, Body: CONTENT })
  const MultipartUpload = { Parts: [{ ETag, PartNumber: 1 }] }
  await s3.completeMultipartUpload({ ...OBJECT, UploadId, MultipartUpload })
  const { Contents = [] } = await s3.listObjectsV2({ Bucket: 'bucket' })
  expect(Contents.map(({ Key }) => Key)).toEqual(['http', 'library', 'object'])
})

test('no interface admits a caller without a certificate', async () => {
  const without = { ...tls, cert: undefined, key: undefined }
  const refusal = /certificate required|hang up|RESET|EPIPE|Connection is closed/
  await expect(cluster.open('GET /livez', token, '', without)).rejects.toThrow(refusal)
  await expect(redisOf(cluster, { tls: without })).rejects.toThrow(refusal)
  await expect(s3Of(cluster, without).getObject(OBJECT)).rejects.toThrow(refusal)
})

test('the audit log has the writes of each interface and of both processes', () => {
  const writes = cluster.audit().filter(({ event, user }) => event === 'write' && user === 'ada')
  expect(new Set(writes.map(({ node }) => node)).size).toBe(2)
  expect(new Set(writes.map(({ via }) => via))).toEqual(new Set(['client', 'http', 'redis', 's3']))
  expect(JSON.stringify(cluster.audit())).not.toContain(token)
})

test('the monitor address answers for both processes', async () => {
  const [machine] = cluster.machines
  const pid = Number(/"process":2,"pid":(\d+)/.exec(machine?.log ?? '')?.[1])
  const probe = `probe --monitor ${new URL(cluster.urls.monitor).host}`
  const metrics = [await monitor('/metrics'), await cluster.http('GET /metrics', cluster.token)]
  for (const text of metrics) expect(text.match(/^keymesh_ready\{.*\} 1$/gm)).toHaveLength(2)
  expect(await cluster.keymesh(`${probe} --ready`)).toBe('ready')
  process.kill(pid, 'SIGSTOP')
  try {
    expect(await cluster.keymesh(probe, 1)).toMatch(/^not live: process 2: has not answered/)
  } finally {
    process.kill(pid, 'SIGKILL')
  }
  await expect.poll(() => monitor('/readyz')).toMatch(/^503 .*"process 2: is starting"/)
  expect(await monitor('/livez')).toMatch(/^200/)
  await expect.poll(() => monitor('/readyz')).toMatch(/^200/)
  await cluster.keymesh('status --wait')
})

const [full, changes] = ['full', 'changes'].map((name) => join(sandbox.directory, name))

test('a dropped table is restored from an incremental backup', async () => {
  await cluster.keymesh(`backup --with-users ${full}`)
  await cluster.keymesh('put app/command four')
  await cluster.keymesh(`backup --since ${full} ${changes}`)
  await cluster.keymesh('table drop orders --yes')
  await cluster.keymesh(`restore ${changes} --table orders`)
  expect(await cluster.keymesh('table rows orders')).toBe('{"id":1,"invoice":"A-1"}')
})

test('the backup is restored into a new cluster, with the users', async () => {
  await cluster.stop()
  await restored.start(1)
  await restored.keymesh(`restore ${changes}`)
  restored.token = cluster.token
  await restored.keymesh('table check')
  await restored.keymesh('files check')
})

test('the restored cluster serves everything to the same token and access key', async () => {
  const values = { http: 'one', txn: 'two', socket: '"three"', command: 'four' }
  for (const [name, value] of Object.entries(values)) {
    expect(await restored.http(`GET /v1/kv/app/${name}`, token)).toBe(`200 ${value}`)
  }
  expect(await restored.http('GET /v1/kv/other', token)).toMatch(/^403/)
  using redis = await redisOf(restored)
  expect(await redis.hgetall('hash')).toEqual({ name: 'Ada' })
  for (const Key of ['http', 'library', 'object']) {
    const { Body } = await s3Of(restored).getObject({ ...OBJECT, Key })
    expect((await Body?.transformToString()) === CONTENT, Key).toBe(true)
  }
  await using kv = await clientOf(restored)
  const db = await openTables(kv, { orders })
  expect(await db.orders.get({ invoice: 'A-1' })).toEqual({ id: 1, invoice: 'A-1' })
  const stop = new AbortController()
  await queue(kv, 'charges').work({ signal: stop.signal }, async (job) => stop.abort(job.value))
  expect(stop.signal.reason).toBe('job')
  const broker = await startBroker(kv, 'second')
  const subscriber = await new Device('subscriber').connect(broker)
  await expect.poll(() => subscriber.payloads).toContain('later')
  await closeBroker(broker)
})

test('no node has logged an error', async () => {
  await restored.stop()
  for (const { log } of [...cluster.machines, ...restored.machines]) {
    expect(log.match(/^.*"level":"(error|fatal)".*$/gm)).toBeNull()
  }
})

import { readFileSync } from 'node:fs'
import { PutObjectCommand } from '@aws-sdk/client-s3'
import { getSignedUrl } from '@aws-sdk/s3-request-presigner'
import { describe, expect, test } from 'vitest'
import { ABORT_MESSAGES } from '../../../src/base/platform/input-budget.ts'
import type * as Client from '../../../src/client/index.ts'
import { runCommand } from '../../support/processes/command.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { s3Client } from '../files/s3-node.ts'
import { LimitedCluster, MIB, PATIENT_MS } from './limited-cluster.ts'
import { CLOSED, LARGE, onOneNode, onThreeNodes, sets, VALUE } from './sender-loads.ts'
import {
  command,
  httpRequest,
  joined,
  type Part,
  replyOf,
  type SendOptions,
  send,
  stallingProxy,
  times
} from './senders.ts'

// Goal: however many senders make the largest requests, nodes with 512 MiB keep running, every
// sender that makes progress gets its reply, small calls stay fast, and no reservation is left.

const { connect, bytes } = (await import(
  new URL('../../../dist/client/index.js', import.meta.url).href
)) as typeof Client

const TIMEOUT = `timeout=${PATIENT_MS}`
const REJECTED = 'keymesh_input_rejected_requests_total'

async function http(url: string, parts: Part[], options?: SendOptions): Promise<void> {
  expect(await replyOf(send(url, parts, options), 1)).toMatch(/^HTTP\/1.1 200 /)
}

const put = (url: string, i: number, isChunked = false): Part[] =>
  httpRequest('PUT', `${url}/v1/kv/k${i}?${TIMEOUT}`, VALUE, isChunked)

function transaction(url: string): Part[] {
  const ops = Array.from({ length: 7 }, (_, i) => ({ put: `k${i}`, value: VALUE.toString() }))
  return httpRequest('POST', `${url}/v1/txn?${TIMEOUT}`, Buffer.from(JSON.stringify({ ops })))
}

async function createBucket(cluster: LimitedCluster) {
  const { stdout } = await runCommand(['s3', 'add-key', '--json'], cluster)
  const s3 = s3Client(cluster.s3, JSON.parse(stdout.toString()))
  await s3.createBucket({ Bucket: 'films' })
  return s3
}

async function openBucket(cluster: LimitedCluster) {
  const s3 = await createBucket(cluster)
  return async (i: number, body: Part): Promise<Part[]> => {
    const url = await getSignedUrl(s3, new PutObjectCommand({ Bucket: 'films', Key: `${i}` }))
    return httpRequest('PUT', url, body)
  }
}

const CLIENTS = [
  {
    name: 'libp2p',
    portOf: ({ seed }: LimitedCluster) => Number(/\/tcp\/(\d+)/.exec(seed)?.[1]),
    scheme: ''
  },
  {
    name: 'WebSocket',
    portOf: (cluster: LimitedCluster) => Number(new URL(cluster.http).port),
    scheme: 'ws://'
  }
]

const openClient = (scheme: string, port: number) =>
  connect({ seeds: `${scheme}127.0.0.1:${port}`, codec: bytes, timeout: PATIENT_MS })

const batchOf = (client: number) =>
  Array.from({ length: 7 }, (_, i) => ({ put: `${client}:${i}`, value: VALUE }))

describe('HTTP and S3', { timeout: PATIENT_MS }, () => {
  test(
    '500 slow puts of 1 MB',
    onOneNode(({ http: url }) =>
      times(500, (i) => http(url, put(url, i), { bytesPerSecond: 250_000 }))
    )
  )

  test(
    'chunked puts through every node',
    onThreeNodes(({ urls }) =>
      Promise.all(urls.map((url) => times(50, (i) => http(url, put(url, i, true)))))
    )
  )

  test(
    'transactions',
    onOneNode(({ http: url }) => {
      const parts = transaction(url)
      return times(40, () => http(url, parts))
    })
  )

  test(
    'files',
    onOneNode(({ http: url }) => {
      const body = LARGE.subarray(0, MIB)
      return times(250, (i) => http(url, httpRequest('PUT', `${url}/v1/files/${i}`, body)))
    })
  )

  test(
    'objects',
    onOneNode(async (cluster) => {
      const upload = await openBucket(cluster)
      await times(250, async (i) => await http(cluster.s3, await upload(i, LARGE.subarray(0, MIB))))
    })
  )

  test(
    'copies',
    onOneNode(async (cluster) => {
      const s3 = await createBucket(cluster)
      await s3.putObject({ Bucket: 'films', Key: 'source', Body: VALUE })
      await times(50, (i) =>
        s3.copyObject({ Bucket: 'films', Key: `${i}`, CopySource: 'films/source' })
      )
      expect(await cluster.metric('keymesh_input_waits_total')).toBeGreaterThan(0)
    })
  )

  test(
    'stalled uploads are told why they end',
    onOneNode(async (cluster) => {
      const upload = await openBucket(cluster)
      const stalled = await times(90, async (i) =>
        send(cluster.s3, [joined(await upload(i, VALUE)).subarray(0, 100_000)])
      )
      expect(await Promise.race(stalled.map((it) => replyOf(it)))).toContain(ABORT_MESSAGES.stalled)
      await http(cluster.s3, await upload(0, LARGE))
      for (const socket of stalled) socket.destroy()
    })
  )
})

describe.each(CLIENTS)('$name clients', { timeout: PATIENT_MS }, ({ portOf, scheme }) => {
  test(
    'batches of 7 MB',
    onOneNode(async (cluster) => {
      const clients = await times(10, () => openClient(scheme, portOf(cluster)))
      await Promise.all(clients.map((kv, i) => kv.batch(batchOf(i)).finally(() => kv.close())))
    })
  )

  test(
    'incomplete messages stay within the budget, and end with their links',
    onOneNode(async (cluster) => {
      using proxy = await stallingProxy(portOf(cluster), 6 * MIB)
      const clients = await times(20, () => openClient(scheme, proxy.port))
      const calls = Promise.allSettled(clients.map((kv, i) => kv.batch(batchOf(i))))
      await expect.poll(() => cluster.metric(REJECTED)).toBeGreaterThan(15)
      const limit = await cluster.metric('keymesh_input_limit_bytes')
      expect(await cluster.metric('keymesh_input_bytes')).toBeLessThan(limit + 7 * MIB)
      await Promise.all([calls, ...clients.map((it) => it.close())])
    })
  )

  test(
    'stalled links are closed, and a client that waits for them keeps its lock',
    onOneNode(async (cluster) => {
      using proxy = await stallingProxy(portOf(cluster), 6 * MIB)
      const clients = await times(4, () => openClient(scheme, proxy.port))
      const stop = new AbortController()
      const options = { signal: stop.signal }
      const calls = Promise.allSettled(clients.map((kv, i) => kv.batch(batchOf(i), options)))
      await expect.poll(() => cluster.metric(REJECTED)).toBeGreaterThan(0)
      // Otherwise the clients would replace their silent links. The proxy hides that they close.
      proxy.freeze()
      stop.abort()
      await Promise.all([calls, ...clients.map((it) => it.close())])
      await using kv = await openClient(scheme, portOf(cluster))
      const lock = await kv.lock('beside a waiting batch', { ttl: 3_000 })
      await kv.batch(batchOf(4))
      expect(lock.signal.aborted).toBe(false)
      expect(await cluster.metric(CLOSED)).toBeGreaterThan(0)
    })
  )
})

describe('several interfaces', { timeout: PATIENT_MS }, () => {
  test(
    'senders that disconnect midway leave no reservation',
    onOneNode(async (cluster) => {
      const { http: url } = cluster
      const requests: [string, Part[]][] = [
        [cluster.redis, command('SET', 'k', LARGE)],
        [
          cluster.redis,
          [
            'MULTI\r\n',
            ...Array(7)
              .fill(command('SET', 'k', VALUE))
              .flat()
          ]
        ],
        [url, put(url, 0)],
        [url, put(url, 0, true)],
        [url, transaction(url)],
        [url, httpRequest('PUT', `${url}/v1/files/film`, VALUE)],
        [cluster.s3, await (await openBucket(cluster))(0, VALUE)]
      ]
      const sockets = requests.flatMap(([address, parts]) => {
        const start = joined(parts).subarray(0, -100_000)
        return Array.from({ length: 20 }, () => send(address, [start]))
      })
      await expect
        .poll(() => cluster.metric('keymesh_input_waiting_connections'))
        .toBeGreaterThan(70)
      for (const [i, socket] of sockets.entries()) socket[i % 2 ? 'destroy' : 'resetAndDestroy']()
    })
  )

  test('over TLS', async () => {
    await using cluster = new LimitedCluster()
    const { certFile, keyFile } = createCertificate(cluster.sandbox.directory, 'node')
    const args = ['--listen', '127.0.0.1:0', '--tls-cert', certFile, '--tls-key', keyFile]
    const { http: url } = await cluster.start(1, () => args)
    const options = { ca: readFileSync(certFile) }
    await Promise.all([
      sets(cluster.redis, 20, options),
      times(100, (i) => http(url, put(url, i), options))
    ])
    const metrics = () => replyOf(send(url, ['GET /metrics HTTP/1.0\r\n\r\n'], options))
    await expect.poll(metrics).toMatch(/^keymesh_input_bytes 0$/m)
  })
})

import { once } from 'node:events'
import { GetObjectCommand } from '@aws-sdk/client-s3'
import { getSignedUrl } from '@aws-sdk/s3-request-presigner'
import { Redis } from 'ioredis'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { s3Client } from '../files/s3-node.ts'
import { LimitedCluster, MIB, PATIENT_MS } from './limited-cluster.ts'
import { openResponse, type Reader, readTogether, receive, sendRaw } from './readers.ts'

// Goal: with the largest values, and with fast, slow and stalled readers, no reply is lost, nodes
// with 512 MiB keep running, and small calls stay fast. With three nodes, most values come from
// another node.

const END = 'the end'
const TIMEOUT = `timeout=${PATIENT_MS}`
const KEYS = Array.from({ length: 8 }, (_, i) => `large:${i}`)
const HTTP_ERROR = '{"error"'

/** Zeros are the worst case for JSON, which needs six bytes for each. */
function largeValue(bytes = MIB): Buffer<ArrayBuffer> {
  const value = Buffer.alloc(bytes)
  value.write(END, bytes - END.length)
  return value
}

let cluster: LimitedCluster

function httpGets(count: number): Reader {
  const requests = Array.from({ length: count }, (_, i) => KEYS[i % KEYS.length])
    .map((key) => `GET /v1/kv/${key}?${TIMEOUT} HTTP/1.1\r\nhost: localhost\r\n\r\n`)
    .join('')
  const expected = { ending: END, count, bytes: count * MIB, error: HTTP_ERROR }
  return (pace) => receive(sendRaw(cluster.http, requests), pace, expected)
}

function httpResponse(url: () => string, values: number, bytes: number, body?: string): Reader {
  const expected = { ending: END, count: values, bytes, error: HTTP_ERROR }
  return async (pace) => await receive(await openResponse(url(), body), pace, expected)
}

function redisCommands(commands: readonly string[], values: number, bytes: number): Reader {
  const text = commands.map((command) => `${command}\r\n`).join('')
  const expected = { ending: END, count: values, bytes, error: '\r\n-' }
  return (pace) => receive(sendRaw(cluster.redis, text), pace, expected)
}

const run = (read: Reader, counts: Parameters<typeof readTogether>[1]) => () =>
  cluster.withSmallCaller(() => readTogether(read, counts))

async function withRedis(use: (redis: Redis) => Promise<unknown>): Promise<void> {
  const redis = new Redis(cluster.redis)
  await use(redis).finally(() => redis.disconnect())
}

function useCluster(nodes: number): void {
  beforeAll(async () => {
    cluster = await new LimitedCluster().start(nodes)
    for (const key of KEYS) await cluster.put(`/v1/kv/${key}`, largeValue())
  })
  afterAll(() => cluster[Symbol.asyncDispose]())
}

describe.each([1, 3])('%i nodes', { timeout: PATIENT_MS }, (nodes) => {
  useCluster(nodes)

  test('HTTP: pipelined gets', run(httpGets(8), { stalled: 30, slow: 10, fast: 10 }))

  test('HTTP: transactions', async () => {
    const body = JSON.stringify({ ops: KEYS.map((get) => ({ get })) })
    const read = httpResponse(() => `${cluster.http}/v1/txn?${TIMEOUT}`, 8, 47 * MIB, body)
    await run(read, { stalled: 5, slow: 1, fast: 3 })()
  })

  test('HTTP: 900 watches of one key', () =>
    cluster.withSmallCaller(async () => {
      const expected = { ending: END, count: 1, bytes: MIB, error: HTTP_ERROR }
      const value = Buffer.from(END.padStart(MIB, 'x'))
      const polls = (): Promise<number> => cluster.metric('keymesh_watch_changes_told_total')
      const before = await polls()
      const url = `${cluster.http}/v1/watch?key=watched&${TIMEOUT}`
      const streams: Awaited<ReturnType<typeof openResponse>>[] = []
      while (streams.length < 900) {
        streams.push(...(await Promise.all(Array.from({ length: 30 }, () => openResponse(url)))))
        // Other changes give the watches different positions.
        for (const key of KEYS) await cluster.put(`/v1/kv/other-${key}`, Buffer.from('x'))
      }
      await cluster.put('/v1/kv/watched', value)
      const read: Reader = (pace) => receive(streams.pop() as (typeof streams)[0], pace, expected)
      await readTogether(read, { stalled: 300, slow: 100, fast: 500 })
      expect((await polls()) - before).toBeLessThan(10)
    }))

  test('Redis: pipelined gets', async () => {
    await withRedis((redis) => redis.set('large', largeValue()))
    // The small replies let the connection's window grow before the large ones.
    const commands = [...Array(2_000).fill('GET none'), ...Array(12).fill('GET large')]
    await run(redisCommands(commands, 12, 12 * MIB), { stalled: 30, slow: 5, fast: 10 })()
  })
})

describe('one node', { timeout: PATIENT_MS }, () => {
  useCluster(1)

  test('HTTP: one long pipeline', run(httpGets(600), { stalled: 0, slow: 0, fast: 1 }))

  test('HTTP: many connections', run(httpGets(1), { stalled: 300, slow: 100, fast: 300 }))

  test('HTTP: scans', async () => {
    const read = httpResponse(() => `${cluster.http}/v1/kv?prefix=large&${TIMEOUT}`, 1, 5 * MIB)
    await run(read, { stalled: 20, slow: 5, fast: 10 })()
  })

  test('HTTP: files', async () => {
    await cluster.put('/v1/files/film', largeValue(8 * MIB))
    const read = httpResponse(() => `${cluster.http}/v1/files/film`, 1, 8 * MIB)
    await run(read, { stalled: 60, slow: 5, fast: 5 })()
  })

  test('S3: objects', async () => {
    const { stdout } = await runCommand(['s3', 'add-key', '--json'], cluster)
    const s3 = s3Client(cluster.s3, JSON.parse(stdout.toString()))
    const object = { Bucket: 'films', Key: 'film' }
    await s3.createBucket(object)
    await s3.putObject({ ...object, Body: largeValue(8 * MIB) })
    const url = await getSignedUrl(s3, new GetObjectCommand(object))
    await run(
      httpResponse(() => url, 1, 8 * MIB),
      { stalled: 60, slow: 5, fast: 5 }
    )()
  })

  test('HTTP: watches of the largest transaction', () =>
    cluster.withSmallCaller(async () => {
      const { http } = cluster
      const expected = { ending: END, count: 8, bytes: 8 * MIB, error: HTTP_ERROR }
      // Different prefixes keep the watches from sharing their polls.
      const name = `{${'w'.repeat(20)}}`
      const urls = [...name].map(
        (_, i) => `${http}/v1/watch?prefix=${name.slice(0, i + 1)}&${TIMEOUT}`
      )
      const streams = await Promise.all(urls.slice(0, 20).map((url) => openResponse(url)))
      const ops = KEYS.map((key) => ({ put: name + key, value: END.padStart(MIB, 'x') }))
      await (await openResponse(`${http}/v1/txn?${TIMEOUT}`, JSON.stringify({ ops }))).toArray()
      const read: Reader = (pace) => receive(streams.pop() as (typeof streams)[0], pace, expected)
      await readTogether(read, { stalled: 5, slow: 3, fast: 12 })
    }))

  test('Redis: the largest strings', async () => {
    await withRedis(async (redis) => {
      for (let i = 0; i < 4; i++) await redis.append('largest', largeValue(4 * MIB))
    })
    await run(redisCommands(['GET largest'], 4, 16 * MIB), { stalled: 2, slow: 1, fast: 9 })()
  })

  test('Redis: subscribers', () =>
    cluster.withSmallCaller(async () => {
      const expected = { ending: END, count: 2, bytes: 2 * MIB, error: '\r\n-' }
      const sockets = Array.from({ length: 500 }, () =>
        sendRaw(cluster.redis, 'SUBSCRIBE news\r\n')
      )
      await Promise.all(sockets.map((socket) => once(socket, 'readable')))
      await withRedis(async (redis) => {
        for (let i = 0; i < 2; i++) expect(await redis.publish('news', largeValue())).toBe(500)
      })
      const read: Reader = (pace) => receive(sockets.pop() as (typeof sockets)[0], pace, expected)
      await readTogether(read, { stalled: 200, slow: 50, fast: 250 })
    }))

  test('Redis: 100,000 commands before the first read', async () => {
    await withRedis((redis) => redis.set('medium', END.padStart(200, 'x')))
    await cluster.withSmallCaller(async () => {
      const socket = sendRaw(cluster.redis, '')
      await new Promise((resolve) =>
        socket.write(`${'GET medium'.padEnd(100)}\r\n`.repeat(100_000), resolve)
      )
      const expected = { ending: END, count: 100_000, bytes: 20_000_000, error: '\r\n-' }
      const pace = { bytesPerSecond: Number.POSITIVE_INFINITY }
      expect(await receive(socket, pace, expected)).toBe('complete')
    })
  })
})

import { ListObjectsV2Command } from '@aws-sdk/client-s3'
import { getSignedUrl } from '@aws-sdk/s3-request-presigner'
import { Redis } from 'ioredis'
import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { s3Client } from '../files/s3-node.ts'
import { LimitedCluster, MIB, PATIENT_MS } from './limited-cluster.ts'
import { openResponse, type Reader, readTogether, receive, sendRaw } from './readers.ts'

// Goal: a node with 512 MiB survives replies that are larger than its budget, and large replies
// that it cannot simply discard: those of Redis writes and of S3 listings.

const END = 'the end'
const VALUE = END.padStart(MIB, 'x')

let cluster: LimitedCluster
let redis: Redis

beforeEach(async () => {
  cluster = await new LimitedCluster().start(1)
  redis = new Redis(cluster.redis, { retryStrategy: () => null })
})

afterEach(async () => {
  redis.disconnect()
  await cluster[Symbol.asyncDispose]()
})

async function spread(): Promise<void> {
  const { stderr } = await runCommand(['redis', 'database', '0', '--spread'], cluster)
  expect(`${stderr}`).toBe('')
}

function commands(lines: readonly string[], values: number): Reader {
  const text = lines.map((line) => `${line}\r\n`).join('')
  const expected = { ending: END, count: values, bytes: values * MIB, error: '\r\n-' }
  return (pace) => receive(sendRaw(cluster.redis, text), pace, expected)
}

describe.each(['single', 'spread'])('Redis, %s', { timeout: PATIENT_MS }, (placement) => {
  beforeEach(() => (placement === 'spread' ? spread() : undefined))

  test('a reply above the limit is refused', async () => {
    const keys = Array.from({ length: 100 }, (_, i) => `key:${i}`)
    for (const key of keys) await redis.call('SETRANGE', key, MIB - 1, 'x')
    await redis.mset({ a: VALUE, b: VALUE })
    const tooLarge = /the maximum on this node|too much data at once/
    await cluster.withSmallCaller(async () => {
      for (const names of [['a'], ['a', 'b'], keys]) {
        const repeated = Array.from({ length: 600 }, (_, i) => names[i % names.length] ?? '')
        await expect(redis.mget(repeated)).rejects.toThrow(tooLarge)
        const gets = repeated.map((key) => ['get', key])
        await expect(redis.multi([['incr', 'n'], ...gets]).exec()).rejects.toThrow(tooLarge)
      }
      expect(await redis.get('n')).toBeNull()
    })
  })

  test('many replies near the limit are served', async () => {
    const keys = Array.from({ length: 30 }, (_, i) => `key:${i}`)
    for (const key of keys) await redis.set(key, VALUE)
    const readers = [keys, keys.map(() => 'key:0')].map((all) =>
      commands([`MGET ${all.join(' ')}`], all.length)
    )
    await cluster.withSmallCaller(async () => {
      for (const read of readers) await readTogether(read, { stalled: 0, slow: 0, fast: 8 })
    })
  })

  test('large replies of writes wait, and each write runs once', async () => {
    await redis.mset({ a: VALUE, b: VALUE })
    const count = 15
    const read = commands(['MULTI', 'INCR n', ...Array(3).fill('GET a\r\nGET b'), 'EXEC'], 6)
    await cluster.withSmallCaller(() =>
      readTogether(read, { stalled: count - 3, slow: 0, fast: 3 })
    )
    expect(await cluster.metric('keymesh_output_waits_total')).toBeGreaterThan(0)
    expect(await redis.get('n')).toBe(`${count}`)
  })
})

test('S3: listings with the longest keys', { timeout: PATIENT_MS }, async () => {
  const { stdout } = await runCommand(['s3', 'add-key', '--json'], cluster)
  const s3 = s3Client(cluster.s3, JSON.parse(stdout.toString()))
  const Bucket = 'films'
  await s3.createBucket({ Bucket })
  for (let i = 0; i < 1_000; i += 50) {
    const names = Array.from({ length: 50 }, (_, at) => `${i + at}`.padEnd(1_000, '"'))
    await Promise.all(
      names.map((name) => cluster.put(`/v1/files/${Bucket}/${name}`, new Uint8Array(1)))
    )
  }
  const url = await getSignedUrl(s3, new ListObjectsV2Command({ Bucket }))
  const expected = { ending: '</ListBucketResult>', count: 1, bytes: 5 * MIB, error: '<Error>' }
  const read: Reader = async (pace) => await receive(await openResponse(url), pace, expected)
  await cluster.withSmallCaller(() => readTogether(read, { stalled: 20, slow: 0, fast: 5 }))
  expect(await cluster.metric('keymesh_output_waits_total')).toBeGreaterThan(0)
})

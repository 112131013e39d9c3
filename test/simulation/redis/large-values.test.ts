import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { Draft } from '../../../src/interfaces/redis/evaluation/draft.ts'
import { PartitionClient } from '../../../src/interfaces/redis/executor/partition-client.ts'
import { longTest } from '../../long-test.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { Connection, keysApart, numbered } from './connection.ts'

// Goal: a call may use more stored values than it may hold in memory, unless it needs their bytes.

const MIB = 1024 * 1024
const PARTITIONS = 4
const TOO_MUCH = 'too much data at once'

interface Shape {
  readonly tags: readonly string[]
  readonly count: number
  readonly valueBytes: number
  readonly limits: { readonly redisReplyBytesMax: number; readonly redisInlineUnitsMax?: number }
}

function filled({ tags, count, valueBytes, limits }: Shape) {
  const options = { partitions: PARTITIONS, replicas: 1, limits }
  const cluster = startCluster('large values', 1, 0, options)
  const redis = new Connection(cluster)
  const keys = numbered('', count).map((name, at) => `${tags[at % tags.length]}${name}`)
  for (const key of keys) redis.run(['set', key, key.padEnd(valueBytes)])
  return { cluster, redis, keys, last: keys.at(-1) as string }
}

/** Returns a function that tells the most bytes of stored values that one draft has held. */
function measureDrafts(): () => number {
  const drafts = vi.spyOn(Draft.prototype, 'database')
  onTestFinished(() => drafts.mockRestore())
  return () => {
    const sizes = [...new Set(drafts.mock.contexts as Draft[])].map((draft) => {
      const { reads, written } = draft.changes()
      let bytes = 0
      // A value that is behind a getter is not in memory.
      for (const { head } of [...reads, ...written] as typeof written)
        bytes += (head && Object.getOwnPropertyDescriptor(head, 'bytes')?.value?.length) ?? 0
      return bytes
    })
    return Math.max(...sizes)
  }
}

longTest('a leader holds only some of the values that a command looks at or deletes', () => {
  const limits = { redisReplyBytesMax: 8 * MIB }
  const { redis, keys, last } = filled({ tags: ['{a}'], count: 24, valueBytes: MIB, limits })
  const heldBytes = measureDrafts()
  expect(redis.run(['exists', ...keys])).toBe(keys.length)
  const replies = redis.exec(['touch', ...keys], ['getrange', last, '0', '4'])
  expect(replies).toEqual([keys.length, last])
  expect(heldBytes()).toBeLessThanOrEqual(4 * MIB)
  expect(redis.run(['del', ...keys])).toBe(keys.length)
  expect(heldBytes()).toBeLessThanOrEqual(16 * MIB)
  expect(redis.run('dbsize')).toBe(0)
})

const SMALL_LIMIT = { redisReplyBytesMax: 100_000 }
const IN_WORKER = { ...SMALL_LIMIT, redisInlineUnitsMax: 0 }

describe.each([
  ['in a worker', ['{a}'], IN_WORKER],
  ['across partitions', keysApart(PARTITIONS, 2), SMALL_LIMIT],
  ['across partitions in a worker', keysApart(PARTITIONS, 2), IN_WORKER]
])('values above the limit of a call, %s', (_, tags, limits) => {
  const shape = { tags, count: 30, valueBytes: 10_000, limits }

  test('can be examined, replaced and deleted', () => {
    const { redis, keys, last } = filled(shape)
    const hash = `${tags[0]}hash`
    redis.run(['hset', hash, 'field', 'x'.repeat(10_000)])
    redis.run(`hexpire ${hash} 5000 fields 1 field`)
    redis.run(`expireat ${hash} 9000000000`)
    expect(redis.run(['exists', ...keys])).toBe(keys.length)
    for (const [command, reply] of Object.entries({ type: 'string', strlen: 10_000, ttl: -1 }))
      expect(redis.exec(...keys.map((key) => [command, key]))).toEqual(keys.map(() => reply))
    const examined = redis.exec(['touch', ...keys], `type ${hash}`, `expiretime ${hash}`)
    expect(examined).toEqual([keys.length, 'hash', 9_000_000_000])
    const half = keys.slice(0, 15)
    expect(redis.run(['mset', ...half.flatMap((key) => [key, ''])])).toBe('OK')
    expect(redis.run(['unlink', ...keys])).toBe(keys.length)
    expect(redis.run(['get', last])).toBeNull()
  })

  test('can be flushed by a transaction', () => {
    const { redis } = filled(shape)
    expect(redis.exec('flushall', 'dbsize')).toEqual(['OK', 0])
  })

  test('leave room to read and rename one more', () => {
    const { redis, keys, last } = filled(shape)
    const script = `redis.call('del', unpack(KEYS, 1, #KEYS - 1))
      redis.call('rename', KEYS[#KEYS], KEYS[1])`
    expect(redis.run(['eval', script, `${keys.length}`, ...keys])).toBeNull()
    expect(redis.run(['get', keys[0] as string])).toBe(last.padEnd(shape.valueBytes))
    expect(redis.run('dbsize')).toBe(1)
  })

  test('cannot all be rewritten at once', () => {
    const { redis, keys } = filled(shape)
    expect(redis.exec(...keys.map((key) => `expire ${key} 100`))).toContain(TOO_MUCH)
    expect(redis.exec(...keys.map((key) => `rename ${key} ${key}x`))).toContain(TOO_MUCH)
    expect(redis.pipeline(keys.map((key) => `ttl ${key}`))).toEqual(keys.map(() => -1))
  })
})

longTest('the time to fetch values is no reason to fail, or to delay a refusal', () => {
  const limits = { redisReplyBytesMax: 2 * MIB }
  const tags = keysApart(PARTITIONS, 2)
  const { cluster, redis, keys } = filled({ tags, count: 40, valueBytes: MIB, limits })
  const { fetch } = PartitionClient.prototype
  const link = cluster.sim.spawn('slow link')
  const slowed = vi.spyOn(PartitionClient.prototype, 'fetch')
  onTestFinished(() => slowed.mockRestore())
  slowed.mockImplementation(function (this: PartitionClient, group, query, done) {
    const delayMs = query.mode === 'heads' ? 1_200 : 0
    cluster.sim.schedule(link, delayMs, 'fetch', () => fetch.call(this, group, query, done))
  })
  const startedAt = cluster.sim.now
  expect(redis.run(['mget', ...keys])).toContain(TOO_MUCH)
  expect(cluster.sim.now - startedAt).toBeLessThan(10_000)
  expect(redis.run(['del', ...keys])).toBe(keys.length)
})

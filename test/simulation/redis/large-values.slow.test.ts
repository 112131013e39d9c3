import { describe, expect, test } from 'vitest'
import { KeyLayout, NO_PLACEMENTS } from '../../../src/client/redis/key-layout.ts'
import type { ReadView } from '../../../src/core/replication/partition/read-view.ts'
import { Interruption } from '../../../src/interfaces/redis/evaluation/context.ts'
import { LocalRows } from '../../../src/interfaces/redis/leader/local-rows.ts'
import { longTest } from '../../long-test.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { Connection, homeLeader, keysApart, numbered } from './connection.ts'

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

function filled({ tags, count, valueBytes, limits }: Shape, nodes = 1) {
  const options = { partitions: PARTITIONS, replicas: 1, limits }
  const cluster = startCluster('large values', nodes, 0, options)
  const redis = new Connection(cluster)
  const keys = numbered('', count).map((name, at) => `${tags[at % tags.length]}${name}`)
  for (const key of keys) redis.run(['set', key, key.padEnd(valueBytes)])
  return { cluster, redis, keys, last: keys.at(-1) as string }
}

longTest('a leader holds only some of the values that a command looks at or deletes', () => {
  const limits = { redisReplyBytesMax: 8 * MIB }
  const { cluster, redis, keys, last } = filled({ tags: ['k'], count: 24, valueBytes: MIB, limits })
  const { replica } = homeLeader(cluster)
  const layout = new KeyLayout(NO_PLACEMENTS, PARTITIONS)
  const loadAll = (isReadOnly: boolean) => {
    const rows = new LocalRows(replica, replica.tryRead() as ReadView, isReadOnly)
    return keys.map((key) => rows.load(layout.storedKey(0, key), replica.group).head)
  }
  // A value that is behind a getter is not in memory.
  const held = loadAll(true).filter((head) => Object.getOwnPropertyDescriptor(head, 'bytes')?.value)
  expect(held.length).toBe(4)
  expect(() => loadAll(false)).toThrow(Interruption)
  const replies = redis.exec(['exists', ...keys], ['getrange', last, '0', '2'])
  expect(replies).toEqual([keys.length, last])
  expect(redis.run(['del', ...keys])).toBe(keys.length)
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
  const { cluster, keys: home } = filled({ tags: ['k'], count: 50, valueBytes: MIB, limits }, 2)
  const keys = [...home, ...keysApart(PARTITIONS, 1)]
  const redis = new Connection(cluster, homeLeader(cluster).others[0])
  cluster.network.knobs.latencyMs = [250, 250]
  const startedAt = cluster.sim.now
  expect(redis.run(['mget', ...keys])).toContain(TOO_MUCH)
  expect(cluster.sim.now - startedAt).toBeLessThan(10_000)
  expect(redis.run(['del', ...keys])).toBe(home.length)
})

longTest('a hash grows beyond the limit of a write, one large field at a time', () => {
  const redis = new Connection(startCluster('large fields', 1, 0, { partitions: 1, replicas: 1 }))
  const fields = numbered('field', 10)
  for (const field of fields) expect(redis.run(['hset', 'h', field, field.padEnd(MIB)])).toBe(1)
  for (const field of fields) expect(redis.run(['hget', 'h', field])).toBe(field.padEnd(MIB))
})

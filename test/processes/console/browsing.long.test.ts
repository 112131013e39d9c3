import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Redis } from 'ioredis'
import { Compile } from 'typebox/schema'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { z } from 'zod'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type {
  ClusterStats,
  KeyOwner,
  RedisKeyList,
  RowPage
} from '../../../src/base/protocol/inspection/api.ts'
import { REDIS_KEYS, TABLES } from '../../../src/base/protocol/inspection/browsing.ts'
import { changePolicy } from '../../../src/client/auth/administration.ts'
import { formatToken } from '../../../src/client/auth/token.ts'
import { clientOf } from '../../../src/interfaces/backend/client.ts'
import { createBackend } from '../../../src/interfaces/backend/node-backend.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { type RunningNode, startNode } from '../../../src/node/start-node.ts'
import { roleOf, tokenOf, USERS, userOf } from '../../support/server/users.ts'

// The HTTP calls behind the console's views of tables, Redis and nodes.

const data = mkdtempSync(join(tmpdir(), 'keymesh-browsing-'))
const orders = defineTable({
  schema: z.object({ id: z.bigint(), customer: z.string(), at: z.date(), note: z.string() }),
  key: ['id'],
  shards: 2,
  indexes: { byCustomer: ['customer'], byTime: { on: ['at'], unique: true } }
})
const order = (i: number, note = '') => ({
  id: BigInt(i),
  customer: `${i % 3}`,
  at: new Date(1_000 * (100 - i)),
  note
})
const numbers = (length: number): number[] => [...Array(length).keys()]
const openOrders = async (prefix: string) =>
  (await openTables(clientOf(createBackend(node.server)), { orders }, { prefix })).orders
let node: RunningNode
let redis: Redis

beforeAll(async () => {
  const addresses = { listen: '127.0.0.1:0', http: '127.0.0.1:0', redis: '127.0.0.1:0' }
  node = await startNode({ data, ...addresses, bootstrap: true, partitions: 2 })
  await node.ready
  redis = new Redis(`${node.urls.redis}`)
  await (await openOrders('tables/')).insertMany(numbers(40).map((i) => order(i)))
  await redis.hset(
    'app:hash',
    Object.fromEntries(numbers(500).map((i) => [1_000 + i, 'x'.repeat(96)]))
  )
  await redis.set('app:text', 'hello', 'EX', 3_600)
  await redis.rpush('app:m{tag}', 'a', 'b')
  await redis.sadd('other', 'a')
})

afterAll(async () => {
  redis.disconnect()
  await node.stop()
  rmSync(data, { recursive: true })
})

async function get<T>(path: string, user?: string) {
  const headers = user ? { authorization: `Bearer ${formatToken(tokenOf(user))}` } : {}
  const response = await fetch(new URL(`/v1/${path}`, node.urls.http), { headers })
  return (await response.json()) as T & { error?: { code: string; message: string } }
}

async function idsByPage(query: string): Promise<unknown[][]> {
  const pages: unknown[][] = []
  for (let after: string | undefined = ''; after !== undefined;) {
    const page: RowPage = await get(`tables/orders/rows?${query}&after=${after}`)
    pages.push(page.rows.map(({ id }) => id))
    after = page.next
  }
  return pages
}

const namesOf = ({ keys }: RedisKeyList) => keys.map(({ key }) => key)

test('tables are listed with their columns and indexes', async () => {
  const list = await get('tables')
  expect(Compile(TABLES).Errors(list)[1]).toEqual([])
  expect(list).toMatchObject({
    tables: [{ name: 'orders', key: ['id'], indexes: [{ on: ['customer'] }, { unique: true }] }]
  })
  expect(await get('tables?prefix=none/')).toEqual({ tables: [] })
  expect((await get('tables?prefix=tables/r/')).error?.message).toContain('lies within')
})

test('rows are paged in the order of any index, and found by its first column', async () => {
  expect(await idsByPage('limit=20')).toEqual([numbers(20), numbers(40).slice(20)])
  expect((await idsByPage('index=byTime&limit=7')).flat()).toEqual(numbers(40).reverse())
  expect((await idsByPage('index=byCustomer&equals=1&reverse=true&limit=5')).flat()).toEqual(
    numbers(40)
      .filter((i) => i % 3 === 1)
      .reverse()
  )
  expect(await idsByPage('equals=7')).toEqual([[7]])
  expect(await get('tables/orders/rows?index=byTime&equals=1970-01-01T00:01:40.000Z')).toEqual({
    rows: [{ id: 0, customer: '0', at: '1970-01-01T00:01:40.000Z', note: '' }]
  })
})

test('a date without a time finds the rows of its day, or its text', async () => {
  const table = await openOrders('days/')
  const times = ['04T23:59:59.999', '05T00:00', '05T12:00', '05T23:59:59.999', '06T00:00']
  const dates = times.map((time) => new Date(`2026-01-${time}Z`))
  await table.insertMany(dates.map((at, i) => ({ ...order(i), at, customer: `2026-01-0${i}` })))
  const search = (index: string, day: string) =>
    idsByPage(`prefix=days/&index=${index}&equals=${day}&limit=2`)
  expect(await search('byTime', '2026-01-05')).toEqual([[1, 2], [3]])
  expect(await search('byTime', '2026-13-05')).toEqual([[]])
  expect(await search('byCustomer', '2026-01-04')).toEqual([[4]])
  await table.insert({ ...order(5), at: new Date('2026-03-02') })
  expect(await search('byTime', '2026-02-30')).toEqual([[]])
})

test.each([
  ['tables/none/rows', 'not_found'],
  ['tables/orders/rows?index=none', 'not_found'],
  ['tables/orders/rows?after=x', 'invalid_argument'],
  ['tables/%ff/rows', 'invalid_argument'],
  ['redis?database=16', 'invalid_argument'],
  ['layer', 'invalid_argument']
])('%s fails with %s', async (path, code) => {
  expect((await get(path)).error?.code).toBe(code)
})

test('a search finds null, the empty string and bytes as the console shows them', async () => {
  const schema = z.object({ id: z.number(), tag: z.any() })
  const tagged = defineTable({ schema, key: ['id'], shards: 1, indexes: { byTag: ['tag'] } })
  const kv = clientOf(createBackend(node.server))
  const db = await openTables(kv, { orders: tagged }, { prefix: 'tagged/' })
  await db.orders.insertMany([null, '', Uint8Array.of(1, 255)].map((tag, id) => ({ id, tag })))
  for (const [id, text] of ['null', '""', '{"base64":"Af8="}'].entries()) {
    const query = `prefix=tagged/&index=byTag&equals=${encodeURIComponent(text)}`
    expect(await idsByPage(query)).toEqual([[id]])
    expect(await idsByPage(`equals=${encodeURIComponent(text)}`)).toEqual([[]])
  }
})

test('a page of large rows ends early', async () => {
  const table = await openOrders('large/')
  for (const i of numbers(3)) await table.insert(order(i, 'x'.repeat(600_000)))
  expect(await idsByPage('prefix=large/')).toEqual([[0, 1], [2]])
})

test('a Redis database is one sorted list, with the sizes of the values', async () => {
  const list = await get<RedisKeyList>('redis')
  expect(Compile(REDIS_KEYS).Errors(list)[1]).toEqual([])
  expect(list).toMatchObject({
    databases: [0],
    keys: [
      { key: 'app:hash', type: 'hash', length: 500 },
      { key: 'app:m{tag}', storedKey: 'redis:0:app:m{tag}', type: 'list', length: 2 },
      { key: 'app:text', type: 'string', size: 5, expiresIn: expect.any(Number) },
      { key: 'other', type: 'set', length: 1 }
    ]
  })
  expect((list.keys[0]?.size ?? 0) / 50_000).toBeCloseTo(1, 0)
  expect((await get<RedisKeyList>('redis?limit=1')).next).toBe('app:m{tag}')
  expect(namesOf(await get('redis?match=a*t*&start=app:n'))).toEqual(['app:text'])
  expect(namesOf(await get('redis?match=app:*&start=b'))).toEqual([])
  expect(await get('redis?database=1')).toEqual({ databases: [0], keys: [] })
})

test('a search for a rare Redis key reads only a part of the database per call', async () => {
  await redis.select(2)
  await redis.mset(numbers(25_000).flatMap((i) => [`k${100_000 + i}`, '']))
  const first = await get<RedisKeyList>('redis?database=2&match=*24999')
  expect(first).toMatchObject({ keys: [], next: 'k120000' })
  expect(namesOf(await get(`redis?database=2&match=*24999&start=${first.next}`))).toEqual([
    'k124999'
  ])
  await redis.flushdb()
  expect(await get('redis?database=2')).toEqual({ databases: [0, 2], keys: [] })
  await redis.mset('z', '', 'k{1}', '', 'k124999', '')
  expect(namesOf(await get('redis?database=2'))).toEqual(['k124999', 'k{1}', 'z'])
  await redis.flushdb()
})

test.each([
  ['tables/r/orders/{orders.0}x', { name: 'tables', prefix: 'tables/' }],
  ['tables/', { name: 'tables', prefix: 'tables/' }],
  ['redis:0:{a}', { name: 'redis', prefix: 'redis:0:' }],
  ['queue/{mail}/pending/1', { name: 'queue', prefix: 'queue/{mail}/' }],
  ['é:queue/{a/b}/dead/', { name: 'queue', prefix: 'é:queue/{a/b}/' }],
  ['queue/{mail}/mine', undefined],
  ['tables', undefined],
  ['redis:9:a', undefined]
])('the layer of %s is %j', async (key, layer) => {
  expect(await get<KeyOwner>(`layer?key=${key}`)).toEqual({ layer })
})

test('a node reports its CPU, memory and ports', async () => {
  const read = async () => (await get<ClusterStats>('cluster/stats')).nodes[0]
  await expect.poll(async () => (await read())?.cpu, { timeout: 10_000 }).toBeGreaterThan(0)
  const stats = await read()
  expect((stats?.memoryBytes ?? 0) / process.memoryUsage.rss()).toBeCloseTo(1, 0)
  expect(stats?.urls).toEqual({ http: node.urls.http?.origin, redis: node.urls.redis?.href })
})

test('a user sees only the tables and Redis keys that the role allows', async () => {
  const role = roleOf('app', { read: [utf8('{redis:0}app:'), utf8('large/')] })
  const policy = { ...USERS, roles: [...USERS.roles, role], users: [...USERS.users, userOf('app')] }
  await changePolicy(node.server, { type: 'user import', policy }, 60_000)
  await expect.poll(() => node.server.access.policy.users.length).toBe(policy.users.length)
  const list = await get<RedisKeyList>('redis?limit=2', 'app')
  expect([namesOf(list), list.next]).toEqual([['app:hash', 'app:text'], undefined])
  for (const path of ['tables', 'tables/orders/rows', 'tables/none/rows'])
    expect((await get(path, 'app')).error?.code).toBe('forbidden')
  expect(await get('layer?key=tables/x', 'app')).toEqual({})
  expect(await get('layer?key=large/x', 'app')).toMatchObject({ layer: { name: 'tables' } })
  expect((await get<RowPage>('tables/orders/rows?prefix=large/&limit=1', 'app')).rows).toHaveLength(
    1
  )
})

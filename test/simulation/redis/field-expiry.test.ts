import { beforeAll, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { RemoteRedis } from '../../../src/client/redis/remote-call.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { awaitResult, startCluster } from '../harness/cluster.ts'
import { Connection, homeLeader, numbered } from './connection.ts'

let cluster: SimulatedCluster
let redis: Connection

beforeAll(() => {
  cluster = startCluster('field expiry', 1, 0, { partitions: 2, replicas: 1 })
  redis = new Connection(cluster)
})

const stored = (key: string) => homeLeader(cluster).replica.state.read(utf8(`{redis:0}${key}`))

test('fields are deleted and announced without being read', () => {
  const received = redis.subscribe()
  redis.start((done) => redis.service.setKeyspaceEvents('Ehgx', done)).wait()
  const fields = numbered('field', 400).flatMap((field) => [field, ''])
  redis.run(['hsetex', 'h', 'px', '200', 'fields', '400', ...fields])
  redis.run('hsetex h px 900 fields 1 last 1')
  const { length } = received
  cluster.run(700)
  expect(stored('h')?.value.length).toBeLessThan(80)
  cluster.run(500)
  expect(received.slice(length)).toEqual(
    ['hexpired', 'hexpired', 'del'].map((event) => `__keyevent@0__:${event} h`)
  )
  expect(redis.run('dbsize')).toBe(0)
})

test('after a restart, a read logs an expiry before it reports it', () => {
  const keys = ['local', 'spanning', 'client']
  for (const key of keys) redis.pipeline([`hset ${key} a 1 b 2`, `hpexpire ${key} 3000 fields 1 a`])
  cluster.nodes[0]?.kill()
  cluster.nodes[0]?.boot()
  cluster.runTo(20_000, () => cluster.isHealthy)
  cluster.run(3_000)
  redis = new Connection(cluster)
  const before = keys.map((key) => stored(key)?.revision ?? 0)
  const request = { database: 0, key: 'client', commands: [['hkeys', 'client']], isWrite: false }
  const remote = new RemoteRedis((cluster.clients[0] as SimulatedClient).router)
  expect([
    redis.run('hkeys local'),
    redis.exec('hkeys spanning', 'exists {a} {b} {c} {d}'),
    awaitResult(cluster, (done) => remote.call(request, { timeoutMs: 5_000 }, done))
  ]).toEqual([['b'], [['b'], 0], { ok: true, value: [['b']] }])
  expect(keys.filter((key, at) => stored(key)?.revision === before[at])).toEqual([])
})

import { beforeAll, expect, test, vi } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { pagedValueCheck } from '../../../src/cli/backup/target.ts'
import { RemoteRedis } from '../../../src/client/redis/remote-call.ts'
import { FieldExpirySearch } from '../../../src/interfaces/redis/leader/field-expiry-search.ts'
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

function restart(): void {
  cluster.nodes[0]?.kill()
  cluster.nodes[0]?.boot()
  cluster.runTo(20_000, () => cluster.isHealthy)
}

test('after a restart, fields are deleted although no command arrives', () => {
  const strings = numbered('string', 600).flatMap((key) => [key, ''])
  redis.pipeline([['mset', ...strings], 'hset unused a 1 b 2', 'hpexpire unused 3000 fields 1 a'])
  const before = stored('unused')?.revision
  restart()
  expect(stored('unused')?.revision).toBe(before)
  expect(cluster.runTo(4_000, () => stored('unused')?.revision !== before)).toBe(true)
  redis = new Connection(cluster)
  expect(redis.pipeline(['hkeys unused', 'flushdb'])).toEqual([['b'], 'OK'])
})

test('a read logs an expiry that the leader has yet to find, before it reports it', () => {
  const keys = ['local', 'spanning', 'client']
  for (const key of keys) redis.pipeline([`hset ${key} a 1 b 2`, `hpexpire ${key} 3000 fields 1 a`])
  using _ = vi.spyOn(FieldExpirySearch.prototype, 'tick').mockReturnValue()
  restart()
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

test('a restore refuses the values that nodes of version 2 would misread', () => {
  const members = numbered('', 2_000).flatMap((score) => [score, `member${score}`])
  for (const key of ['whole', 'trimmed']) redis.run(['zadd', key, ...members])
  redis.pipeline(['zremrangebyrank trimmed 0 200', 'hsetex expiring ex 900 fields 1 a 1'])
  const check = (key: string, version: number) => () =>
    pagedValueCheck(version)(utf8(key), stored(key)?.value as Uint8Array)
  for (const key of ['trimmed', 'expiring']) {
    expect(check(key, 2)).toThrow(`key "${key}": the request needs cluster version 3`)
    expect(check(key, 3)).not.toThrow()
  }
  for (const key of ['whole', 'local']) expect(check(key, 2)).not.toThrow()
})

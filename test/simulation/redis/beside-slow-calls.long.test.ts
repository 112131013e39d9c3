import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader, numbered, type Pending, spread } from './connection.ts'

// A call that reads a key with the value LARGE is too slow for the event loop. Each row that it
// changes is a chunk of its own.

const LARGE = 'x'.repeat(60_000)
const groupOf = (key: string): number => groupOfPartition(partitionOf(utf8(key), 2))
/** A key outside the partition of database 0. */
const OTHER = ['{a}', '{b}', '{c}', '{d}'].find(
  (tag) => groupOf(tag) !== groupOf('{redis:0}')
) as string

const put = (key: string, value = 'x'): CallOperation => ({
  kind: 'mutate',
  operation: { type: 'put', key: utf8(key), value: utf8(value) }
})
const get = (key: string): CallOperation => ({ kind: 'get', key: utf8(key), consistency: 'strong' })
const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))
const slow = (script: string): string[] => ['eval', `redis.call('get', 'large') ${script}`, '0']

function start(name: string, workerDelayMs: number, nodes = 1): [SimulatedCluster, Connection] {
  const limits = { redisInlineUnitsMax: 50_000, redisChunkRowsMax: 1 }
  const options = { partitions: 2, logs: 1, replicas: nodes, clients: 2, limits }
  const cluster = startCluster(name, nodes, 0, options)
  const redis = new Connection(cluster)
  redis.run(['set', 'large', LARGE])
  for (const node of cluster.nodes) node.workerDelayMs = workerDelayMs
  return [cluster, redis]
}

function expectOtherPartitionToGoOn(cluster: SimulatedCluster, value = 'x'): void {
  cluster.run(600)
  const startedAt = cluster.sim.now
  expect(call(cluster, put(OTHER, value))).toMatchObject({ ok: true })
  expect(call(cluster, get(OTHER))).toMatchObject({ ok: true })
  expect(new Connection(cluster).run(['incr', OTHER])).toBe(1)
  expect(cluster.sim.now - startedAt).toBeLessThan(250)
}

/** Each command has a connection and a turn of its own. */
function sendMany(cluster: SimulatedCluster, count: number, command: string): Pending[] {
  return Array.from({ length: count }, (_, at) => {
    cluster.run(1)
    return new Connection(cluster, cluster.nodes[at % cluster.nodes.length]).send(command)
  })
}

test.each([1, 3])(
  'writes that %i nodes send behind a slow one delay no other partition',
  (nodes) => {
    const [cluster, redis] = start('many writers', 5_000, nodes)
    redis.send(slow(''))
    const writes = sendMany(cluster, 1_200, 'incr counter')
    expectOtherPartitionToGoOn(cluster)
    expect(new Set(writes.map((write) => write.wait())).size).toBe(1_200)
    expect(redis.run('get counter')).toBe('1200')
  }
)

test('unbatched reads that wait delay no other partition', () => {
  const [cluster, redis] = start('full router', 6_000)
  spread(cluster, 1)
  const tag = numbered('', 9).find((one) => groupOf(`{${one}}`) !== groupOf(OTHER))
  const connections = Array.from({ length: 1_200 }, () => new Connection(cluster))
  for (const connection of [redis, ...connections]) connection.database = 1
  redis.run(['set', `{${tag}}large`, LARGE])
  redis.run(`set {${tag}}key x px 1500`)
  redis.send(['eval', "redis.call('get', KEYS[1])", '1', `{${tag}}large`])
  cluster.run(1_600)
  const reads = connections.map((connection) => {
    cluster.run(1)
    return connection.send(`get {${tag}}key`)
  })
  expect(cluster.nodes[0]?.server?.localClient.inFlight).toBeGreaterThan(1_024)
  expectOtherPartitionToGoOn(cluster)
  for (const read of reads) expect(read.wait()).toBeNull()
})

test('calls for a partition without a leader delay no other partition', () => {
  const cluster = startCluster('no leader', 2, 0, { partitions: 8, logs: 8, replicas: 1 })
  spread(cluster, 1)
  const keys = numbered('k', 20)
  const send = (command: string): Pending =>
    Object.assign(new Connection(cluster), { database: 1 }).send(command)
  for (const key of keys) send(`set ${key} 0`).wait()
  cluster.nodes[1]?.kill()
  const reads = keys.map((key) => send(`get ${key}`))
  cluster.run(100)
  const healthy = keys.find((_, at) => reads[at]?.reply === '0')
  const stalled = keys.filter((_, at) => reads[at]?.reply === undefined)
  for (let i = 0; i < 1_200; i++) send(`set ${stalled[i % stalled.length]} 1`)
  cluster.run(100)
  expect(cluster.nodes[0]?.server?.localClient.inFlight).toBeGreaterThan(1_024)
  const writes = numbered('', 100).map((value) => send(`set ${healthy} ${value}`))
  cluster.run(250)
  expect(new Set(writes.map(({ reply }) => reply))).toEqual(new Set(['OK']))
})

test.each([500, 4_000])('after %i ms, large arguments delay no other partition', (waitMs) => {
  const [cluster, redis] = start('large arguments', 6_000)
  const pending = redis.send([...slow('return 1'), 'x'.repeat(5_000_000)])
  cluster.run(waitMs)
  expectOtherPartitionToGoOn(cluster, 'x'.repeat(300_000))
  expect(pending.wait()).toBe(1)
})

test('writes that wait for a second attempt delay no other partition', () => {
  const [cluster, redis] = start('postponed', 0)
  const pending = redis.send(slow("for i = 1, 9 do redis.call('get', 'k' .. i) end return 1"))
  cluster.run(80)
  homeLeader(cluster).leader.workerDelayMs = 3_000
  call(cluster, put('{redis:0}large', LARGE))
  cluster.run(200)
  for (const key of numbered('{redis:0}k', 600))
    cluster.clients[1]?.call(put(key), 10_000, () => {})
  expectOtherPartitionToGoOn(cluster)
  expect([pending.reply, pending.wait()]).toEqual([undefined, 1])
})

test("a visitor cannot release another's lock while writes wait for a second attempt", () => {
  const [cluster, redis] = start('postponed visitor', 0)
  const lock = { key: utf8('{redis:0}lock'), isInternal: false }
  const mode = { shared: false, wait: false, owner: '', ttlMs: 60_000 }
  const acquire = { type: 'acquire', ...lock, ...mode } as const
  const grant = call(cluster, { kind: 'mutate-lock', operation: acquire })
  if (!('result' in grant && grant.result.type === 'granted')) expect.fail('no lock')
  redis.send(slow("for i = 1, 9 do redis.call('get', 'k' .. i) end return 1"))
  cluster.run(80)
  homeLeader(cluster).leader.workerDelayMs = 3_000
  call(cluster, put('{redis:0}large', LARGE))
  cluster.run(200)
  const operation = { type: 'release', ...lock, token: grant.result.token } as const
  const options = { timeoutMs: 10_000, principal: 'shop/visitor' }
  const outcome = awaitResult(cluster, (done) =>
    cluster.nodes[0]?.server?.localClient.call({ kind: 'mutate-lock', operation }, options, done)
  )
  expect(outcome).toMatchObject({ failure: { message: expect.stringContaining('its own locks') } })
})

test.each(['Redis', 'the client'])('reads by %s wait for an expiry on their own', (sender) => {
  const [cluster, redis] = start('paused', 6_000)
  redis.run('set cached x px 1500')
  redis.send(slow(''))
  cluster.run(1_600)
  const reads = sender === 'Redis' ? sendMany(cluster, 600, 'get cached') : []
  for (let i = reads.length; i < 600; i++)
    cluster.clients[1]?.call(get('{redis:0}cached'), 10_000, () => {})
  expectOtherPartitionToGoOn(cluster)
  for (const read of reads) expect(read.wait()).toBeNull()
})

test('Redis reads that wait for chunks delay no other partition', () => {
  const [cluster, redis] = start('chunks', 0, 3)
  redis.run(slow("for i = 1, 1500 do redis.call('set', 'k' .. i, i) end"))
  const reads = sendMany(cluster, 600, 'get k1500')
  expectOtherPartitionToGoOn(cluster)
  expect(homeLeader(cluster).replica.tryRead()).toBeUndefined()
  for (const read of reads) expect(read.wait()).toBe('1500')
})

test.each([
  ['reads', 'eval_ro', ''],
  ['spans partitions', 'eval', `redis.call('incr', '${OTHER}')`]
])('a script of almost 5 s that %s ends although its key keeps changing', (name, command, rest) => {
  const [cluster, redis] = start(name, 4_500)
  const writer = new Connection(cluster)
  const keys = rest === '' ? ['busy'] : ['busy', OTHER]
  const script = `redis.call('mget', 'busy', 'large') ${rest} return 1`
  const pending = redis.send([command, script, `${keys.length}`, ...keys])
  const startedAt = cluster.sim.now
  for (let count = 1; pending.reply === undefined; count++) {
    expect(writer.run('incr busy')).toBe(count)
    cluster.run(100)
  }
  expect(pending.reply).toBe(1)
  expect(cluster.sim.now - startedAt).toBeLessThan(11_000)
})

test.each([
  ['at once', '', ['deleted', 'read']],
  ['in chunks', "redis.call('del', 'deleted')", ['read']]
])('a key that a slow script renews %s is not reported as expired', (name, rest, expired) => {
  const [cluster, redis] = start(name, 3_000)
  const events = redis.subscribe()
  redis.start((done) => redis.service.setKeyspaceEvents('Ex', done)).wait()
  redis.pipeline(['renewed', 'deleted', 'read'].map((key) => `set ${key} x px 1500`))
  const script = `redis.call('get', 'read') redis.call('pexpire', 'renewed', 6000) ${rest}`
  const pending = redis.send(slow(script))
  cluster.run(2_000)
  expect.soft(new Connection(cluster).run('dbsize')).toBe(4)
  pending.wait()
  const reported = (): string[] => events.map((event) => event.split(' ')[1] ?? '')
  cluster.run(1_500)
  expect(reported().sort()).toEqual(expired)
  cluster.run(3_000)
  expect(reported().slice(expired.length)).toEqual(['renewed'])
})

test('a slow script keeps its lock in a spread database', () => {
  const [cluster, redis] = start('spread', 5_000)
  spread(cluster, 1)
  const reader = new Connection(cluster)
  for (const connection of [redis, reader]) connection.database = 1
  redis.run(['set', '{q}large', LARGE])
  redis.run('set {q}lock mine px 2000')
  const script = "redis.call('get', '{q}large') return redis.call('persist', KEYS[1])"
  const pending = redis.send(['eval', script, '1', '{q}lock'])
  cluster.run(4_000)
  expect([reader.run('get {q}lock'), pending.wait()]).toEqual(['mine', 1])
})

test('constant renewals do not starve a large write where commits are slow', () => {
  const [cluster, redis] = start('renewals', 0, 3)
  const lock = { key: utf8('{redis:0}lock'), isInternal: false }
  const mode = { shared: false, wait: false, owner: '', ttlMs: 1_000 }
  const operation = { type: 'acquire', ...lock, ...mode } as const
  const grant = call(cluster, { kind: 'mutate-lock', operation })
  const result = grant.ok && grant.kind === 'mutate-lock' ? grant.result : undefined
  const entries = [{ ...lock, number: result?.type === 'granted' ? result.token : 0 }]
  const renew = { kind: 'mutate-lock', operation: { type: 'renew', entries } } as const
  cluster.network.knobs.latencyMs = [40, 41]
  const pending = redis.send(slow("return redis.call('mset', 'a', 1, 'b', 2)"))
  while (pending.reply === undefined) {
    cluster.clients[0]?.call(renew, 5_000, () => {})
    cluster.run(20)
  }
  expect(pending.reply).toBe('OK')
  expect(call(cluster, renew)).toMatchObject({ result: { statuses: [{ type: 'held' }] } })
})

test('large writes to many partitions enter their log a few at a time', () => {
  const cluster = startCluster('large values', 3, 0, { partitions: 8, logs: 1 })
  cluster.run(6_000)
  const { leader, replica } = homeLeader(cluster)
  const keys = numbered('', 12).map((tag) => `{${tag}}`)
  for (const key of keys) new Connection(cluster, leader).run(['hset', key, 'field', ''])
  for (const node of cluster.nodes) node.disk.syncDelayMs = 20
  const value = 'x'.repeat(600_000)
  const writes = keys.map((key) =>
    new Connection(cluster, leader).send(['hset', key, 'field', value])
  )
  const log = [...(leader.server?.nodeReplicas.logs() ?? [])].find((one) => one === replica.log)
  let bytesMax = 0
  cluster.sim.runWhile(cluster.sim.now + 5_000, () => {
    bytesMax = Math.max(bytesMax, log?.bytesInFlight ?? 0)
    return writes.every(({ reply }) => reply !== undefined)
  })
  expect(writes.map(({ reply }) => reply)).toEqual(keys.map(() => 0))
  expect(bytesMax).toBeGreaterThan(value.length)
  expect(bytesMax).toBeLessThan(4 * value.length)
})

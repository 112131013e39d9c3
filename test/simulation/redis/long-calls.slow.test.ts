import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { longTest } from '../../long-test.ts'
import type { PlainReply } from '../../support/redis/plain-reply.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { prepareRound } from '../../support/state/rounds.ts'
import { Connection, homeLeader, numbered, type Pending } from './connection.ts'

// A call that reads the key `large` is too slow for the event loop.

const LARGE_BYTES = 600_000

function start(name: string, nodes = 1): [SimulatedCluster, Connection] {
  const limits = { redisInlineUnitsMax: LARGE_BYTES - 100_000 }
  const cluster = startCluster(name, nodes, 0, { partitions: 2, replicas: nodes, limits })
  const redis = new Connection(cluster)
  put(cluster, 'large', 'x'.repeat(LARGE_BYTES))
  redis.run('set first 1')
  return [cluster, redis]
}

/** Writes a Redis string through another interface. */
function put(cluster: SimulatedCluster, key: string, value: string): void {
  const operation = { type: 'put', key: utf8(`{redis:0}${key}`), value: utf8(value) } as const
  const outcome = awaitResult<CallOutcome>(cluster, (done) =>
    cluster.nodes[0]?.server?.call({ kind: 'mutate', operation }, { timeoutMs: 5_000 }, done)
  )
  expect(outcome.ok).toBe(true)
}

/** A script that copies `first` to `copy`, and reads `count` further keys in between. */
const copying = (count: number): string[] => [
  'eval',
  `redis.call('get', 'large')
   local value, found = redis.call('get', 'first'), 0
   for i = 0, ${count - 1} do found = found + redis.call('exists', 'k' .. i) end
   redis.call('set', 'copy', value)
   redis.call('incr', 'runs')
   return found`,
  '0'
]

test('a slow call keeps its place in a pipeline, and runs once', () => {
  const [cluster, redis] = start('slow in a pipeline')
  const others = [new Connection(cluster), new Connection(cluster)]
  const counts = others.map((other) => other.send('incr other'))
  const commands = ['set first 2', copying(1), 'get copy', 'bitcount large', 'incr runs']
  expect(redis.pipeline(commands)).toEqual(['OK', 0, '2', 4 * LARGE_BYTES, 2])
  expect(counts.map((count) => count.wait())).toEqual([1, 2])
})

test.each([100, 1_500])('other interfaces go on beside a script with %i keys', (count) => {
  const [cluster, redis] = start(`beside ${count}`)
  redis.run('mset k7 x k99 x')
  const pending = redis.send(copying(count))
  cluster.run(80)
  put(cluster, 'first', 'changed')
  expect(pending.reply).toBeUndefined()
  for (let i = 0; i < 3; i++) put(cluster, 'unrelated', `${i}`)
  expect(pending.wait()).toBe(2)
  expect(redis.run('mget copy runs')).toEqual(['changed', '1'])
})

test.each([
  ['brief', null],
  ['unrelated', [0]]
])('a slow EXEC that watches an absent key, while %s is created and deleted', (name, reply) => {
  const [cluster, redis] = start(`watched ${name}`)
  redis.watch('brief')
  const pending = redis.sendExec(copying(100))
  cluster.run(80)
  const key = utf8(`{redis:0}${name}`)
  const writes = [
    { type: 'put', key, value: key },
    { type: 'delete', key }
  ] as const
  const transaction = { kind: 'transact', checks: [], writes } as const
  awaitResult(cluster, (done) =>
    cluster.nodes[0]?.server?.call(transaction, { timeoutMs: 5_000 }, done)
  )
  expect(pending.reply).toBeUndefined()
  expect(pending.wait()).toEqual(reply)
})

test('a script with many keys commits among constant writes, and sees the keys it guessed', () => {
  const [cluster, redis] = start('guesses')
  redis.run('mset k300 x k1499 x')
  const pending = redis.send(copying(1_500))
  const operation = { type: 'put', key: utf8('{redis:0}unrelated'), value: utf8('x') } as const
  for (let i = 0; i < 5_000 && pending.reply === undefined; i++) {
    cluster.nodes[0]?.server?.call({ kind: 'mutate', operation }, { timeoutMs: 5_000 }, () => {})
    cluster.run(2)
  }
  expect(pending.reply).toBe(2)
  expect(redis.run('get runs')).toBe('1')
})

test('a slow script does not write a key that a transaction has prepared meanwhile', () => {
  const [cluster, redis] = start('prepared meanwhile')
  const { group, state } = homeLeader(cluster).replica
  const pending = redis.send(copying(100))
  cluster.run(150)
  const writes = [{ type: 'put', key: utf8('{redis:0}first'), value: utf8('2') } as const]
  const operation = prepareRound(group, { checks: [], writes }, 3 - group)
  const command = { session: 'a'.repeat(32), seq: 1, ackedUpTo: 0, knownApplied: 1, operation }
  const call = { kind: 'forward', group, command: encodeCommand(command) } as const
  awaitResult(cluster, (done) => cluster.nodes[0]?.server?.call(call, { timeoutMs: 5_000 }, done))
  expect([pending.reply, state.transactions.holdsAny]).toEqual([undefined, true])
  expect([pending.wait(), state.transactions.holdsAny]).toEqual([0, false])
})

test('a key that expires during a script with many keys is not used afterwards', () => {
  const [, redis] = start('expiry')
  redis.run('set k0 x px 120')
  expect(redis.run(copying(1_500))).toBe(0)
})

test('a slow script runs once if its leader dies meanwhile', () => {
  const [cluster] = start('leader dies', 3)
  const { leader, others } = homeLeader(cluster)
  const redis = new Connection(cluster, others[0])
  const pending = redis.send(copying(100))
  cluster.run(80)
  leader.kill()
  expect(pending.wait()).toBe(0)
  expect(redis.run('get runs')).toBe('1')
})

test('a slow read of a collection returns it whole, encoded for its connection', () => {
  const [, redis] = start('collection')
  const members = numbered('member', 12_000)
  redis.run(['rpush', 'list', ...members])
  expect(redis.run('lrange list 0 -1')).toEqual(members)
  redis.session.protocol = { isResp3: false }
  const text = members.map((member) => `$${member.length}\r\n${member}\r\n`).join('')
  expect(redis.run('lrange list 0 -1')).toBe(`*12000\r\n${text}`)
})

longTest('a large reply to a write is encoded for its connection, and keeps its place', () => {
  const redis = new Connection(startCluster('large pops', 1, 0, { partitions: 1, replicas: 1 }))
  const members = Array.from({ length: 9_000 }, (_, i) => `${i}`.padEnd(120, 'x'))
  for (const isResp3 of [false, true]) {
    redis.session.protocol = { isResp3 }
    redis.run(['zadd', 'z', ...members.flatMap((member, i) => [`${i}`, member])])
    const pairs = members.map((member, i) =>
      isResp3
        ? `*2\r\n$120\r\n${member}\r\n,${i}\r\n`
        : `$120\r\n${member}\r\n$${`${i}`.length}\r\n${i}\r\n`
    )
    const [popped, left] = redis.pipeline(['zpopmin z 9000', 'zcard z'])
    expect([popped === `*${isResp3 ? 9_000 : 18_000}\r\n${pairs.join('')}`, left]).toEqual([
      true,
      0
    ])
    redis.run(['zadd', 'z', ...members.flatMap((member, i) => [`${i}`, member])])
    const [inTransaction, size] = redis.exec('zpopmin z 9000', 'zcard z') as PlainReply[]
    expect([inTransaction === popped, size]).toEqual([true, 0])
  }
})

longTest('transactions within its log do not starve a script that reads their key', () => {
  const limits = { redisInlineUnitsMax: LARGE_BYTES - 100_000 }
  const cluster = startCluster('one entry', 1, 0, { partitions: 2, logs: 1, replicas: 1, limits })
  const redis = new Connection(cluster)
  put(cluster, 'large', 'x'.repeat(LARGE_BYTES))
  redis.run('set first 1')
  const server = cluster.nodes[0]?.server as NodeServer
  const first = utf8('{redis:0}first')
  const groupOf = (key: Uint8Array) => groupOfPartition(partitionOf(key, 2))
  const other = numbered('k', 9)
    .map(utf8)
    .find((key) => groupOf(key) !== groupOf(first))
  // The transactions go to the other partition.
  const parts = [other as Uint8Array, first].map((key) => {
    const writes = [{ type: 'put', key, value: utf8('2') } as const]
    return { group: groupOf(key), knownApplied: 1, checks: [], writes }
  })
  const operation = { type: 'transact', parts } as const
  const pending = redis.send(copying(100))
  for (let seq = 1; seq < 300 && pending.reply === undefined; seq++) {
    const command = { session: 'a'.repeat(32), seq, ackedUpTo: 0, knownApplied: 1, operation }
    const call = {
      kind: 'forward',
      group: parts[0]?.group ?? 0,
      command: encodeCommand(command)
    } as const
    server.call(call, { timeoutMs: 5_000 }, () => {})
    cluster.run(10)
  }
  expect(pending.reply).toBe(0)
})

/** Each step needs a question to the node, because its key is the value of the previous one. */
const WALK = `local key = 'k0'
  while key do key = redis.call('get', key) end
  return redis.call('incr', KEYS[1])`

function startWalk(name: string): [SimulatedCluster, Connection] {
  const limits = { redisInlineUnitsMax: 50_000 }
  const cluster = startCluster(name, 1, 0, { partitions: 4, replicas: 1, limits })
  const redis = new Connection(cluster)
  for (let first = 0; first < 800; first += 200) {
    const numbers = Array.from({ length: 200 }, (_, i) => first + i)
    redis.run(['mset', ...numbers.flatMap((i) => [`k${i}`, `k${i + 1}`])])
  }
  return [cluster, redis]
}

longTest('a write may outlast the timeout, and the writes behind it wait for it', () => {
  const [cluster, redis] = startWalk('too slow')
  const [second, third, fourth] = numbered('', 3).map(() => new Connection(cluster))
  const popped = fourth?.block('blpop list 2')
  const slow = redis.send(['eval', WALK, '1', 'a'])
  cluster.run(1_000)
  const [queuedSlow, queued] = [second?.send(['eval', WALK, '1', 'b']), third?.send('incr c')]
  cluster.run(11_000)
  expect([slow.reply, queued?.reply, popped?.reply]).toEqual([undefined, undefined, null])
  expect([slow.wait(), queuedSlow?.wait(), queued?.wait()]).toEqual([1, 1, 1])
  expect(redis.run('mget a b c')).toEqual(['1', '1', '1'])
})

longTest('a slow script keeps a lock that expires while it runs', () => {
  const [, redis] = startWalk('lock expires')
  redis.run('set lock mine px 2000')
  const script = `assert(redis.call('get', 'lock'), 'the lock is lost')
    ${WALK}`
  expect(redis.run(['eval', script, '1', 'a'])).toBe(1)
})

longTest('a long write is dropped if its sender does not return', () => {
  const [cluster, redis] = startWalk('sender leaves')
  redis.send(['eval', WALK, '1', 'a'])
  cluster.run(1_000)
  redis.session.close()
  expect(new Connection(cluster).pipeline(['incr c', 'exists a'])).toEqual([1, 0])
})

longTest('a write across partitions may outlast the timeout', () => {
  const [, redis] = startWalk('too slow across partitions')
  const keys = ['{a}', '{b}', '{c}', '{d}']
  expect(redis.run(['eval', WALK, '4', ...keys])).toBe(1)
})

longTest('keys that keep expiring neither starve a long write nor return after it', () => {
  const [cluster, redis] = start('expiring keys')
  const keys = numbered('k', 600)
  redis.pipeline(keys.map((key, at) => `set ${key} x px ${20 + 20 * at}`))
  const firstExpiryAt = cluster.sim.now + 20
  const renew = `redis.call('get', 'large')
    local count = 0
    for _, key in ipairs(ARGV) do count = count + redis.call('persist', key) end
    return count`
  const pending = redis.send(['eval', renew, '0', ...keys])
  const reads = new Map<string, Pending>()
  for (let i = 0; i < 100 && pending.reply === undefined; i++) {
    // The key that has expired last.
    const key = keys[Math.floor((cluster.sim.now - firstExpiryAt) / 20) - 2] ?? 'none'
    reads.set(key, new Connection(cluster).send(['exists', key]))
    cluster.run(40)
  }
  expect(pending.reply).toBeGreaterThan(400)
  for (const [key, read] of reads) expect(read.wait(), key).toBe(redis.run(['exists', key]))
  expect([...reads.values()].map(({ reply }) => reply)).toContain(1)
  expect(redis.run(['exists', ...keys])).toBe(pending.reply)
})

longTest('the events of a large write take several turns, and the next one waits for them', () => {
  const cluster = startCluster('many events', 1, 0, { partitions: 1, replicas: 1 })
  const redis = new Connection(cluster)
  const received = redis.subscribe()
  const batches = [numbered('k', 10_000), ['last']]
  for (const keys of batches) {
    const messages = keys.map((payload) => ({ channel: 'set', payload, isSharded: false }))
    redis.service.broadcast.publish(messages)
  }
  expect(received.length).toBeLessThan(5_000)
  cluster.run(100)
  expect(received.join()).toBe(
    batches
      .flat()
      .map((key) => `set ${key}`)
      .join()
  )
})

longTest('a lock is renewed while a slow script runs again and other writes wait', () => {
  const [cluster, redis] = start('renewals')
  const [client] = cluster.clients
  const lock = { key: utf8('{redis:0}lock'), isInternal: false }
  const mode = { shared: false, wait: false, owner: '', ttlMs: 1_000 }
  const acquire = { kind: 'mutate-lock', operation: { type: 'acquire', ...lock, ...mode } } as const
  const grant = awaitResult<CallOutcome>(cluster, (done) => client?.call(acquire, 5_000, done))
  const result = grant.ok && grant.kind === 'mutate-lock' ? grant.result : undefined
  const entries = [{ ...lock, number: result?.type === 'granted' ? result.token : 0 }]
  const pending = redis.send(copying(10_000))
  cluster.run(80)
  put(cluster, 'first', 'changed')
  const renew = { kind: 'mutate-lock', operation: { type: 'renew', entries } } as const
  while (pending.reply === undefined) {
    const sentAt = cluster.sim.now
    const outcome = awaitResult<CallOutcome>(cluster, (done) => client?.call(renew, 5_000, done))
    expect(outcome).toMatchObject({ result: { statuses: [{ type: 'held' }] } })
    expect(cluster.sim.now - sentAt).toBeLessThan(100)
    cluster.run(20)
  }
  expect(pending.reply).toBe(0)
})

longTest('no listing and no other interface misses a key that a slow script then renews', () => {
  const [cluster, redis] = start('renewed lock')
  redis.pipeline([['rpush', 'lock:list', ...numbered('item', 200)], 'pexpire lock:list 2000'])
  redis.run('set lock mine px 2000')
  const script = `redis.call('persist', 'lock')
    redis.call('rpush', 'lock:list', 'last')
    redis.call('persist', 'lock:list')
    return #redis.call('get', 'large')`
  homeLeader(cluster).leader.workerDelayMs = 6_000
  const pending = redis.send(['eval', script, '0'])
  // By now, a ticket has been logged, so the log's time is after the expiry.
  cluster.run(4_000)
  const listing = new Connection(cluster).send('keys lock*')
  let read: CallOutcome | undefined
  const get = { kind: 'get', key: utf8('{redis:0}lock'), consistency: 'strong' } as const
  cluster.nodes[0]?.server?.call(get, { timeoutMs: 30_000 }, (outcome) => {
    read = outcome
  })
  expect([pending.reply, pending.wait()]).toEqual([undefined, LARGE_BYTES])
  expect(redis.pipeline(['llen lock:list', 'lindex lock:list 70'])).toEqual([201, 'item70'])
  expect(listing.wait()).toEqual(['lock', 'lock:list'])
  cluster.runTo(5_000, () => read !== undefined)
  expect(read).toMatchObject({ record: { value: utf8('mine') } })
})

longTest('a blocking pop that outlasts its wait loses no elements', () => {
  const limits = { redisInlineUnitsMax: 50_000 }
  const cluster = startCluster('slow pop', 1, 0, { partitions: 1, replicas: 1, limits })
  const [redis, other] = [new Connection(cluster), new Connection(cluster)]
  const items = numbered('item', 3_000)
  other.run(['rpush', 'source', ...items])
  const popped = redis.block('blmpop 0 1 list left count 3000')
  homeLeader(cluster).leader.workerDelayMs = 22_000
  other.run('rename source list')
  cluster.run(20_000)
  expect(popped.wait()).toEqual(['list', items])
})

longTest('the stream reads of one transaction or script share the size of a reply', () => {
  const redis = new Connection(startCluster('deliveries', 1, 0, { partitions: 1, replicas: 1 }))
  for (let i = 0; i < 12; i++) redis.run(['xadd', 's', '*', 'field', 'x'.repeat(500_000)])
  const groups = numbered('g', 7)
  redis.pipeline(groups.map((group) => `xgroup create s ${group} 0`))
  const reads = groups.map((group) => `xreadgroup group ${group} c count 100 streams s >`)
  redis.exec(...reads.slice(0, 4))
  const inLua = reads.slice(4, 6).map((read) => `redis.call('${read.replaceAll(' ', "', '")}')`)
  redis.pipeline([['eval', `return {${inLua.join()}}`, '0'], ...reads.slice(6)])
  const delivered = groups.map((group) => (redis.run(`xpending s ${group}`) as PlainReply[])[0])
  expect(delivered).toEqual([3, 4, 4, 3, 12, 2, 12])
})

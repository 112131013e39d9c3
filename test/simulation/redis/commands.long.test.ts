import { beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { RemoteRedis } from '../../../src/client/redis/remote-call.ts'
import { errorReply } from '../../../src/client/redis/reply.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader, numbered, spread } from './connection.ts'

const SPREAD = 1
const ELEMENTS = numbered('element-', 2_000)

let cluster: SimulatedCluster
let client: SimulatedClient
let a: Connection
let b: Connection
let c: Connection

beforeAll(() => {
  cluster = startCluster('redis commands', 3, 0, { partitions: 4 })
  client = cluster.clients[0] as SimulatedClient
  spread(cluster, SPREAD)
})

beforeEach(() => {
  a = new Connection(cluster, cluster.nodes[0])
  b = new Connection(cluster, cluster.nodes[1])
  c = new Connection(cluster, cluster.nodes[2])
  expect(a.run('flushall')).toBe('OK')
})

const call = (operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => client.call(operation, 5_000, done))

function storedText(key: string): string | undefined {
  const outcome = call({ kind: 'get', key: utf8(key), consistency: 'strong' })
  const record = outcome.ok && outcome.kind === 'get' ? outcome.record : undefined
  return record && utf8Text(record.value)
}

/** Counts the pages, owner rows and markers in the home partition. */
function hiddenRows(): number {
  const { leader, replica } = homeLeader(cluster)
  const options = { range: { gte: utf8('p'), lt: utf8('v') }, limit: 100_000 }
  return awaitResult(cluster, (done) => {
    leader.server?.services.cache.readRange(replica.group, options, (_, { entries }) => {
      done(entries.filter(([key]) => /[pu]/.test(String.fromCharCode(key[0] ?? 0))).length)
    })
  })
}

test('a string is a stored key, placed by its database or its tag', () => {
  b.database = SPREAD
  expect([a.run('mset k 1 k{t} 2 {}k 3'), b.run('set k 4')]).toEqual(['OK', 'OK'])
  const stored = ['{redis:0}k', 'redis:0:k{t}', '{redis:0}{}k', 'redis:1:k'].map(storedText)
  expect(stored).toEqual(['1', '2', '3', '4'])
})

test('the first write fixes the placement of a database, but a read does not', () => {
  a.database = 2
  b.database = 3
  expect([a.run('get k'), b.run('set k 1')]).toEqual([null, 'OK'])
  spread(cluster, 2)
  spread(cluster, 3)
  c.database = 2
  expect([c.run('set k 2'), a.run('get k'), b.run('incr k')]).toEqual(['OK', '2', 2])
  expect(['redis:2:k', '{redis:3}k'].map(storedText)).toEqual(['2', '2'])
})

test('a pipeline becomes one entry, and reads become none', () => {
  a.run('set n 0')
  cluster.run(1_000)
  const { state } = homeLeader(cluster).replica
  const { index } = state.applied
  expect(a.pipeline(Array(500).fill('incr n'))).toEqual(Array.from(Array(500), (_, i) => i + 1))
  expect(b.run('get n')).toBe('500')
  expect(state.applied.index).toBe(index + 1)
})

test('an interrupted call leaves no trace in the calls of its batch', () => {
  a.run(['rpush', 'list', ...ELEMENTS])
  const before = a.send('rpush list before')
  const failing = [
    ['rpush', 'list', 'lost'],
    ['rename', 'list', 'other'],
    ['get', 'k'.repeat(5_000)]
  ]
  const interrupted = a.start((done) => a.session.exec(0, failing, done))
  const after = a.send('rpush list after')
  expect([before.wait(), interrupted.wait(), after.wait()]).toEqual([
    2_001,
    '-ERR the key has 5000 bytes; the maximum is 4087',
    2_002
  ])
  expect(b.run('lrange list 0 -1')).toEqual([...ELEMENTS, 'before', 'after'])
})

test('a call that changes too much fails alone', () => {
  a.run(['set', 'big', 'x'.repeat(1_000_000)])
  const copies = numbered('copy', 9).map((key) => ['copy', 'big', key])
  const before = a.send('incr n')
  const tooLarge = a.start((done) => a.session.exec(0, copies, done))
  expect([before.wait(), a.run('incr n'), a.run('exists copy0')]).toEqual([1, 2, 0])
  expect(tooLarge.wait()).toMatch(/the maximum is 8388608. Nothing was changed$/)
  expect(a.run(['mget', ...Array(15).fill('big')])).toHaveLength(15)
})

test.each([
  ['DEL', () => a.run('del b')],
  ['an expiry', () => a.run('pexpire b 50')],
  [
    'a plain put',
    () =>
      call({ kind: 'mutate', operation: { type: 'put', key: utf8('{redis:0}b'), value: utf8('') } })
  ]
])('pages survive a rename, and are removed after %s', (_, remove) => {
  a.run(['sadd', 'a', ...ELEMENTS])
  a.run('rename a b')
  cluster.run(500)
  expect(hiddenRows()).toBeGreaterThan(10)
  expect([b.run('sismember b element-77'), b.run('dbsize')]).toEqual([1, 1])
  remove()
  cluster.run(1_000)
  expect(hiddenRows()).toBe(0)
})

test('messages and keyspace events reach every node', () => {
  const received = [a, b, c].map((connection) => connection.subscribe())
  expect(a.start((done) => a.service.setKeyspaceEvents('E$x', done)).wait()).toBe('OK')
  expect(b.run('publish news one')).toBe(3)
  expect(b.exec('set k v px 100', 'publish news two')).toEqual(['OK', 3])
  cluster.run(1_000)
  const expected = ['news one', '__keyevent@0__:set k', 'news two', '__keyevent@0__:expired k']
  expect(received).toEqual([expected, expected, expected])
  a.start((done) => a.service.setKeyspaceEvents('', done)).wait()
})

test('a client runs data commands, but no others', () => {
  const remote = new RemoteRedis(client.router)
  const run = (isWrite: boolean, ...argv: string[]): unknown =>
    awaitResult(cluster, (done) => {
      spawn(
        remote.call(
          { database: SPREAD, key: 'k', commands: [argv], isWrite },
          { timeoutMs: 5_000 }
        ),
        done
      )
    })
  expect(run(true, 'rpush', 'k', 'x')).toEqual({ ok: true, value: [1] })
  expect(run(false, 'lrange', 'k', '0', '-1')).toEqual({ ok: true, value: [['x']] })
  for (const refused of [run(false, 'del', 'k'), run(true, 'flushall')]) {
    expect(refused).toMatchObject({ failure: { code: 'invalid_argument' } })
  }
})

describe.each([
  ['one partition', 0],
  ['a spread database', SPREAD]
])('in %s', (_, database) => {
  beforeEach(() => {
    for (const connection of [a, b, c]) connection.database = database
  })

  test('commands use large collections of several keys', () => {
    a.run(['sadd', 'a', ...ELEMENTS])
    a.run('sadd b extra')
    expect(b.pipeline(['sunionstore c a b', 'rename c {t}d', 'sdiff {t}d a', 'move a 5'])).toEqual([
      2_001,
      'OK',
      ['extra'],
      1
    ])
    expect(c.exec('exists a', 'select 5', 'scard a')).toEqual([0, 'OK', 2_000])
  })

  test('SORT and scripts use thousands of keys that they do not name', () => {
    const ids = numbered('', 2_000)
    a.run(['rpush', 'ids', ...ids])
    a.run(['mset', ...ids.flatMap((id) => [`w${id}`, `${ids.length - Number(id)}`])])
    const script = `for i = 0, 499 do
      if redis.call('del', 'w' .. i) == 0 then redis.call('incr', 'absent') end
    end`
    const calls = [b.send('sort ids by w* limit 0 2'), b.send(['eval', script, '0'])]
    // This simulated time is too short for one round trip per key.
    cluster.run(500)
    expect(calls.map(({ reply }) => reply)).toEqual([['1999', '1998'], null])
    expect(c.run('mget absent w499 w500')).toEqual([null, null, '1500'])
  })

  test('a script is confined to its database', () => {
    const run = (command: string) =>
      a.run(['eval', 'return redis.call(unpack(ARGV))', '0', ...command.split(' ')])
    a.run('set k v')
    for (const command of ['SELECT 5', 'move k 5', 'copy k k replace DB 5', 'flushall'])
      expect(run(command)).toMatch(/^-ERR a script can use only the database of its connection/)
    const allowed = [`select ${database}`, `copy k 5 db ${database}`, 'flushdb']
    expect(allowed.map(run)).toEqual(['OK', 1, 'OK'])
  })

  test('GET and SET handle other types, long values, TTLs and errors', () => {
    const long = 'x'.repeat(1_100_000)
    const cases = [
      ['rpush k x', 1],
      ['get k', expect.stringMatching(/^-WRONGTYPE/)],
      ['set k v EX 100', 'OK'],
      ['ttl k', 100],
      ['set k w ex 5 nx', null],
      ['set k w px 0', "-ERR invalid expire time in 'set' command"],
      ['set k', expect.stringMatching(/^-ERR wrong number/)],
      ['get k', 'v'],
      ['set k ', 'OK'],
      ['ttl k', -1],
      ['get k', ''],
      [`set k ${long}`, 'OK'],
      ['get k', long],
      ['get none', null]
    ] as const
    for (const [command, reply] of cases) expect(a.run(command)).toEqual(reply)
  })

  test('WATCH detects a change, even in the same batch', () => {
    a.watch('a', 'b', 'c')
    expect(a.exec('incr a', 'incr b')).toEqual([1, 1])
    a.watch('a', 'b', 'c')
    b.run('set c 1')
    expect(a.exec('incr a')).toBe(null)
    a.watch('a')
    a.send('incr a')
    expect([a.exec('incr a'), a.run('get a')]).toEqual([null, '2'])
  })

  test.each([
    ['one after the other', () => [b.run('set a 1'), b.run('del a')]],
    ['in one batch', () => b.exec('rpush a 1', 'lpop a')],
    ['by an expiry', () => [b.run('set a 1 px 50'), cluster.run(100)]]
  ])('WATCH detects that an absent key is created and deleted %s', (_, change) => {
    a.watch('a', 'b', 'c')
    change()
    c.watch('a')
    expect([a.exec('incr n'), c.exec('incr n')]).toEqual([null, [1]])
  })

  test('WATCH of an absent key ignores other keys and writes without effect', () => {
    a.watch(...numbered('{t}absent', 20))
    b.run(['mset', ...numbered('{t}other', 1_000)])
    b.pipeline(['del {t}absent1', 'zadd {t}absent1 xx 1 m', 'sunionstore {t}absent1 {t}none'])
    expect(a.exec('incr n')).toEqual([1])
  })

  test('transactions on the same keys all commit', () => {
    const commands = numbered('k', 4).map((key) => ['incr', key])
    const pending = [a, b, c].flatMap((each) =>
      numbered('', 8).flatMap(() => [
        each.start((done) => each.session.exec(database, commands, done)),
        each.send('incr k0')
      ])
    )
    for (const each of pending) each.wait()
    expect(a.run('mget k0 k1 k2 k3')).toEqual(['48', '24', '24', '24'])
  })

  test('blocked commands are served in order, before the next command', () => {
    const first = b.block('blpop queue 0')
    const second = a.block('blpop queue 0')
    cluster.run(11_000)
    expect(c.pipeline(['rpush queue 1 2 3', 'llen queue'])).toEqual([3, 1])
    expect([first.wait(), second.wait()]).toEqual([
      ['queue', '1'],
      ['queue', '2']
    ])
  })

  test('a command blocks on several keys and on streams', () => {
    const popped = a.block('brpop a b c d 0')
    const read = b.block('xread block 0 streams s $')
    c.pipeline(['rpush c x', 'xadd s 1-1 f v'])
    cluster.run(500)
    expect([popped.reply, read.reply]).toEqual([
      ['c', 'x'],
      ['s', [['1-1', ['f', 'v']]]]
    ])
  })

  test('a wait that has ended takes no element', () => {
    expect(a.run('blpop queue 0.2')).toBe(null)
    const unblocked = a.block('blpop queue 0')
    expect(a.session.unblock(errorReply('UNBLOCKED'))).toBe(true)
    expect(unblocked.wait()).toBe('-UNBLOCKED')
    b.block('blpop queue 0')
    b.session.close()
    cluster.run(100)
    expect(c.pipeline(['rpush queue x', 'llen queue'])).toEqual([1, 1])
  })

  test('SCAN returns each key once, while keys are deleted and the node changes', () => {
    const keys = [...numbered('key', 60), ...numbered('key{', 20).map((key) => `${key}}`)]
    a.run(['mset', ...keys.flatMap((key) => [key, '']), 'other', ''])
    expect([b.run('dbsize'), b.run('keys o*r')]).toEqual([81, ['other']])
    const found: string[] = []
    let cursor = '0'
    do {
      const [next, page] = (found.length % 2 ? b : c).run(`scan ${cursor} match key* count 7`) as [
        string,
        string[]
      ]
      cursor = next
      found.push(...page)
      a.run(['del', 'none', ...page.slice(-2)])
    } while (cursor !== '0')
    expect(found.sort()).toEqual(keys.sort())
  })

  test('commands on the whole database work alone and in a transaction', () => {
    expect(a.pipeline(['randomkey', 'sadd {s} m', 'randomkey', 'set k v'])).toEqual([
      null,
      1,
      '{s}',
      'OK'
    ])
    expect(a.run('scan 0 type set')).toEqual(['0', ['{s}']])
    expect(b.exec('set new v', 'dbsize', 'flushdb', 'keys *')).toEqual(['OK', 3, 'OK', []])
    expect(c.run('dbsize')).toBe(0)
  })
})

test('a blocked command outlasts the expiry of its session', () => {
  const stateLimits = { indexWindow: 5, unusedMsMin: 50 }
  const small = startCluster('expired wait', 3, 0, { partitions: 1, stateLimits })
  const producer = new Connection(small)
  const popped = new Connection(small, homeLeader(small).others[0]).block('blpop queue 0')
  for (let i = 0; i < 20; i++) producer.run('incr counter')
  expect(producer.run('rpush queue 1 2')).toBe(2)
  expect(popped.wait()).toEqual(['queue', '1'])
  expect(producer.run('lrange queue 0 -1')).toEqual(['2'])
})

test('a blocked command fails at once if its session expires after a failed poll', () => {
  const stateLimits = { indexWindow: 5, unusedMsMin: 50 }
  const small = startCluster('expired wait in doubt', 3, 0, { partitions: 1, stateLimits })
  const { leader, others } = homeLeader(small)
  const producer = new Connection(small, leader)
  const popped = new Connection(small, others[0]).block('blpop queue 0')
  others[0]?.process?.pause(3_500)
  small.run(3_500)
  for (let i = 0; i < 20; i++) producer.run('incr counter')
  producer.run('rpush queue 1')
  small.run(1_000)
  expect(popped.reply).toMatch(/^-ERR unknown_outcome/)
  expect(producer.run('lrange queue 0 -1')).toEqual(['1'])
})

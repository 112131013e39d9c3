import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/base/protocol/commands/command.ts'
import { rangeDigest } from '../../../src/base/protocol/commit/version-7-digest.ts'
import { newCall } from '../../../src/client/redis/call.ts'
import { decodeOutcomes, encodeProgram } from '../../../src/client/redis/messages.ts'
import { DEFAULT_SETTINGS, withPlacement } from '../../../src/client/redis/settings.ts'
import { leaderCommand, type ReplyContent } from '../../../src/core/replication/replies.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader, numbered } from './connection.ts'

const ID = { session: 'ab'.repeat(16), seq: 1, ackedUpTo: 0, knownApplied: 1 }
const KEY = utf8('{redis:0}k')

/** `remote` is connected to a follower of the home partition, and `local` to its leader. */
function start(options: Partial<ClusterOptions> = {}) {
  const cluster = startCluster('redis faults', 3, 0, { partitions: 2, ...options })
  cluster.run(2_500)
  const { leader, replica, others } = homeLeader(cluster)
  const follower = others[0] as SimulatedNode
  const remote = new Connection(cluster, follower)
  const local = new Connection(cluster, leader)
  expect([remote.run('set k 0'), local.run('incrby k 0')]).toEqual(['OK', 0])
  return { cluster, leader, replica, others, follower, remote, local }
}

/** Puts a command into the log of the home partition, without the checks of the Redis service. */
function propose(cluster: SimulatedCluster, command: Uint8Array): ReplyContent {
  return awaitResult(cluster, (respond) =>
    homeLeader(cluster).replica.mutate(command, { respond, isExpired: () => false })
  )
}

test.each([
  ['incr k', 1, 'get k', '1'],
  ['lpop list', 'a', 'lrange list 0 -1', ['b']]
])('%s runs once if its leader dies before the reply', (command, reply, read, state) => {
  const { cluster, leader, replica, follower, remote } = start()
  remote.run('rpush list a b')
  const { index } = replica.state.applied
  cluster.network.clog(leader.name, follower.name, 60_000)
  const pending = remote.send(command)
  expect(cluster.runTo(500, () => replica.state.applied.index > index)).toBe(true)
  leader.kill()
  expect([pending.reply, pending.wait(), remote.run(read)]).toEqual([undefined, reply, state])
})

test('a wait that times out still gets the element that it has taken', () => {
  const { cluster, leader, replica, follower, remote, local } = start()
  const pending = remote.block('blpop list 0.5')
  const { lastIndex } = replica.raft.status
  const pushed = local.send('rpush list a b')
  while (replica.raft.status.lastIndex === lastIndex) cluster.run(0.01)
  cluster.network.clog(leader.name, follower.name, 60_000)
  expect([pushed.wait(), local.run('llen list'), pending.reply]).toEqual([2, 1, undefined])
  leader.kill()
  expect([pending.wait(), remote.run('lrange list 0 -1')]).toEqual([['list', 'a'], ['b']])
})

test.each<[string, string | string[]]>([
  ['a command', 'rpush list a b c'],
  ['a script that hides its key', ['eval', "redis.call('rpush', 'list', 'a', 'b', 'c')", '0']],
  [
    'a transaction over partitions',
    ['eval', "redis.call('rpush', 'list', 'a', 'b', 'c')", '4', '{a}', '{b}', '{c}', '{d}']
  ]
])('what %s pushes is not popped for a frozen node', (_, push) => {
  const { cluster, others, follower, local } = start()
  const frozen = [0, 1].map(() => new Connection(cluster, follower).block('blpop list 0'))
  const healthy = new Connection(cluster, others[1]).block('blpop list 0')
  follower.process?.pause(3_000)
  local.run(push)
  cluster.run(300)
  expect([healthy.reply, local.run('lrange list 0 -1')]).toEqual([
    ['list', 'a'],
    ['b', 'c']
  ])
  expect(frozen.flatMap((pending) => pending.wait()).sort()).toEqual(['b', 'c', 'list', 'list'])
})

test('a pipeline of pushes stays one entry while clients of other nodes wait', () => {
  const { cluster, replica, others, local } = start()
  const waiting = [0, 1, 0, 1].map((at) => new Connection(cluster, others[at]).block('blpop q 0'))
  const { index } = replica.state.applied
  local.pipeline(numbered('rpush q ', 10))
  expect(waiting.map((pending) => pending.wait())).toEqual(numbered('', 4).map((n) => ['q', n]))
  expect(replica.state.applied.index).toBe(index + 1)
})

test('a blocked command keeps waiting at the next leader', () => {
  const { cluster, leader, others, remote } = start()
  const pending = remote.block('blpop list 0')
  leader.kill()
  expect(new Connection(cluster, others[1]).run('rpush list a')).toBe(1)
  expect(pending.wait()).toEqual(['list', 'a'])
})

test('a late copy of a write that had no effect has none either', () => {
  const { cluster, replica, local } = start()
  const settings = withPlacement(DEFAULT_SETTINGS, 0, 'single')
  const program = encodeProgram({ settings, runs: [[newCall(0, [['setnx', 'k', 'late']], '')]] })
  const body = encodeCommand({ ...ID, operation: { type: 'evaluate', program } })
  const send = (): unknown => {
    const reply = awaitResult<ReplyContent>(cluster, (respond) => {
      const request = { kind: 'mutate', body, principal: '', timeoutMs: 10_000 } as const
      local.service.leader.serve(replica, request, { respond, isExpired: () => false }, 'self')
    })
    return decodeOutcomes(reply.body)[0]?.[0]
  }
  expect([send(), local.run('del k'), send(), local.run('get k')]).toMatchObject([
    { reply: 0 },
    1,
    { reply: 0 },
    null
  ])
})

test('the log applies no batch that repeats a command or has read an old revision', () => {
  const { cluster, replica, local } = start()
  const store = (name: string, seq: number, revision: number): void => {
    const writes = [{ type: 'put', key: utf8(`{redis:0}${name}`), value: utf8('x') }] as const
    const answers = [{ ...ID, seq, replies: new Uint8Array() }]
    const checks = { index: 1, counter: 0, reads: [{ key: KEY, revision }], revisions: [0] }
    propose(cluster, leaderCommand({ type: 'store-batch', ...checks, writes, answers }))
  }
  const revision = replica.state.read(KEY)?.revision ?? 0
  store('first', 1, revision)
  store('repeated', 1, revision)
  store('outdated', 2, revision - 1)
  expect(local.run('mget first repeated outdated')).toEqual(['x', null, null])
})

test('a stream of plain writes to a key neither starves Redis commands nor is lost', () => {
  const { cluster, remote } = start()
  const operation: Operation = { type: 'increment', key: KEY, by: 1 }
  let plainWrites = 0
  let isWriting = true
  const write = (): void => {
    cluster.clients[0]?.call({ kind: 'mutate', operation }, 5_000, ({ ok }) => {
      plainWrites += Number(ok)
      if (isWriting) write()
    })
  }
  for (let writers = 0; writers < 16; writers++) {
    write()
    cluster.run(1)
  }
  for (let count = 0; count < 5; count++) {
    const pending = remote.send('incr k')
    expect(cluster.runTo(200, () => pending.reply !== undefined)).toBe(true)
  }
  isWriting = false
  cluster.run(500)
  expect(remote.run('get k')).toBe(`${plainWrites + 5}`)
})

test.each([
  ['rpush z a', 1],
  ['mset z 1 {a} 1 {b} 1 {c} 1', 'OK']
])('transactions that keep scanning a range do not starve %s', (command, reply) => {
  const { cluster, replica, remote } = start()
  const key = utf8('{redis:0}z')
  const empty = { start: key, end: undefined, count: 0, digest: rangeDigest([]) }
  const checks = [{ type: 'range', group: replica.group, ...empty }] as const
  const scan = { kind: 'transact', checks, writes: [] } as const
  const [client] = cluster.clients
  const scanUntil = (isDone: () => boolean): void => {
    for (let steps = 0; steps < 400 && !isDone(); steps++) {
      client?.call(scan, 5_000, () => {})
      cluster.run(5)
    }
  }
  scanUntil(() => replica.state.transactions.blockerOf(key) !== undefined)
  const pending = remote.send(command)
  scanUntil(() => pending.reply !== undefined)
  expect(pending.reply).toBe(reply)
})

test('a read reports an expiry only after the log has reached its time', () => {
  const { cluster, replica, local } = start()
  for (const ttlMs of [30, 47, 64]) {
    local.run(`set k v px ${ttlMs}`)
    const expiresAt = replica.state.read(KEY)?.expiresAt ?? Number.NaN
    cluster.run(expiresAt - replica.clock.peek() + 1)
    expect(local.run('get k')).toBe(null)
    expect(replica.state.time).toBeGreaterThanOrEqual(expiresAt)
  }
})

test('reads over several partitions see a transaction entirely or not at all', () => {
  const { cluster, remote, local, others } = start()
  const keys = numbered('', 6).map((tag) => `{${tag}}`)
  const reader = new Connection(cluster, others[1])
  for (const { name } of cluster.nodes) cluster.network.slow(others[1]?.name ?? '', name, 20)
  const writes = numbered('', 30).map((value) =>
    local.send(['mset', ...keys.flatMap((key) => [key, value])])
  )
  while (writes.at(-1)?.reply === undefined) {
    for (const read of [reader, remote].map((each) => each.send(['mget', ...keys]))) {
      expect(new Set(read.wait() as string[]).size).toBe(1)
    }
  }
})

test('a database that outgrows its partition is reported once', () => {
  const warnings: unknown[] = []
  const log = (_: string, event: string, fields: unknown): void => {
    if (event.includes('outgrown')) warnings.push(fields)
  }
  const { cluster } = start({ limits: { redisDatabaseBytesMax: 20_000 }, logger: { log } })
  // The first leader may still hand over to the preferred one.
  cluster.run(6_000)
  const local = new Connection(cluster, homeLeader(cluster).leader)
  cluster.run(6_000)
  expect(local.service.databaseSizes.sizes.get(0)).toMatchObject({ isOversized: false })
  local.run(['rpush', 'list', ...numbered('element', 3_000)])
  cluster.run(12_000)
  expect(warnings).toMatchObject([{ database: 0, advice: expect.stringContaining('--spread') }])
})

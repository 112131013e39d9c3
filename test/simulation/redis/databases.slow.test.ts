import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { KeyspaceStats } from '../../../src/interfaces/redis/executor/key-counts.ts'
import { longTest } from '../../long-test.ts'
import {
  awaitResult,
  hasNoMoves,
  replicaCounts,
  requestChange,
  restartUpdated,
  startCluster
} from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader, numbered } from './connection.ts'

const NO_BYTES = new Uint8Array(0)

function start(name: string, options: Partial<ClusterOptions> = {}) {
  const cluster = startCluster(name, 1, 0, { partitions: 2, replicas: 1, ...options })
  return [cluster, new Connection(cluster)] as const
}

function fill(redis: Connection, count: number): void {
  for (const keys of [numbered('key', count - 10), numbered('{', 10).map((key) => `${key}}`)])
    expect(redis.run(['mset', ...keys.flatMap((key) => [key, ''])])).toBe('OK')
}

function restart(cluster: SimulatedCluster): Connection {
  restartUpdated(cluster)
  return new Connection(cluster)
}

const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 5_000, done))

/** Returns the replies, and fails if the node has scanned for them. */
function withoutScans<T>({ nodes: [node] }: SimulatedCluster, run: () => T): T {
  const scans = () => node?.server?.requestLog.stats.self.kinds.get('scan')?.latency.count
  const before = scans()
  const replies = run()
  expect(scans()).toBe(before)
  return replies
}

const storedKeys = (cluster: SimulatedCluster, node = cluster.nodes[0]): number =>
  [...(node?.server?.nodeReplicas.replicas() ?? [])].reduce((n, { state }) => n + state.keyCount, 0)

test('DBSIZE and FLUSHDB need no scan, and a restart interrupts neither', () => {
  const [cluster, redis] = start('flush')
  fill(redis, 3_000)
  redis.pipeline(['set brief 1 px 1', 'sadd set a', 'move set 2'])
  // No Redis command finds this key, because the database is not spread.
  const operation = { type: 'put', key: utf8('redis:0:plain'), value: NO_BYTES } as const
  call(cluster, { kind: 'mutate', operation })
  const commands = ['dbsize', 'flushdb', 'dbsize', 'set key7 new', 'mget key7 key8 {1}', 'dbsize']
  expect(withoutScans(cluster, () => redis.pipeline(commands))).toEqual([
    3_000,
    'OK',
    0,
    'OK',
    ['new', null, null],
    1
  ])
  expect(
    withoutScans(cluster, () => redis.exec('set a 1', 'del key7', 'set b 1', 'dbsize'))
  ).toEqual(['OK', 1, 'OK', 2])
  expect(storedKeys(cluster)).toBeGreaterThan(1_000)
  const restarted = restart(cluster)
  expect(restarted.pipeline(['dbsize', 'keys *', 'exists key999'])).toEqual([2, ['a', 'b'], 0])
  // The other three are the settings, the plain key, and the one in database 2.
  expect(cluster.runTo(5_000, () => storedKeys(cluster) === 5)).toBe(true)
})

longTest('a listing after a flush does not read the flushed keys', () => {
  const [cluster, redis] = start('listing')
  fill(redis, 6_000)
  const { replica } = homeLeader(cluster)
  // One page of a scan would include all rows that are only in memory.
  cluster.run(3_000)
  replica.expiryPause.begin(Infinity)
  redis.pipeline(['flushdb', 'mset key5 1 key55 1 key999 1 z 1 {t} 1', 'del key55', 'set y 1 px 1'])
  cluster.run(50)
  const stats = cluster.nodes[0]?.server?.requestLog.stats.self.kinds
  const scans = () => stats?.get('scan')?.latency.count ?? 0
  const before = scans()
  const all = ['key5', 'key999', 'z', '{t}']
  expect((redis.run('keys *') as string[]).sort()).toEqual(all)
  const [cursor, first] = redis.run('scan 0 count 2') as [string, string[]]
  expect([first, redis.run(`scan ${cursor}`)]).toEqual([all.slice(0, 2), ['0', all.slice(2)]])
  expect(all).toContain(redis.run('randomkey'))
  expect(scans() - before).toBeLessThan(16)
  // A new leader does not know the keys, and scans.
  expect(restart(cluster).pipeline(['set a 1', 'keys [a-z]*'])[1]).toEqual([
    'a',
    ...all.slice(0, 3)
  ])
})

test('other interfaces and later backups do not see flushed keys, but earlier backups do', () => {
  const [cluster, redis] = start('backups')
  const { group } = homeLeader(cluster).replica
  const begin = (digit: string) => {
    const ref = { id: digit.repeat(32), prefix: utf8('{redis:0}key19') }
    call(cluster, {
      kind: 'mutate',
      group,
      operation: { type: 'backup', step: 'begin', pauseMs: 0, ...ref }
    })
    const limits = { start: NO_BYTES, knownUpTo: 0, entriesMax: 512, bytesMax: 100_000 }
    const query = { type: 'rows', owner: undefined, ...ref, ...limits } as const
    return (): unknown => {
      const outcome = call(cluster, { kind: 'backup', group, query })
      if (!outcome.ok || outcome.kind !== 'backup' || outcome.reply.type !== 'rows') return outcome
      return outcome.reply.rows.filter(({ stored }) => stored !== undefined).length
    }
  }
  fill(redis, 2_010)
  const earlier = begin('a')
  redis.pipeline(['flushdb', 'set key199 new'])
  const later = begin('b')
  const scan = {
    start: utf8('{redis:0}key198'),
    end: utf8('{redis:0}key2'),
    reverse: false,
    keysOnly: true,
    entriesMax: 100,
    bytesMax: 10_000
  }
  const outcome = call(cluster, { kind: 'scan', group, scan, consistency: 'eventual' })
  const entries = outcome.ok && outcome.kind === 'scan' ? outcome.page.entries : []
  expect(entries.map(({ key }) => utf8Text(key))).toEqual(['{redis:0}key199'])
  expect(storedKeys(cluster)).toBeGreaterThan(900)
  expect([earlier(), later()]).toEqual([111, 1])
  expect(cluster.runTo(5_000, () => storedKeys(cluster) === 2)).toBe(true)
  expect([earlier(), later()]).toEqual([111, 1])
})

longTest('counts, a pending flush and expiring fields survive a split and a move', () => {
  // With sets, the move starts a second later, and would arrive after the flush is complete.
  const cluster = startCluster('move', 2, 0, {
    partitions: 4,
    replicas: 1,
    logs: 1,
    placement: 'partitions'
  })
  const old = new Connection(cluster)
  old.database = 1
  fill(old, 500)
  old.pipeline(['expire key1 9000', 'hset h a 1 b 2', 'hexpire h 60 fields 1 a'])
  expect(requestChange(cluster, { type: 'set', settings: { logs: 4 } })).toBe('')
  const logs = () => cluster.nodes[0]?.server?.membership.map?.placements.map(({ log }) => log)
  expect(cluster.runTo(30_000, () => logs()?.join('') === '' && hasNoMoves(cluster))).toBe(true)
  cluster.run(10_000)
  old.database = 0
  for (const round of numbered('round', 8))
    old.run(['mset', ...numbered(round, 5_000).flatMap((key) => [key, ''])])
  old.pipeline(['flushdb', 'mset a 1 {b} 2'])
  const { leader, others, replica } = homeLeader(cluster)
  expect(requestChange(cluster, { type: 'drain', node: leader.name })).toBe('')
  const copy = () => others[0]?.server?.nodeReplicas.get(replica.group)?.state
  // The copy gets the rest of the flush from the log one round trip after its snapshot.
  const deadline = cluster.sim.now + 30_000
  while (!copy()?.keyCount && cluster.sim.now < deadline) cluster.run(0.1)
  expect(copy()?.databases.passes.size).toBeGreaterThan(0)
  expect(cluster.runTo(40_000, () => replicaCounts(cluster)[leader.name] === 0)).toBe(true)
  const redis = new Connection(cluster, others[0])
  const received = redis.subscribe()
  redis.start((done) => redis.service.setKeyspaceEvents('Eh', done)).wait()
  const { databases } = awaitResult<KeyspaceStats>(cluster, (done) =>
    redis.service.keyspaceStats(done)
  )
  expect(databases?.slice(0, 2)).toMatchObject([
    { keys: 2, expiring: 0 },
    { keys: 501, expiring: 1 }
  ])
  expect(redis.pipeline(['keys [ar]*', 'exists {b} round7999'])).toEqual([['a'], 1])
  cluster.runTo(60_000, () => received.length > 0)
  expect(received).toEqual(['__keyevent@1__:hexpired h'])
  // The settings and a message counter are keys too.
  expect(cluster.runTo(30_000, () => storedKeys(cluster, others[0]) === 505)).toBe(true)
})

test('DBSIZE omits an expired key that follows many unflushed deletes', () => {
  const [cluster, redis] = start('deleted expiries')
  const forAll = (call: string) => ['eval', `for i = 1, 1100 do redis.call(${call}) end`, '0']
  expect(redis.run(forAll(`'set', i, '', 'px', 20`))).toBeNull()
  expect(redis.run(forAll(`'del', i`))).toBeNull()
  redis.run(['set', 'brief', '', 'px', '20'])
  cluster.run(21)
  expect(redis.pipeline(['dbsize', 'exists brief'])).toEqual([0, 0])
})

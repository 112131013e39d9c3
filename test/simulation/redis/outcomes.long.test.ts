import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { Connection, homeLeader, keysApart, type Pending, spread } from './connection.ts'

// Goal: while its connection is open, a caller learns the outcome of a write that was sent.

/** Longer than two timeouts of a command. */
const OUTAGE_MS = 25_000
const PARTITIONS = 2

/** `remote` is connected to `gateway`, a follower, and `local` to the leader. */
function start() {
  const cluster = startCluster('outcomes', 3, 0, { partitions: PARTITIONS, logs: 1 })
  cluster.run(2_500)
  spread(cluster, 1)
  const { leader, replica, others } = homeLeader(cluster)
  const gateway = others[0] as SimulatedNode
  const [remote, local] = [new Connection(cluster, gateway), new Connection(cluster, leader)]
  const [other = ''] = keysApart(PARTITIONS, 1)
  remote.pipeline(['rpush jobs a b', `del ${other}`])
  const peers = cluster.nodes.filter((node) => node !== gateway).map(({ name }) => name)
  /** Lets the next write reach the log, and then holds back all replies. */
  const delayReply = (): void => {
    const { lastIndex } = replica.raft.status
    while (replica.raft.status.lastIndex === lastIndex) cluster.run(0.01)
    for (const peer of peers) cluster.network.clog(peer, gateway.name, OUTAGE_MS)
  }
  const isolate = () => cluster.network.partition([gateway.name], peers)
  return { cluster, gateway, remote, local, other, delayReply, isolate }
}

const POP_SCRIPT = "redis.call('del', KEYS[1]) return redis.call('rpop', KEYS[2])"

test.each<[string, (redis: Connection, other: string) => Pending, unknown]>([
  ['a command', (redis) => redis.send('rpop jobs'), 'b'],
  ['a blocking pop', (redis) => redis.send('brpop jobs 1'), ['jobs', 'b']],
  ['a command over partitions', (redis, other) => redis.send(`rpoplpush jobs ${other}`), 'b'],
  ['a pop over partitions', (redis, other) => redis.send(`brpop ${other} jobs 1`), ['jobs', 'b']],
  [
    'a script over partitions',
    (redis, other) => redis.send(['eval', POP_SCRIPT, '2', other, 'jobs']),
    'b'
  ],
  [
    'a transaction over partitions',
    (redis, other) => redis.sendExec(`incr ${other}`, 'rpop jobs'),
    [1, 'b']
  ]
])('%s gets a reply that arrives after its timeout', (_, send, reply) => {
  const { remote, local, other, delayReply } = start()
  remote.run(['eval', POP_SCRIPT, '2', other, 'absent'])
  const pending = send(remote, other)
  delayReply()
  expect([pending.wait(), local.run('lrange jobs 0 -1')]).toEqual([reply, ['a']])
})

test.each(['set k v', 'flushdb'])('so does %s in a spread database', (command) => {
  const { remote, delayReply } = start()
  remote.database = 1
  const pending = remote.send(command)
  delayReply()
  expect(pending.wait()).toBe('OK')
})

test('so does a blocked pop that its leader has served', () => {
  const { remote, local, delayReply } = start()
  const pending = remote.block('brpop empty 1')
  local.send('rpush empty a')
  delayReply()
  expect([pending.wait(), local.run('llen empty')]).toEqual([['empty', 'a'], 0])
})

test('a pop whose commit begins just before its timeout gets its job', () => {
  const { cluster, gateway, remote, local, other } = start()
  const pending = remote.send(`brpop ${other} jobs 0`)
  cluster.run(0.01)
  gateway.process?.pause(9_900)
  cluster.run(9_890)
  for (const { disk } of cluster.nodes) disk.hangSyncs()
  cluster.run(500)
  for (const { disk } of cluster.nodes) disk.resumeSyncs()
  expect([pending.wait(), local.run('lrange jobs 0 -1')]).toEqual([['jobs', 'b'], ['a']])
})

test.each([0, 1])('a lost write in database %d does not run long after it was sent', (database) => {
  const { cluster, gateway, remote, local, isolate } = start()
  const closing = new Connection(cluster, gateway)
  for (const redis of [remote, local, closing]) redis.database = database
  const heal = isolate()
  const pending = remote.send('incr {k}count')
  closing.send('set {k}name old')
  cluster.run(1_000)
  closing.session.close()
  local.run('set {k}name new')
  cluster.run(OUTAGE_MS)
  heal()
  expect(pending.wait()).toMatch(/^-TRYAGAIN/)
  cluster.run(5_000)
  expect(local.run('mget {k}count {k}name')).toEqual([null, 'new'])
})

test('a write that was never sent fails at its timeout', () => {
  const { cluster, gateway, remote, other } = start()
  for (const node of cluster.nodes) if (node !== gateway) node.kill()
  cluster.run(OUTAGE_MS)
  for (const command of ['incr k', `brpop ${other} jobs 0`])
    expect(remote.run(command)).toMatch(/^-TRYAGAIN/)
})

import { expect, test } from 'vitest'
import { isConfirmedBy } from '../../../src/core/replication/reads/read-index.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { Connection, homeLeader } from './connection.ts'

/** `remote` is connected to a follower of the home partition, and `local` to its leader. */
function start(options: Partial<ClusterOptions> = {}) {
  const cluster = startCluster('redis round trips', 3, 0, { partitions: 1, ...options })
  cluster.run(2_500)
  const { leader, replica, others } = homeLeader(cluster)
  const replicaAt = ({ server }: SimulatedNode) =>
    server?.nodeReplicas.get(replica.group) as Replica
  const followers = others.map(replicaAt) as [Replica, Replica]
  const remote = new Connection(cluster, others[0])
  const local = new Connection(cluster, leader)
  expect([remote.run('set k old'), local.run('get k')]).toEqual(['OK', 'old'])
  cluster.run(200)
  return { cluster, leader, replica, others, followers, remote, local }
}

const confirms = ({ id, raft }: Replica, leader: Replica): boolean =>
  isConfirmedBy(leader, { replica: id, term: raft.currentTerm })

test('a read needs a round only if its sender and the leader are no majority', () => {
  const { leader, remote, local } = start()
  const rounds = (): number => leader.server?.nodeReplicas.readIndex.rounds ?? Number.NaN
  const before = rounds()
  expect([remote.run('get k'), rounds()]).toEqual(['old', before])
  expect([local.run('get k'), rounds()]).toEqual(['old', before + 1])
})

test('a sender confirms neither a deposed leader nor one that has not committed yet', () => {
  const { cluster, leader, replica, others, followers } = start()
  const [a, b] = followers
  for (const { name } of others) {
    cluster.network.clog(name, leader.name, 5_000)
    cluster.network.clog(leader.name, name, 5_000)
  }
  cluster.run(20)
  for (const { server } of others) server?.nodeReplicas.logOf(a.group)?.leaderGone()
  for (let steps = 0; steps < 10_000 && !a.isLeader && !b.isLeader; steps++) cluster.run(0.1)
  const [successor, voter] = a.isLeader ? [a, b] : [b, a]
  expect([successor.isLeader, confirms(voter, successor)]).toEqual([true, false])
  expect(cluster.runTo(100, () => confirms(voter, successor))).toBe(true)
  expect([replica.isLeader, confirms(voter, replica)]).toEqual([true, false])
})

test("a read does not wait for a write that the leader's disk has yet to sync", () => {
  const { cluster, leader, replica, followers, remote, local } = start()
  leader.disk.hangSyncs()
  const write = local.send('set k new')
  const { lastIndex } = replica.raft.status
  const hasWrite = ({ id }: Replica): boolean => (replica.raft.progress(id)?.match ?? 0) > lastIndex
  expect(cluster.runTo(200, () => followers.every(hasWrite))).toBe(true)
  expect([remote.run('get k'), write.reply, replica.isLeader]).toEqual(['old', undefined, true])
})

test('replies are sent before the leader evaluates a large backlog', () => {
  const { cluster, leader, replica, local } = start()
  const other = new Connection(cluster, leader)
  const { index } = replica.state.applied
  const small = local.send('set k new')
  cluster.run(0.01)
  const large = other.send(['set', 'large', 'x'.repeat(10_000)])
  while (small.reply === undefined) cluster.run(0.001)
  expect(replica.raft.status.lastIndex).toBe(index + 1)
  expect(large.wait()).toBe('OK')
})

test('a busy follower that serves Redis connections applies entries in batches', () => {
  const { followers, remote } = start({ limits: { busyEntriesPerTick: 1 } })
  const [{ raft, state }] = followers
  const lag = (): number => raft.commit - state.applied.index
  for (let writes = 0; writes < 100 && lag() < 3; writes++) remote.run('incr count')
  expect(lag()).toBeGreaterThanOrEqual(3)
})

test.each([
  ['large entry only after it has acknowledged the next', 10_000, false],
  ['small entry at once', 10, true]
])('a follower applies a %s', (_, bytes, isAppliedAtOnce) => {
  const { cluster, replica, followers, local } = start()
  const first = replica.raft.status.lastIndex + 1
  local.send(['set', 'first', 'x'.repeat(bytes)])
  while (replica.raft.status.lastIndex < first) cluster.run(0.001)
  local.send('set second 2')
  while (replica.raft.commit < first) cluster.run(0.001)
  // Only a follower that has synced the first entry can apply it.
  const follower = followers.find(({ id }) => replica.raft.progress(id)?.match === first) as Replica
  while (follower.raft.status.lastIndex <= first) cluster.run(0.001)
  cluster.run(0.05)
  expect(follower.raft.commit).toBe(first)
  expect(follower.state.applied.index === first).toBe(isAppliedAtOnce)
  while (replica.raft.progress(follower.id)?.match !== first + 1) cluster.run(0.001)
  cluster.run(0.05)
  expect(follower.state.applied.index).toBeGreaterThanOrEqual(first)
})

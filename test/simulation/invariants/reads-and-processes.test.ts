import { expect, test } from 'vitest'
import { utf8 } from '../../../src/protocol/bytes.ts'
import type { Replica } from '../../../src/replication/replica.ts'
import { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import type { SimulatedNode } from '../../../src/simulation/node.ts'
import { Simulator } from '../../../src/simulation/simulator.ts'

// Goal: the oracles of strong reads and of what a node does as a whole see the breach each is
// there for. Method: as oracles.test.ts.

function startCluster(seed: string): { cluster: SimulatedCluster; leader: SimulatedNode } {
  const cluster = new SimulatedCluster(new Simulator(`conduct ${seed}`), {
    nodes: 3,
    replicas: 3,
    partitions: 1,
    clients: 1,
    limits: {}
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  put(cluster)
  const leader = cluster.nodes.find((node) => replicaOf(node).isLeader)
  if (leader === undefined) throw new Error('no leader')
  return { cluster, leader }
}

function replicaOf({ server }: SimulatedNode): Replica {
  const replica = server?.host.get(1)
  if (replica === undefined) throw new Error('no replica')
  return replica
}

function put(cluster: SimulatedCluster): void {
  let isAnswered = false
  const operation = { type: 'put', key: utf8('key'), value: utf8('value') } as const
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 8_000, (outcome) => {
    isAnswered = outcome.ok
  })
  expect(cluster.runTo(10_000, () => isAnswered)).toBe(true)
}

/** A strong read that comes to `node` now; the result serves it, when all have confirmed it. */
function confirmedRead(cluster: SimulatedCluster, node: SimulatedNode): () => void {
  const run = unconfirmedRead(cluster, node)
  return () => {
    confirm(cluster, node)
    run()
  }
}

function unconfirmedRead({ invariants }: SimulatedCluster, node: SimulatedNode): () => void {
  const wait = { run: () => {}, fail: () => {}, isExpired: () => false }
  return invariants.observerOf(node).wrapRead(replicaOf(node), wait).run
}

/** All others say that they follow `node`. */
function confirm({ nodes, invariants }: SimulatedCluster, node: SimulatedNode): void {
  const { group, id, raft } = replicaOf(node)
  for (const other of nodes) {
    const { id: to } = replicaOf(other)
    const request = { group, from: id, to, term: raft.currentTerm }
    if (other !== node) invariants.observerOf(other).onConfirm(replicaOf(other), request)
  }
}

test('a strong read of one that does not have all that was committed', () => {
  const { cluster, leader } = startCluster('behind')
  const follower = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  cluster.run(1_000)
  follower.process?.pause(60_000)
  const early = confirmedRead(cluster, follower)
  put(cluster)
  expect(early).not.toThrow()
  expect(confirmedRead(cluster, follower)).toThrow(
    /serves a strong read at \d+, and \d+ was committed/
  )
  expect(confirmedRead(cluster, leader)).not.toThrow()
})

test('a strong read that nobody confirmed since it came', () => {
  const { cluster, leader } = startCluster('unconfirmed')
  confirm(cluster, leader)
  const read = unconfirmedRead(cluster, leader)
  expect(read).toThrow(/no majority has confirmed it since the read came/)
  confirm(cluster, leader)
  expect(read).not.toThrow()
})

test('a strong read that was confirmed may be served when its leader has fallen', () => {
  const { cluster, leader } = startCluster('fallen')
  const read = unconfirmedRead(cluster, leader)
  const { term } = replicaOf(leader).raft.status
  confirm(cluster, leader)
  replicaOf(leader).stepDown()
  const isLater = (): boolean => replicaOf(leader).raft.currentTerm > term
  for (let i = 0; i < 20 && !isLater(); i++) {
    cluster.runTo(10_000, () => cluster.isHealthy)
    for (const node of cluster.nodes) replicaOf(node).stepDown()
  }
  expect(isLater()).toBe(true)
  expect(read).not.toThrow()
})

test('a strong read of a leader whose successor leads already', () => {
  const { cluster, leader } = startCluster('deposed')
  leader.process?.pause(60_000)
  const early = confirmedRead(cluster, leader)
  const successor = (): SimulatedNode | undefined =>
    cluster.nodes.find((node) => node !== leader && replicaOf(node).isLeader)
  expect(cluster.runTo(10_000, () => successor() !== undefined)).toBe(true)
  cluster.run(1)
  expect(early).not.toThrow()
  expect(confirmedRead(cluster, leader)).toThrow(/had a leader when it came/)
})

test('a leader that does not mind a disk that hangs', () => {
  const { cluster, leader } = startCluster('hung')
  const host = leader.server?.host
  if (host === undefined) throw new Error('no host')
  leader.disk.hangSyncs()
  host.tick = () => {
    for (const replica of host.replicas()) replica.tick()
  }
  const operation = { type: 'put', key: utf8('key'), value: utf8('value') } as const
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 1_000, () => {})
  expect(() => cluster.run(6_000)).toThrow(/leads on, and its disk has hung/)
})

test('a node that goes back to an older map', () => {
  const { cluster, leader } = startCluster('map')
  const membership = leader.server?.membership
  const map = membership?.map
  if (membership === undefined || map === undefined) throw new Error('no map')
  membership.setMap({ ...map, epoch: map.epoch + 1 })
  cluster.run(200)
  membership.setMap(map)
  expect(() => cluster.run(200)).toThrow(/goes by the map of epoch 1, and before by 2/)
})

test('entries applied before they are durable', () => {
  const { cluster, leader } = startCluster('applied')
  const replica = replicaOf(leader)
  const observer = cluster.invariants.observerOf(leader)
  const index = replica.raft.status.lastIndex + 1
  const entry = { index, term: replica.raft.currentTerm, kind: 'empty', data: utf8('') } as const
  const nothing = { messages: [], messagesAfterPersist: [], snapshotsNeeded: [], entries: [] }
  const ready = { ...nothing, reset: undefined, hardState: undefined, committed: [entry] }
  expect(() => observer.onReady(replica, ready)).toThrow(/applies entry \d+ of term \d+/)
})

import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { Replica } from '../../../src/core/replication/replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkLiveness } from './liveness.ts'

// Goal: each read and process invariant detects its violation. Method: as in consensus.test.ts.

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

const logOf = ({ server }: SimulatedNode) => server?.nodeReplicas.logOf(1) as LogReplica

function replicaOf({ server }: SimulatedNode): Replica {
  const replica = server?.nodeReplicas.get(1)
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

/** Starts a strong read at `node`. The returned function confirms and serves it. */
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

/** Reports that all other nodes confirm `node` as the leader. */
function confirm({ nodes, invariants }: SimulatedCluster, node: SimulatedNode): void {
  const { group, id, raft } = replicaOf(node)
  for (const other of nodes) {
    const { id: to } = replicaOf(other)
    const request = { group, from: id, to, term: raft.currentTerm }
    if (other !== node) invariants.observerOf(other).onConfirm(logOf(other), request)
  }
}

test('detects a strong read that misses committed entries', () => {
  const { cluster, leader } = startCluster('behind')
  const follower = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  cluster.run(1_000)
  follower.process?.pause(60_000)
  const early = confirmedRead(cluster, follower)
  put(cluster)
  expect(early).not.toThrow()
  expect(confirmedRead(cluster, follower)).toThrow(
    /serves a strong read at index \d+, but index \d+ was already committed/
  )
  expect(confirmedRead(cluster, leader)).not.toThrow()
})

test('detects a strong read that was not confirmed after it arrived', () => {
  const { cluster, leader } = startCluster('unconfirmed')
  confirm(cluster, leader)
  const read = unconfirmedRead(cluster, leader)
  expect(read).toThrow(/no majority has confirmed the leader since the read arrived/)
  confirm(cluster, leader)
  expect(read).not.toThrow()
})

test('accepts a confirmed read after its leader stepped down', () => {
  const { cluster, leader } = startCluster('fallen')
  const read = unconfirmedRead(cluster, leader)
  const { term } = replicaOf(leader).raft.status
  confirm(cluster, leader)
  logOf(leader).stepDown()
  const isLater = (): boolean => replicaOf(leader).raft.currentTerm > term
  for (let i = 0; i < 20 && !isLater(); i++) {
    cluster.runTo(10_000, () => cluster.isHealthy)
    for (const node of cluster.nodes) logOf(node).stepDown()
  }
  expect(isLater()).toBe(true)
  expect(read).not.toThrow()
})

test('detects a strong read by a deposed leader', () => {
  const { cluster, leader } = startCluster('deposed')
  leader.process?.pause(60_000)
  const early = confirmedRead(cluster, leader)
  const successor = (): SimulatedNode | undefined =>
    cluster.nodes.find((node) => node !== leader && replicaOf(node).isLeader)
  expect(cluster.runTo(10_000, () => successor() !== undefined)).toBe(true)
  cluster.run(1)
  expect(early).not.toThrow()
  expect(confirmedRead(cluster, leader)).toThrow(/had a leader when the read arrived/)
})

test('detects a leader that ignores a hung disk', () => {
  const { cluster, leader } = startCluster('hung')
  leader.disk.hangSyncs()
  for (const node of cluster.nodes) logOf(node).tick = () => {}
  const limits = { forMs: 1_000, putMsMax: 6_000, getMsMax: 6_000 }
  expect(() => checkLiveness(cluster, { ...limits, fault: 'a hung disk' })).toThrow(/mutate failed/)
})

test('detects a node that goes back to an older map', () => {
  const { cluster, leader } = startCluster('map')
  const membership = leader.server?.membership
  const map = membership?.map
  if (membership === undefined || map === undefined) throw new Error('no map')
  membership.setMap({ ...map, epoch: map.epoch + 1 })
  cluster.run(200)
  membership.setMap(map)
  expect(() => cluster.run(200)).toThrow(/went back from map epoch 2 to 1/)
})

test('detects entries applied before they are durable', () => {
  const { cluster, leader } = startCluster('applied')
  const replica = replicaOf(leader)
  const observer = cluster.invariants.observerOf(leader)
  const index = replica.raft.status.lastIndex + 1
  const entry = { index, term: replica.raft.currentTerm, kind: 'empty', data: utf8('') } as const
  const nothing = { messages: [], messagesAfterPersist: [], snapshotsNeeded: [], entries: [] }
  const ready = { ...nothing, reset: undefined, hardState: undefined, committed: [entry] }
  expect(() => observer.onReady(logOf(leader), ready)).toThrow(/applies entry \d+ of term \d+/)
})

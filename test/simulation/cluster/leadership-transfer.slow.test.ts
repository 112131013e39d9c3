import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Request } from '../../../src/base/protocol/links/request.ts'
import { KEYS } from '../../../src/base/protocol/reads/get-many.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a leadership transfer delays a call by the election and one redirect, without a back-off.
// Method: call steadily with a constant network latency and slow syncs, and measure each call.

const GROUP = 1
const KEY = utf8('key')
const CALLS = {
  put: { kind: 'mutate', operation: { type: 'put', key: KEY, value: KEY } },
  get: { kind: 'get', key: KEY, consistency: 'strong' }
} as const
const SYNC_MS = 20
const CALL_EVERY_MS = 10

function startCluster() {
  const knobs = { latencyMs: [1, 1] as const }
  const shape = { nodes: 3, replicas: 3, partitions: 1, clients: 1, limits: {}, knobs }
  const cluster = new SimulatedCluster(new Simulator('transfer'), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(6_000)
  slowestOf(cluster, CALLS.put, 1)
  for (const { disk } of cluster.nodes) disk.syncDelayMs = SYNC_MS
  const leader = cluster.nodes.find((node) => replicaOn(node).isLeader) as SimulatedNode
  const follower = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  return { cluster, leader, follower }
}

const replicaOn = ({ server }: SimulatedNode) => server?.nodeReplicas.logOf(GROUP) as LogReplica

/** Makes `count` calls at a steady rate, and returns the longest latency. */
function slowestOf(cluster: SimulatedCluster, call: CallOperation, count: number): number {
  const latencies: number[] = []
  for (let i = 0; i < count; i++) {
    const startedAt = cluster.sim.now
    cluster.clients[0]?.call(call, 5_000, (outcome) => {
      expect(outcome).toMatchObject({ ok: true })
      latencies.push(cluster.sim.now - startedAt)
    })
    cluster.run(CALL_EVERY_MS)
  }
  expect(cluster.runTo(5_000, () => latencies.length === count)).toBe(true)
  return Math.max(...latencies)
}

/** Sends a strong read straight to the node, and waits for the reply. */
function readAt(
  cluster: SimulatedCluster,
  { server }: SimulatedNode,
  fields: Partial<Request> = {}
): ReplyContent | undefined {
  const { clusterId = '', epoch = 0 } = server?.membership.map ?? {}
  const envelope = { id: 1, clusterId, epoch, group: GROUP, principal: '', trace: '' }
  const request = { ...envelope, ...CALLS.get, timeoutMs: 5_000, minApplied: 0, body: KEY }
  let reply: ReplyContent | undefined
  server?.requestHandler.handle('caller', { ...request, ...fields }, (content) => {
    reply = content
  })
  cluster.runTo(5_000, () => reply !== undefined)
  return reply
}

test('a request that arrives during a transfer is redirected to the new leader', () => {
  const { cluster, leader, follower } = startCluster()
  replicaOn(leader).transfer(replicaOn(follower).id)
  const { nodeId } = follower.server?.membership.identity ?? {}
  expect(readAt(cluster, leader)).toMatchObject({ code: 'not_leader', leader: nodeId })
})

test.for([
  ['get', 'leader'],
  ['get-many', 'leader'],
  ['get', 'follower']
] as const)('a strong %s at the %s does not wait for the end of a stuck transfer', ([kind, at]) => {
  const { cluster, leader, follower } = startCluster()
  const { id } = replicaOn(follower)
  const other = cluster.nodes.find((node) => node !== leader && node !== follower) as SimulatedNode
  follower.kill()
  replicaOn(leader).transfer(id)
  const startedAt = cluster.sim.now
  const body = kind === 'get' ? KEY : KEYS.encode([KEY])
  const allowsFollower = at === 'follower' || undefined
  const reply = readAt(cluster, allowsFollower ? other : leader, { kind, body, allowsFollower })
  expect(reply).toMatchObject({ outcome: 'ok' })
  expect(Buffer.from(reply?.outcome === 'ok' ? reply.body : []).includes(Buffer.from(KEY))).toBe(
    true
  )
  expect(cluster.sim.now - startedAt).toBeLessThan(700)
  expect(replicaOn(leader).raft.transferring).toBe(true)
})

test.for(['put', 'get'] as const)('a %s does not back off while its leader stops', (kind) => {
  const { cluster, leader } = startCluster()
  leader.server?.stop(() => leader.kill(false))
  // The two votes, the new leader's first entry and the put take one sync each.
  expect(slowestOf(cluster, CALLS[kind], 20)).toBeLessThan(5 * SYNC_MS)
})

test('leadership does not return at once to a node that may be stopping', () => {
  const { cluster, leader, follower } = startCluster()
  replicaOn(leader).transfer(replicaOn(follower).id)
  expect(cluster.runTo(1_000, () => replicaOn(follower).isLeader)).toBe(true)
  expect(cluster.runTo(3_000, () => !replicaOn(follower).mayServe)).toBe(false)
  expect(cluster.runTo(5_000, () => replicaOn(leader).isLeader)).toBe(true)
})

test('a leader whose disk hangs gives way to a follower', () => {
  const { cluster, leader } = startCluster()
  leader.disk.hangSyncs()
  slowestOf(cluster, CALLS.put, 1)
  cluster.run(5_000)
  expect(cluster.nodes.map((node) => replicaOn(node).isLeader).filter(Boolean)).toHaveLength(1)
  expect(replicaOn(leader).isLeader).toBe(false)
})

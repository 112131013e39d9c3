import { expect, test } from 'vitest'
import { FAILOVER_MS } from '../../../src/base/protocol/timing.ts'
import { changeCluster } from '../../../src/client/operations/cluster/cluster-admin.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { checkLiveness } from '../invariants/liveness.ts'
import { startSettled } from '../links/fixture.ts'
import { countLeaderChanges } from '../links/shapes.ts'
import {
  checkEqualDisks,
  checkPausingDisks,
  checkUnequalDisks,
  ledBy,
  setSyncMs,
  writeFor
} from './slow-disks.ts'

// Goal: slow disks make writes slow, reads go on, and a leader gives way only to a better one.

function start(nodes = 3, logs = 1, seed = 'slow disks') {
  const cluster = startSettled(nodes, { replicas: nodes, logs, checksInvariants: true }, seed)
  const leader = cluster.nodes.find((node) => ledBy(node).length > 0) as SimulatedNode
  const others = cluster.nodes.filter((node) => node !== leader)
  return { cluster, leader, others: others as [SimulatedNode, SimulatedNode] }
}

test.each([
  [3, 700],
  [3, 2_500],
  [5, 1_500]
])('%i disks with syncs of %i ms keep their leaders and serve reads', (nodes, ms) => {
  checkEqualDisks(start(nodes).cluster, ms)
})

test('a change of the cluster map stops no reads on slow disks', () => {
  const cluster = startSettled(3, { clients: 1, checksInvariants: true }, 'map on slow disks')
  setSyncMs(cluster.nodes, 1_500)
  const { router } = cluster.clients[0] as SimulatedClient
  const change = { type: 'set', settings: { replaceAfterMs: 3_600_000 } } as const
  const outcomes: boolean[] = []
  changeCluster(router, change, { timeoutMs: 30_000 }, ({ ok }) => outcomes.push(ok))
  const limits = { forMs: 15_000, putMsMax: 10_000, getMsMax: 500, keepsLeaders: true }
  checkLiveness(cluster, { ...limits, fault: 'slow disks', routers: [router] })
  expect(outcomes).toEqual([true])
  for (const { server } of cluster.nodes)
    expect(server?.membership.map?.settings).toMatchObject(change.settings)
})

test('disks that pause together keep their leaders and serve reads', () => {
  checkPausingDisks(start().cluster, 3_000)
})

test('a leader stays and serves reads if the other disks pause just after its own', () => {
  const { cluster, leader, others } = start()
  leader.disk.hangSyncs()
  ledBy(leader)[0]?.proposeEmpty()
  cluster.run(300)
  for (const { disk } of others) disk.hangSyncs()
  cluster.sim.schedule(cluster.sim.spawn('disks'), 4_000, 'resume', () => {
    for (const { disk } of cluster.nodes) disk.resumeSyncs()
  })
  const limits = { forMs: 5_000, putMsMax: 5_000, getMsMax: 500, keepsLeaders: true }
  checkLiveness(cluster, { ...limits, fault: 'paused disks' })
})

test('a leader whose disk is only a little behind does not step down', () => {
  const { cluster, leader } = start()
  const leaderChanges = countLeaderChanges(cluster)
  setSyncMs([leader], 300)
  writeFor(cluster, leader, 5_000)
  expect(leaderChanges()).toBe(0)
})

test('a leader whose disk hangs stays while the others are no majority without it', () => {
  const { cluster, leader, others } = start()
  others[0].kill()
  const leaderChanges = countLeaderChanges(cluster)
  setSyncMs([leader], 4_000)
  writeFor(cluster, leader, 5_000)
  expect(leaderChanges()).toBe(0)
})

test('a leader whose disk hangs also gives up the logs that nobody writes', () => {
  const { cluster, leader } = start(3, 4)
  const hostsSystem = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(0)?.isLeader)
  const node = cluster.nodes.find((it) => ledBy(it).length > 1) ?? hostsSystem ?? leader
  const [first, second] = [...(node.server?.nodeReplicas.logs() ?? [])].filter((it) => it.isLeader)
  node.disk.hangSyncs()
  first?.proposeEmpty()
  cluster.run(1_300)
  expect([first?.isLeader, second?.isLeader]).toEqual([false, true])
  cluster.run(1_000)
  expect(second?.isLeader).toBe(false)
})

test.each([1, 2])('calls succeed and leaders settle beside %i slow disks of three', (count) => {
  const { cluster, leader, others } = start()
  checkUnequalDisks(cluster, [leader, ...others].slice(0, count), 1_200)
})

test.each([
  [700, 700],
  [2_500, 2_500],
  [0, 2_500]
])('disks with syncs of %i and %i ms elect a leader at the first attempt', (first, second) => {
  const { cluster, leader, others } = start()
  setSyncMs([others[0]], first)
  setSyncMs([others[1]], second)
  const termOf = (): number => others[0].server?.nodeReplicas.get(1)?.raft.currentTerm ?? 0
  const term = termOf()
  leader.kill()
  const hasLeader = () => others.some((node) => ledBy(node).length > 0)
  expect(cluster.runTo(FAILOVER_MS + 4 * second, hasLeader)).toBe(true)
  expect(termOf()).toBe(term + 1)
})

test.each([700, 1_500])('a leader waits for a transferee whose syncs take %i ms', (ms) => {
  const { cluster, leader, others } = start()
  const [from, to] = [leader, others[0]].map(({ server }) => server?.nodeReplicas.logOf(1))
  setSyncMs(cluster.nodes, ms)
  const writer = cluster.sim.spawn('writer')
  const write = (): void => {
    if (from?.mayServe) from.proposeEmpty()
    cluster.sim.schedule(writer, 100, 'write', write)
  }
  write()
  cluster.run(20_000)
  const term = from?.raft.currentTerm ?? 0
  from?.transfer(to?.id ?? 0)
  cluster.runTo(10 * ms, () => to?.isLeader === true)
  expect([to?.isLeader, to?.raft.currentTerm]).toEqual([true, term + 1])
})

/** Makes two of three replicas campaign at the same moment, after the third has stepped down. */
function splitVote({ leader, others }: ReturnType<typeof start>): () => boolean {
  const logs = [leader, ...others].flatMap(({ server }) => server?.nodeReplicas.get(1)?.log ?? [])
  for (const { raft } of logs) raft.step({ type: raft.isLeader ? 'step-down' : 'leader-gone' })
  for (const { server } of others) server?.nodeReplicas.logOf(1)?.campaign()
  return () => others.some((node) => ledBy(node).length > 0)
}

test('a split vote is repeated soon if the deciding disk hangs', () => {
  const started = start()
  started.leader.disk.hangSyncs()
  setSyncMs(started.others, 20)
  const hasLeader = splitVote(started)
  expect(started.cluster.runTo(100, hasLeader)).toBe(false)
  expect(started.cluster.runTo(FAILOVER_MS, hasLeader)).toBe(true)
})

test('a split vote waits for the deciding disk if that is as slow as the others', () => {
  const started = start()
  setSyncMs(started.cluster.nodes, 2_500)
  expect(started.cluster.runTo(10_500, splitVote(started))).toBe(true)
})

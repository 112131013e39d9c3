import { expect, test } from 'vitest'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { Configuration } from '../../../src/core/raft/types.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { fill, missingKeys, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { settle } from '../harness/liveness.ts'
import { placementProblem } from '../invariants/placement.ts'

// Goal: at every step of a move, a group survives the failures that its old and its new placement
// survive. Method: watch the members that the leader of one group has, and fail nodes for good at
// one change after the other.

const PARTITION = 1
const KEYS = 3

function leaderOf({ nodes }: SimulatedCluster, group: number): LogReplica | undefined {
  return nodes
    .map(({ server }) => server?.nodeReplicas.logOf(group))
    .find((replica) => replica?.isLeader)
}

const nodesOf = (cluster: SimulatedCluster, group: number): readonly SimulatedNode[] =>
  (leaderOf(cluster, group)?.raft.configuration.members ?? []).flatMap(({ node }) =>
    cluster.nodes.filter(({ name }) => name === node)
  )

/**
 * Runs until the leader of `group` has a configuration that `isWanted`, and stops at that event.
 */
function runToConfiguration(
  cluster: SimulatedCluster,
  group: number,
  isWanted: (configuration: Configuration) => boolean
): void {
  const isReached = (): boolean => {
    const configuration = leaderOf(cluster, group)?.raft.configuration
    return configuration !== undefined && isWanted(configuration)
  }
  expect(cluster.sim.runWhile(cluster.sim.now + 20_000, isReached)).toBe(true)
}

/** A move has three changes: it adds learners, enters a joint configuration, and leaves it. */
function runToChange(cluster: SimulatedCluster, group: number, count: number): void {
  const seen = new Set<string>()
  runToConfiguration(cluster, group, (one) => seen.add(JSON.stringify(one)).size > count)
}

function lose(nodes: readonly (SimulatedNode | undefined)[]): void {
  for (const node of nodes) {
    node?.markAbsent('dead')
    node?.kill()
  }
}

function expectToServe(cluster: SimulatedCluster): void {
  settle(cluster, 10_000, () => cluster.leadershipProblem)
  expect(missingKeys(cluster, KEYS)).toEqual([])
  fill(cluster, 1)
  const isJoint = (group: number): boolean => {
    const leader = leaderOf(cluster, group)
    return leader === undefined || leader.raft.configuration.joint !== undefined
  }
  expect(cluster.runTo(10_000, () => ![SYSTEM_GROUP, PARTITION].some(isJoint))).toBe(true)
}

/** The entry of each change is appended but not sent, or it is on its way. */
const MOMENTS = [1, 2, 3].flatMap((change) =>
  scaled([0], [0, 1, 2, 4, 30]).map((delayMs) => ({ change, delayMs }))
)
const GROUPS = [SYSTEM_GROUP, PARTITION].flatMap((group) => MOMENTS.map((at) => ({ group, ...at })))

test.each(GROUPS.flatMap((at) => scaled([1], [1, 2, 3]).map((zone) => ({ zone, ...at }))))(
  'group $group survives losing zone $zone, $delayMs ms after change $change of a move in zone 1',
  ({ group, zone, change, delayMs }) => {
    const cluster = startCluster('zone', 4, 0, { zones: 3, partitions: 1 })
    fill(cluster, KEYS)
    const from = nodesOf(cluster, group).find((node) => node.zone === 'zone1')
    expect(requestChange(cluster, { type: 'drain', node: from?.name ?? '' })).toBe('')
    runToChange(cluster, group, change)
    cluster.run(delayMs)
    lose(cluster.nodes.filter((node) => node.zone === `zone${zone}`))
    expectToServe(cluster)
  }
)

test.each(MOMENTS.filter(({ change }) => change > 1))(
  'a dead replica that returns counts, $delayMs ms after change $change of its replacement',
  ({ change, delayMs }) => {
    const cluster = startCluster('returns', 4, 0, { partitions: 1 })
    fill(cluster, KEYS)
    const [first, , dead] = nodesOf(cluster, PARTITION)
    dead?.kill()
    cluster.run(3_000)
    expect(requestChange(cluster, { type: 'drain', node: dead?.name ?? '' })).toBe('')
    runToChange(cluster, PARTITION, change)
    cluster.run(delayMs)
    lose([first])
    dead?.boot()
    expectToServe(cluster)
  }
)

test.each(MOMENTS)(
  'three replicas that become five survive a zone, $delayMs ms after change $change',
  ({ change, delayMs }) => {
    const cluster = startCluster('grows', 5, 0, { zones: 3, partitions: 1 })
    fill(cluster, KEYS)
    expect(requestChange(cluster, { type: 'set', settings: { replicas: 5 } })).toBe('')
    runToChange(cluster, PARTITION, change)
    cluster.run(delayMs)
    const zone = nodesOf(cluster, PARTITION).find((node) => node.zone !== 'zone3')?.zone
    lose(cluster.nodes.filter((node) => node.zone === zone))
    expectToServe(cluster)
  }
)

test('a group does not shrink to voters whose disks hang', () => {
  const cluster = startCluster('shrinks', 5, 0, { replicas: 5, partitions: 1 })
  fill(cluster, KEYS)
  // The planner keeps the first three replicas.
  const [, second, third] = nodesOf(cluster, PARTITION)
  for (const node of [second, third]) {
    node?.markAbsent('hung-disk')
    node?.disk.hangSyncs()
  }
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 3 } })).toBe('')
  cluster.run(3_000)
  const placed = leaderOf(cluster, PARTITION)?.locations.placement.members.map(({ node }) => node)
  expect(placed?.slice(1)).toEqual([second?.name, third?.name])
  expectToServe(cluster)
})

test('a learner whose disk hangs just after it has caught up does not become a voter', () => {
  const cluster = startCluster('hangs', 2, 0, { replicas: 1, partitions: 1 })
  fill(cluster, KEYS)
  const [from] = nodesOf(cluster, PARTITION)
  const to = cluster.nodes.find((node) => node !== from)
  expect(requestChange(cluster, { type: 'drain', node: from?.name ?? '' })).toBe('')
  const { raft } = leaderOf(cluster, PARTITION) as LogReplica
  runToConfiguration(cluster, PARTITION, ({ members }) =>
    members.some(
      ({ voter, replica }) => !voter && raft.progress(replica)?.match === raft.status.lastIndex
    )
  )
  to?.markAbsent('hung-disk')
  to?.disk.hangSyncs()
  cluster.run(3_000)
  expect(raft.configuration.joint).toBeUndefined()
  expect(missingKeys(cluster, KEYS)).toEqual([])
  fill(cluster, 1)
})

test('a joint configuration is left after all nodes have restarted', () => {
  const cluster = startCluster('restarts', 2, 0, { replicas: 1, partitions: 1 })
  fill(cluster, KEYS)
  const [from] = nodesOf(cluster, PARTITION)
  expect(requestChange(cluster, { type: 'drain', node: from?.name ?? '' })).toBe('')
  runToChange(cluster, PARTITION, 2)
  cluster.run(10)
  expect(leaderOf(cluster, PARTITION)?.raft.configuration.joint).toBeDefined()
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes) node.boot()
  expectToServe(cluster)
  settle(cluster, 10_000, () => placementProblem(cluster))
})

test('a move whose only new replica is damaged in the joint configuration starts again', () => {
  const cluster = startCluster('damaged', 2, 0, { replicas: 1, partitions: 1 })
  fill(cluster, KEYS)
  const [from] = nodesOf(cluster, PARTITION)
  const to = cluster.nodes.find((node) => node !== from)
  expect(requestChange(cluster, { type: 'drain', node: from?.name ?? '' })).toBe('')
  runToChange(cluster, PARTITION, 2)
  cluster.run(5)
  to?.server?.services.damaged.mark(PARTITION, 'planted')
  settle(cluster, 30_000, () => placementProblem(cluster))
  expectToServe(cluster)
})

test('a single replica becomes three although it has no link to one of the others', () => {
  const cluster = startCluster('unlinked', 3, 0, { replicas: 1, partitions: 1 })
  fill(cluster, KEYS)
  const [from] = nodesOf(cluster, PARTITION)
  const other = cluster.nodes.find((node) => node !== from)
  cluster.network.partition([from?.name ?? ''], [other?.name ?? ''])
  cluster.run(8_000)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 3 } })).toBe('')
  runToChange(cluster, PARTITION, 1)
  settle(cluster, 30_000, () => placementProblem(cluster))
  expect(missingKeys(cluster, KEYS)).toEqual([])
})

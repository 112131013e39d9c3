import { describe, expect, test } from 'vitest'
import { utf8, utf8Text } from '../../src/base/protocol/bytes.ts'
import type { Placement } from '../../src/base/protocol/cluster/map.ts'
import { SYSTEM_GROUP } from '../../src/base/protocol/ids.ts'
import { groupOf } from '../../src/client/routing/calls/transaction-plan.ts'
import type { CallOperation, CallOutcome } from '../../src/client/routing/calls/types.ts'
import { dataKey } from '../../src/core/state/rows/row-keys.ts'
import type { SimulatedNode } from '../../src/testing/simulation/node.ts'
import { longTest } from '../long-test.ts'
import { scaled } from '../scale.ts'
import {
  awaitResult,
  fill,
  hasNoMoves,
  missingKeys,
  replicaCounts,
  requestChange
} from '../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../support/simulation/simulated-cluster.ts'
import { awaitIntactStores } from './harness/liveness.ts'
import {
  count,
  latest,
  type Released,
  replace,
  restart,
  startReleasedCluster
} from './harness/releases.ts'
import { damageRow, storeKeyOf } from './storage/row-damage.ts'

// Goal: the data of a release whose cluster version this build does not serve is upgraded to one
// that it does, whatever the release has left unfinished. Method: the previous release writes the
// data, in a simulated cluster with all invariant checks.

/** The previous release still has the whole protocol of version 6. */
const release = { ...latest, version: 6 } as Released
const KEYS = 20
const PARTITIONS = 4
const ACCOUNTS = Array.from({ length: PARTITIONS }, (_, i) => keyIn(i + 1))

function keyIn(group: number): Uint8Array {
  for (let i = 0; ; i++) if (groupOf(utf8(`a${i}`), PARTITIONS) === group) return utf8(`a${i}`)
}

function start(seed: string, nodes = 3): SimulatedCluster {
  const cluster = startReleasedCluster(seed, release, { nodes, partitions: PARTITIONS })
  fill(cluster, KEYS)
  return cluster
}

/** Cuts the power of all nodes, and starts `nodes` with the current build. */
function updateAtOnce(cluster: SimulatedCluster, nodes = cluster.nodes): void {
  for (const node of cluster.nodes) node.kill()
  for (const node of nodes) restart(cluster, node)
}

const versionsOf = (nodes: readonly SimulatedNode[]): unknown[] =>
  nodes.map(({ server }) => server?.membership.map?.clusterVersion)

const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))

function expectServed(cluster: SimulatedCluster, nodes = cluster.nodes): void {
  const reasons = () => nodes.flatMap(({ server }) => server?.notReadyReasons ?? ['it is down'])
  cluster.runTo(20_000, () => reasons().length === 0)
  expect(reasons()).toEqual([])
  expect(versionsOf(nodes)).toEqual(nodes.map(() => 7))
  expect(missingKeys(cluster, KEYS)).toEqual([])
  expect(cluster.network.malformed).toEqual([])
}

function countParts({ nodes }: SimulatedCluster): number {
  const replicas = nodes.flatMap(({ server }) => [...(server?.nodeReplicas.replicas() ?? [])])
  return replicas.reduce((sum, { state }) => sum + state.transactions.counts.parts, 0)
}

describe.skipIf(latest === undefined)('the data of version 6', () => {
  test('is upgraded under the load of a released client', () => {
    const cluster = start('load')
    const stop = count(cluster, release)
    cluster.run(2_000)
    updateAtOnce(cluster)
    expectServed(cluster)
    expect(requestChange(cluster, { type: 'upgrade', version: 8 })).toBe('')
    cluster.run(5_000)
    expect(versionsOf(cluster.nodes)).toEqual([8, 8, 8])
    expect(stop()).toEqual({ failures: [], isMany: true, lost: 0 })
  })

  test('is not served by a minority, and is upgraded while a member is down', () => {
    const cluster = start('member down')
    const [first, next, last] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
    cluster.run(1_500)
    updateAtOnce(cluster, [first])
    cluster.run(8_000)
    expect(first.server?.notReadyReasons.join()).toContain(`from version ${release.version} to 7`)
    const read = { kind: 'get', key: utf8('k0'), consistency: 'eventual' } as const
    expect(call(cluster, read)).toMatchObject({ failure: { code: 'unavailable' } })
    restart(cluster, next)
    expectServed(cluster, [first, next])
    restart(cluster, last)
    expectServed(cluster)
  })

  test('gets no leader for a partition while the system group has no majority', () => {
    const cluster = start('no system group', 5)
    cluster.run(1_500)
    const placements = cluster.nodes[0]?.server?.membership.map?.placements ?? []
    const holdersOf = ({ members }: Placement): SimulatedNode[] =>
      cluster.nodes.filter(({ name }) => members.some(({ node }) => node === name))
    const [system = [], ...partitions] = placements.map(holdersOf)
    const pairs = partitions.flatMap((nodes) => nodes.map((one) => nodes.filter((n) => n !== one)))
    const pair = pairs.find((nodes) => system.length > 3 || nodes.some((n) => !system.includes(n)))
    expect(pair).toHaveLength(2)
    updateAtOnce(cluster, pair)
    cluster.run(5_000)
    const replicas = cluster.nodes.flatMap(({ server }) => [
      ...(server?.nodeReplicas.replicas() ?? [])
    ])
    expect(replicas.length).toBeGreaterThan(2)
    expect(replicas.filter(({ isLeader }) => isLeader).map(({ group }) => group)).toEqual([])
  })

  test.each(scaled([0, 3], [0, 1, 2, 3, 5, 8, 13]))(
    'survives a power cut %i ms after the election',
    (ms) => {
      const cluster = start('power cut')
      updateAtOnce(cluster)
      const leads = ({ server }: SimulatedNode) =>
        server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader === true
      expect(cluster.sim.runWhile(cluster.sim.now + 10_000, () => cluster.nodes.some(leads))).toBe(
        true
      )
      cluster.run(ms)
      updateAtOnce(cluster)
      expectServed(cluster)
    }
  )

  test('survives a power cut when only one node has the upgraded map', () => {
    const cluster = start('one map')
    updateAtOnce(cluster)
    const upgraded = () => cluster.nodes.filter((node) => versionsOf([node])[0] === 7)
    cluster.sim.runWhile(cluster.sim.now + 10_000, () => upgraded().length > 0)
    const others = cluster.nodes.filter((node) => !upgraded().includes(node))
    expect(others).toHaveLength(2)
    updateAtOnce(cluster, others)
    expectServed(cluster, others)
  })

  longTest('is repaired if each node has a damaged row', () => {
    const cluster = start('damage')
    cluster.run(5_000)
    for (const [i, node] of cluster.nodes.entries()) {
      const key = utf8(`k${i}`)
      node.kill()
      damageRow(node, storeKeyOf(node, groupOf(key, PARTITIONS), dataKey(key)), 'value')
    }
    updateAtOnce(cluster)
    expectServed(cluster)
    awaitIntactStores(cluster)
  })

  test.each([0, 10, 30])('ends a transaction that was prepared %i ms before the update', (ms) => {
    const cluster = start('prepared')
    for (const { disk } of cluster.nodes) disk.syncDelayMs = 20
    const writes = ACCOUNTS.map((key) => ({ type: 'increment', key, by: 1 }) as const)
    const transfer = { kind: 'transact', checks: [], writes } as const
    cluster.clients[0]?.call(transfer, 1_000, () => {})
    cluster.sim.runWhile(cluster.sim.now + 1_000, () => countParts(cluster) > 0)
    cluster.run(ms)
    expect(countParts(cluster)).toBeGreaterThan(0)
    cluster.clients[0]?.restart()
    updateAtOnce(cluster)
    expectServed(cluster)
    expect(cluster.runTo(20_000, () => countParts(cluster) === 0)).toBe(true)
    expect(call(cluster, transfer)).toMatchObject({ decision: { type: 'committed' } })
    const balances = ACCOUNTS.map((key) => {
      const outcome = call(cluster, { kind: 'get', key, consistency: 'strong' })
      return (
        outcome.ok && outcome.kind === 'get' && outcome.record && utf8Text(outcome.record.value)
      )
    })
    expect(['1111', '2222']).toContain(balances.join(''))
  })

  test.each(['a learner', 'four voters'])('finishes a move that has %s', (stage) => {
    const cluster = start('move', 4)
    const isAtStage = ({ server }: SimulatedNode): boolean =>
      [...(server?.nodeReplicas.replicas() ?? [])].some(
        ({
          raft: {
            configuration: { members }
          }
        }) =>
          members.length === 4 && members.every(({ voter }) => voter) === (stage === 'four voters')
      )
    for (const { disk } of cluster.nodes) disk.syncDelayMs = 20
    expect(requestChange(cluster, { type: 'drain', node: 'node2' })).toBe('')
    expect(
      cluster.sim.runWhile(
        cluster.sim.now + 20_000,
        () => cluster.nodes.filter(isAtStage).length > 1
      )
    ).toBe(true)
    cluster.run(25)
    updateAtOnce(cluster)
    expectServed(cluster)
    cluster.runTo(60_000, () => replicaCounts(cluster).node2 === 0 && hasNoMoves(cluster))
    expect(replicaCounts(cluster)).toEqual({ node1: 4, node2: 0, node3: 4, node4: 4 })
    expect(missingKeys(cluster, KEYS)).toEqual([])
  })
})

describe.skipIf(latest === undefined)('nodes of version 7 in a cluster of version 6', () => {
  /** The leader of the system group comes first in the result. */
  function startNeverUpgraded(nodes: number): [SimulatedCluster, SimulatedNode[]] {
    const cluster = start('never upgraded', nodes)
    for (const node of cluster.nodes) restart(cluster, node, latest?.Node)
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
    cluster.run(5_000)
    const rank = ({ server }: SimulatedNode) =>
      server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader ? 0 : 1
    return [cluster, cluster.nodes.toSorted((a, b) => rank(a) - rank(b))]
  }

  longTest('are upgraded by the first node that is updated', () => {
    const [cluster, [, follower]] = startNeverUpgraded(3)
    const stop = count(cluster, release)
    replace(cluster, follower as SimulatedNode)
    cluster.run(3_000)
    expectServed(cluster)
    expect(stop()).toEqual({ failures: [], isMany: true, lost: 0 })
  })

  test('serve on while that node waits for a member that is down', () => {
    const [cluster, nodes] = startNeverUpgraded(5)
    // Only a leader of this build upgrades a cluster in which a member is down.
    const [, updated, down] = nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
    down.kill()
    cluster.run(3_000)
    restart(cluster, updated)
    cluster.run(8_000)
    expect(updated.server?.notReadyReasons.join()).toMatch(`${down.name} is down`)
    expect(
      [...(updated.server?.nodeReplicas.replicas() ?? [])].filter(({ isLeader }) => isLeader)
    ).toEqual([])
    restart(cluster, down, latest?.Node)
    expectServed(cluster)
  })
})

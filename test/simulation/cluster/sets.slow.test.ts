import { expect, test } from 'vitest'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import { decodeClusterView } from '../../../src/base/protocol/cluster/view.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { countCopies, type Layout } from '../../../src/core/placement/consistent-hashing/layout.ts'
import { logsOf } from '../../../src/core/placement/logs.ts'
import { currentTarget, layoutOf, spareNodes } from '../../../src/core/placement/target.ts'
import { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { longTest } from '../../long-test.ts'
import { seeds } from '../../scale.ts'
import {
  awaitResult,
  fill,
  missingKeys,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { settle } from '../harness/liveness.ts'
import { newestMap, placementProblem } from '../invariants/placement.ts'
import { logsOn } from '../logs/fixture.ts'

const USE_SETS = { type: 'set', settings: { placement: 'sets' } } as const
const SCATTERED = { partitions: 16, logs: 1, placement: 'partitions' } as const
const KEYS = 32

const mapOf = (cluster: SimulatedCluster) => newestMap(cluster) as ClusterMap

const layoutIn = (cluster: SimulatedCluster): Layout =>
  layoutOf(mapOf(cluster), currentTarget(mapOf(cluster)))

function expectLogs(cluster: SimulatedCluster, count: number): void {
  cluster.run(1_000)
  settle(cluster, 120_000, () => placementProblem(cluster))
  expect(logsOf(mapOf(cluster))).toHaveLength(count)
  expect(missingKeys(cluster, KEYS)).toEqual([])
}

test('a cluster that places each partition separately gets sets on request', () => {
  const cluster = startCluster('request', 1, 0, {
    placement: 'partitions',
    replicas: 1,
    partitions: 1
  })
  cluster.run(500)
  expect(mapOf(cluster).settings.placement).not.toBe('sets')
  expect(requestChange(cluster, USE_SETS)).toBe('')
  cluster.run(500)
  expect(mapOf(cluster).settings.placement).toBe('sets')
})

test('a forwarded view has the placement', () => {
  const cluster = startCluster('forwarded', 2, 0, { replicas: 1, partitions: 1 })
  const seeds = mapOf(cluster).nodes.flatMap(({ addresses }) => addresses)
  cluster.network.setFirewall('outside', ['node2'])
  const client = new SimulatedClient(cluster.sim, cluster.network, 'outside', { seeds })
  const outcome = awaitResult<CallOutcome<'view'>>(cluster, (done) =>
    client.call({ kind: 'view', node: 'node2' }, 10_000, done)
  )
  expect(outcome.ok && decodeClusterView(outcome.body).map.settings.placement).toBe('sets')
})

longTest('a spare replaces a dead node, which returns as the spare', () => {
  const options = { partitions: 4, logs: 1, moves: { replaceAfterMs: 3_000 } }
  const cluster = startCluster('spare', 4, 0, { ...options, placement: 'spares' })
  fill(cluster, KEYS)
  const leader = cluster.nodes.find((node) => logsOn(node).some(({ isLeader }) => isLeader))
  leader?.kill()
  expectLogs(cluster, 1)
  expect(spareNodes(mapOf(cluster)).size).toBe(0)
  leader?.boot()
  expectLogs(cluster, 1)
  expect([...spareNodes(mapOf(cluster))]).toEqual([leader?.name])
})

longTest('a regrouping waits until the replicas of a lost node are rebuilt', () => {
  const cluster = startCluster('repair', 7, 0, SCATTERED)
  fill(cluster, KEYS)
  const before = layoutIn(cluster)
  cluster.nodes[6]?.kill()
  cluster.run(5_000)
  expect(requestChange(cluster, { type: 'remove', node: 'node7' })).toBe('')
  expect(requestChange(cluster, USE_SETS)).toBe('')
  const isRepaired = (): boolean =>
    cluster.nodes
      .flatMap(logsOn)
      .filter(({ isLeader }) => isLeader)
      .every(({ raft }) => raft.configuration.members.every(({ node }) => node !== 'node7'))
  expect(cluster.runTo(60_000, isRepaired)).toBe(true)
  const lost = before.filter((nodes) => nodes.includes('node7')).length
  expect(countCopies(before, layoutIn(cluster))).toBe(lost)
  expectLogs(cluster, 2)
})

test('the parts of a large log gather at one leader after a failover', () => {
  const options = { partitions: 4, logs: 1, limits: { sharedKeysMax: 8 } }
  const cluster = startCluster('halves', 3, 0, options)
  fill(cluster, KEYS)
  cluster.run(25_000)
  const leaders = () => cluster.nodes.filter((node) => logsOn(node).some((log) => log.isLeader))
  const [preferred] = leaders()
  expect([logsOf(mapOf(cluster)).length, leaders().length]).toEqual([4, 1])
  preferred?.kill()
  cluster.run(5_000)
  // Elections scatter the leaders only by chance.
  const other = cluster.nodes.find((node) => node !== preferred && !leaders().includes(node))
  const [follower] = logsOn(other as SimulatedNode)
  const [leader] = leaders()
    .flatMap(logsOn)
    .filter(({ group }) => group === follower?.group)
  leader?.transfer(follower?.id ?? 0)
  expect(cluster.runTo(5_000, () => leaders().length === 2)).toBe(true)
  cluster.run(5_000)
  expect(leaders()).toHaveLength(1)
  preferred?.boot()
  cluster.run(10_000)
  expect(leaders().map(({ name }) => name)).toEqual([preferred?.name])
})

for (const seed of seeds(3)) {
  longTest(`a regrouping finishes under writes and random faults: seed ${seed}`, () => {
    const cluster = startCluster(`regrouping ${seed}`, 6, 0, SCATTERED)
    fill(cluster, KEYS)
    expect(requestChange(cluster, USE_SETS)).toBe('')
    const random = cluster.sim.random.fork('faults')
    const names = cluster.nodes.map(({ name }) => name)
    for (let round = 0; round < 6; round++) {
      const driver = cluster.nodes.find(
        ({ server }) => server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader
      )
      const node = (round % 2 === 0 && driver) || pick(random, cluster.nodes)
      fill(cluster, KEYS)
      cluster.run(random.below(1_500))
      const heal = cluster.network.partition([node.name], names)
      cluster.run(random.below(2_000))
      node.kill()
      heal()
      node.boot()
    }
    expectLogs(cluster, 2)
  })
}

import { expect, test } from 'vitest'
import type {
  ClusterStatus,
  Identity,
  NodeStatus
} from '../../../../src/base/protocol/inspection/api.ts'
import { fateOf, nodeNames } from '../../../../src/interfaces/console/cluster/nodes.ts'
import { healthOf } from '../../../../src/interfaces/console/overview/health.ts'
import {
  cellOf,
  columnsOf,
  othersInLog,
  sharingOf
} from '../../../../src/interfaces/console/overview/map-layout.ts'
import { sampleCluster } from '../../../support/http/sample-cluster.ts'

test.each([
  [1, [], 'All data is available.', /takes 3 replicas to survive/],
  [4, [], 'All data is available.', /any one node can fail/],
  [6, [], 'All data is available.', /any one zone can fail/],
  [3, ['n1'], 'All data is available, but node-1 is down.', /stop reads and writes\.$/],
  [4, ['n1'], 'All data is available, but node-1 is down.', /^48 of 64 .* take over after 5/],
  [4, ['n0', 'n1'], 'Not all data is available: node-0 and node-1 are down.', /32 of 64/],
  [4, ['n0', 'n1', 'n2'], 'No data is available: 3 nodes are down.', /64 of 64/]
])('the health of %i nodes without %j', (size, down, headline, consequence) => {
  const cluster = sampleCluster(size, 64, down)
  expect(healthOf(cluster, nodeNames(cluster))).toMatchObject({
    headline,
    consequence: expect.stringMatching(consequence)
  })
})

test('a replica that has discarded its data does not count towards a majority', () => {
  const sample = sampleCluster(3, 4, ['n1'])
  const cluster = {
    ...sample,
    nodes: sample.nodes.map((node) => ({ ...node, ...(node.id === 'n2' && { discarded: true }) })),
    partitions: sample.partitions.map((one) => ({ ...one, leader: null, discarded: ['n2'] }))
  } as ClusterStatus
  expect(healthOf(cluster, nodeNames(cluster)).headline).toBe(
    'No data is available: node-1 is down, and replicas on node-2 have deleted their data.'
  )
})

test('a cluster whose nodes all run shows its other problems', () => {
  const cluster = { ...sampleCluster(3, 4), health: 'degraded' } as const
  const headline = (changes: Partial<ClusterStatus>): string =>
    healthOf({ ...cluster, ...changes }, nodeNames(cluster)).headline.replace(/.*, but /, '')
  const nodes = (...changes: readonly Partial<NodeStatus>[]) => ({
    nodes: cluster.nodes.map((node, i) => ({ ...node, ...changes[i] }))
  })
  expect(headline(nodes({ stalled: true }))).toBe('the disk hangs on node-0.')
  expect(headline(nodes({ unlinked: ['n1'] }, { unlinked: ['n0'] }))).toBe(
    'a link is broken between node-0 and node-1.'
  )
  expect(headline({ system: { ...cluster.system, lagging: ['n2'] } })).toBe(
    'replicas lag on node-2.'
  )
  expect(headline(nodes({}, {}, { disk: 'low', discarded: true }))).toBe(
    'replicas on node-2 have deleted their data to make room for a snapshot.'
  )
  const warnings = [{ type: 'slow-disk', node: 'n1', reason: 'n1 is slow', remedy: '' }] as const
  expect(headline({ health: 'healthy', warnings })).toBe('node-1 is slow.')
  expect(headline({})).toBe('replicas are missing.')
})

test('a removed node keeps its name until a member takes it', () => {
  const cluster = sampleCluster(2, 4)
  const [first, second] = cluster.nodes as [NodeStatus, NodeStatus]
  const namesWith = (member: NodeStatus) =>
    ['n0', 'n1'].map(nodeNames({ ...cluster, nodes: [{ ...first, state: 'removed' }, member] }))
  expect(namesWith(second)).toEqual(['node-0', 'node-1'])
  expect(namesWith({ ...first, id: 'n1' })).toEqual(['n0', 'node-0'])
})

test('the notice about a lost node ends when that node is up again', () => {
  const identity = { endpoints: [{ node: 'n0' }, { node: 'n1' }] } as unknown as Identity
  const fates = ['n0', 'n1', 'n9'].map((id) => fateOf(id, identity, sampleCluster(3, 4, ['n1'])))
  expect(fates).toEqual([undefined, 'stopped responding', 'was removed from the cluster'])
})

test('a failure moves no column, and a cell for several replicas shows the worst', () => {
  const [healthy, failed] = [sampleCluster(12, 1024), sampleCluster(12, 1024, ['n0'])]
  const columns = columnsOf(failed.partitions, failed.nodes)
  const numbers = (all: typeof columns) => all.flat().map(({ partition }) => partition)
  expect(columns).toHaveLength(64)
  expect(numbers(columns)).toEqual(numbers(columnsOf(healthy.partitions, healthy.nodes)))
  const cells = [0, 1, 2, 3].map((first) => cellOf(columns[0] ?? [], failed.nodes.slice(first)))
  expect(cells).toEqual(['missing', 'leads', 'follows', undefined])
})

test('the map keeps the partitions of a log together, and says why they have one leader', () => {
  const { partitions, nodes } = sampleCluster(1, 4)
  const sharedBy = (logs: number) =>
    partitions.map((one) => ({ ...one, log: one.partition % logs }))
  const order = columnsOf(sharedBy(2), nodes).flat()
  expect(order.map(({ partition }) => partition)).toEqual([0, 2, 1, 3])
  expect(order.map((one) => othersInLog(order, one))).toEqual([1, 1, 1, 1])
  expect([1, 2, 4].map((logs) => sharingOf(sharedBy(logs)))).toEqual([
    'all partitions share one Raft log, so one node leads them',
    'the partitions share 2 Raft logs, each with one leader',
    undefined
  ])
})

import { expect, test } from 'vitest'
import { SYSTEM_GROUP } from '../../src/base/protocol/ids.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../src/client/operations/cluster/cluster-admin.ts'
import type { RequestRouter } from '../../src/client/routing/request-router.ts'
import { addressOf, type SimulatedNode } from '../../src/testing/simulation/node.ts'
import { RecordingLogger } from '../support/server/recording-logger.ts'
import {
  awaitResult,
  fill,
  missingKeys,
  requestChange,
  startCluster
} from '../support/simulation/cluster.ts'
import { clusterOf, FormationFixture, reasons } from './harness/formation-fixture.ts'
import {
  count,
  latest,
  type Released,
  replace,
  restart,
  startReleasedCluster
} from './harness/releases.ts'

// Goal: the released builds interoperate with this one. Method: run their nodes and
// clients in simulated clusters, with all invariant checks.

test.skipIf(latest === undefined)(
  'a released client loses no write during a rolling update, rollback and upgrade',
  () => {
    const old = latest as Released
    const cluster = startReleasedCluster('updates', old)
    fill(cluster, 20)
    const stop = count(cluster, old)
    for (const program of [undefined, old.Node, undefined]) {
      for (const node of cluster.nodes) {
        replace(cluster, node, program)
        cluster.run(500)
      }
      expect(cluster.nodes[0]?.server?.membership.map?.clusterVersion).toBe(7)
    }
    expect(requestChange(cluster, { type: 'upgrade', version: 8 })).toBe('')
    cluster.run(5_000)
    expect(cluster.nodes.map(({ server }) => server?.versions.cluster)).toEqual([8, 8, 8])
    expect(stop()).toEqual({ failures: [], isMany: true, lost: 0 })
    expect(missingKeys(cluster, 20)).toEqual([])
    // The counter's partition may be returning to its preferred leader, now that it is idle.
    cluster.runTo(1_000, () => cluster.divergence === undefined)
    expect(cluster.divergence).toBe(undefined)
    expect(cluster.network.malformed).toEqual([])

    const [node] = cluster.nodes as [SimulatedNode]
    node.kill(false)
    node.program = old.Node
    expect(() => node.boot()).toThrow(/written by a newer version of KeyMesh/)
  }
)

test.skipIf(latest === undefined)('nodes of both releases measure their staleness', () => {
  const cluster = startReleasedCluster('staleness', latest as Released, { partitions: 16 })
  replace(cluster, cluster.nodes[0] as SimulatedNode)
  cluster.run(10_000)
  for (const { server } of cluster.nodes) {
    const { nodeReplicas } = server ?? expect.unreachable()
    const replicas = [...nodeReplicas.replicas()]
    const stalest = () =>
      Math.max(...replicas.map((one) => nodeReplicas.followerReads.stalenessMs(one)))
    expect(replicas.some(({ isLeader }) => isLeader)).toBe(true)
    expect(stalest()).toBeLessThan(1_300)
    cluster.run(130)
    expect(stalest()).toBeLessThanOrEqual(130)
  }
  expect(cluster.network.malformed).toEqual([])
})

test.skipIf(latest === undefined).each([
  { bootstrap: true, released: ['node1'] },
  { bootstrap: true, released: ['node2', 'node3'] },
  { bootstrap: 'auto', released: ['node1'] },
  { bootstrap: 'auto', released: ['node2', 'node3'] }
] as const)(
  'a cluster forms with bootstrap $bootstrap and the release on $released',
  ({ bootstrap, released }) => {
    const fixture = new FormationFixture('mixed')
    const seeds = ['node1', 'node2', 'node3']
    for (const name of seeds) {
      const options = bootstrap === 'auto' ? { bootstrap, seeds } : { bootstrap: name === 'node1' }
      const node = fixture.node(name, options)
      if (released.some((one) => one === name)) node.program = latest?.Node
      node.boot()
    }
    fixture.run(5_000)
    expect(fixture.nodes.flatMap(reasons)).toEqual([])
    expect(new Set(fixture.nodes.map(clusterOf)).size).toBe(1)
    expect(fixture.network.malformed).toEqual([])
  }
)

test.skipIf(latest === undefined)('a node that skips a version logs why, and can go back', () => {
  const { Node } = latest as Released
  const logger = new RecordingLogger()
  const cluster = startCluster('skipped', 3, 0, { version: 6, program: Node, logger })
  fill(cluster, 20)
  const node = cluster.nodes[2] as SimulatedNode
  restart(cluster, node)
  cluster.run(3_000)
  const advice = /runs version 6; .* runs version 8.*one version at a time, or all nodes at once/
  expect(logger.of('peer refused')).toEqual(
    expect.arrayContaining([
      { peer: 'node1', reason: expect.stringMatching(advice) },
      { peer: 'node3', reason: expect.stringMatching(/^protocol version: .*8.*6/) }
    ])
  )
  expect(node.server?.notReadyReasons.join()).toContain('protocol version')
  node.kill(false)
  node.program = Node
  node.version = 6
  node.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  expect(missingKeys(cluster, 20)).toEqual([])
  expect(cluster.network.malformed).toEqual([])
})

test.skipIf(latest === undefined)('a client of version 6 is told to update', () => {
  const { sim, network } = startCluster('old client', 1, 0, { replicas: 1 })
  const process = sim.spawn('old client')
  const transport = network.endpoint(process, 'old', 'client', '')
  const seeds = [addressOf('node1')]
  const driver = new (latest as Released).Driver({ ...process, transport, seeds, version: 6 })
  driver.start(() => expect.fail('the client has connected'))
  sim.runUntil(sim.now + 5_000)
  expect(driver.connectionProblem).toMatch(/the node runs version 8.*Update this client/)
})

test.skipIf(latest === undefined)('an upgrade fails under a released leader', () => {
  const cluster = startReleasedCluster('old leader', latest as Released)
  const isLeader = ({ server }: SimulatedNode): boolean =>
    server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader === true
  const leader = cluster.nodes.find(isLeader)
  for (const node of cluster.nodes) if (node !== leader) replace(cluster, node)
  expect(cluster.nodes.filter(isLeader)).toEqual([leader])
  const driver = cluster.clients[0]?.router as RequestRouter
  const outcome = awaitResult<PlacementStatusOutcome>(cluster, (done) =>
    changeCluster(driver, { type: 'upgrade', version: 8 }, { timeoutMs: 10_000 }, done)
  )
  const message = expect.stringContaining(`${leader?.name} runs version 7`)
  expect(outcome).toMatchObject({ failure: { code: 'too_few_nodes', message } })
  expect(cluster.network.malformed).toEqual([])
})

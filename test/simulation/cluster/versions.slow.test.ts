import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { decodeFrame } from '../../../src/base/protocol/links/frame.ts'
import {
  CLIENT_HELLO,
  decodeHello,
  encodeHello
} from '../../../src/base/protocol/links/handshake.ts'
import { encodeRequest, type Request } from '../../../src/base/protocol/links/request.ts'
import {
  changeCluster,
  type PlacementStatusOutcome
} from '../../../src/client/operations/cluster/cluster-admin.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import { encodeBody } from '../../../src/core/state/log/log-entry.ts'
import { SimulatedNetwork } from '../../../src/testing/simulation/network.ts'
import { addressOf, SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { RecordingLogger } from '../../support/server/recording-logger.ts'
import {
  awaitResult,
  fill,
  missingKeys,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: nodes and clients of different versions work together as far as
// docs/contributing/wire-format.md says.

const SMALL = { nodes: 3, replicas: 3, partitions: 4, clients: 1, limits: {} }

const MAP_REQUEST: Request = {
  id: 1,
  kind: 'map',
  clusterId: '',
  group: 0,
  epoch: 0,
  timeoutMs: 1_000,
  consistency: 'strong',
  minApplied: 0,
  principal: '',
  trace: '',
  body: new Uint8Array(0)
}

test('a node serves the clients that are at most one version apart', () => {
  const sim = new Simulator('clients of all versions')
  const network = new SimulatedNetwork(sim)
  const node = new SimulatedNode(sim, network, {
    name: 'node1',
    seeds: [],
    formation: { bootstrap: true, expect: 1, partitions: 4, replicas: 1 },
    version: 8,
    limits: {},
    onFatal: (_, fault) => {
      throw fault
    }
  })
  node.boot()
  sim.runUntil(5_000)
  const replies = [1, 6, 7, 8, 9, 10].map((version) => {
    const process = sim.spawn(`client${version}`)
    const transport = network.endpoint(process, process.name, 'client', '')
    const answers: unknown[] = []
    transport.start({
      hello: () => encodeHello({ ...CLIENT_HELLO, version }),
      up: ({ peer, hello }) => {
        answers.push(decodeHello(hello).version)
        transport.send(peer, encodeRequest(MAP_REQUEST))
      },
      frame: (_, frame) => answers.push(decodeFrame(frame).head[2] === 0 ? 'a map' : 'no map'),
      down: (_, reason) => answers.push(reason),
      dialFailed: (_, reason) => answers.push(reason)
    })
    transport.dial(addressOf('node1'))
    sim.runUntil(sim.now + 2_000)
    return answers
  })
  expect(replies.map((answers) => answers.includes('a map'))).toEqual([
    false,
    false,
    true,
    true,
    true,
    false
  ])
  // A client that is refused learns the node's version, and so can say that it needs an update.
  expect(replies.map(([version]) => version)).toEqual(Array(6).fill(8))
})

/** Restarts `node` with `version`. */
function replace(cluster: SimulatedCluster, node: SimulatedNode, version: number): void {
  node.kill(false)
  node.version = version
  node.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

/** Puts in a closed loop. The returned function stops the loop and returns the results. */
function load(cluster: SimulatedCluster): () => { failed: readonly string[]; written: number } {
  const failed: string[] = []
  let written = 0
  let isOver = false
  const next = (i: number): void => {
    const operation = { type: 'put', key: utf8(`load${i}`), value: utf8(`${i}`) } as const
    cluster.clients[0]?.call({ kind: 'mutate', operation }, 10_000, (outcome) => {
      if (outcome.ok) written++
      else failed.push(outcome.failure.message)
      if (!isOver) next(i + 1)
    })
  }
  next(0)
  return () => {
    isOver = true
    cluster.run(1_000)
    return { failed, written }
  }
}

const versionOf = ({ server }: SimulatedNode): number | undefined =>
  server?.membership.map?.clusterVersion

const UPGRADE = { type: 'upgrade', version: 8 } as const

/** Returns the leader of the system group. */
const leaderOf = ({ nodes }: SimulatedCluster): SimulatedNode | undefined =>
  nodes.find(({ server }) => server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader)

/** A raw log entry, which bypasses the version check of the request handler. */
function upgradeEntry({ sim }: SimulatedCluster): Uint8Array {
  const operation = { type: 'change-cluster', change: UPGRADE } as const
  const command = { session: 'ab'.repeat(16), seq: 1, ackedUpTo: 0, knownApplied: 1, operation }
  return encodeBody(sim.now, [encodeCommand(command)])
}

test('a new cluster starts at the highest version that all nodes support', () => {
  expect(startCluster('all new', 3, 0).nodes.map(versionOf)).toEqual([8, 8, 8])
  const mixed = new SimulatedCluster(new Simulator('one is old'), { ...SMALL, version: 7 })
  for (const node of mixed.nodes.slice(0, 2)) node.version = undefined
  mixed.boot()
  expect(mixed.runTo(20_000, () => mixed.isHealthy)).toBe(true)
  expect(mixed.nodes.map(versionOf)).toEqual([7, 7, 7])
})

test('nodes update and roll back under load until the cluster is upgraded', () => {
  const cluster = startCluster('there and back', 3, 0, { version: 7 })
  fill(cluster, 20)
  const stop = load(cluster)
  const [first, second, third] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  replace(cluster, first, 8)
  replace(cluster, second, 8)
  replace(cluster, second, 7)
  replace(cluster, first, 7)
  for (const node of cluster.nodes) replace(cluster, node, 8)
  expect(cluster.nodes.map(versionOf)).toEqual([7, 7, 7])
  third.kill(false)
  cluster.run(1_000)
  expect(requestChange(cluster, UPGRADE)).toMatch(
    /stays at version 7.* node3 is down.*cluster remove/
  )
  third.version = 7
  third.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  expect(requestChange(cluster, UPGRADE)).toContain('node3 runs version 7')
  expect(cluster.nodes.map(versionOf)).toEqual([7, 7, 7])
  replace(cluster, third, 8)
  expect([requestChange(cluster, UPGRADE), requestChange(cluster, UPGRADE)]).toEqual(['', ''])
  cluster.run(100)
  expect(cluster.nodes.map(versionOf)).toEqual([8, 8, 8])
  const { failed, written } = stop()
  expect(failed).toEqual([])
  expect(written).toBeGreaterThan(100)
  expect(missingKeys(cluster, 20)).toEqual([])
  expect(cluster.network.malformed).toEqual([])
  third.markDiskLost('its program is too old for its data')
  third.kill(false)
  third.version = 7
  third.boot()
  expect([third.server, third.fault?.message]).toEqual([
    undefined,
    expect.stringMatching(/version 8.*this one knows 7/)
  ])
})

test('an upgrade under an old leader fails and names that node', () => {
  const cluster = startCluster('old leader', 3, 0, { version: 7 })
  const leader = leaderOf(cluster)
  for (const node of cluster.nodes) if (node !== leader) replace(cluster, node, 8)
  expect(leader?.server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader).toBe(true)
  const [client] = cluster.clients
  const outcome = awaitResult<PlacementStatusOutcome>(cluster, (done) =>
    changeCluster(client?.router as RequestRouter, UPGRADE, { timeoutMs: 10_000 }, done)
  )
  expect(outcome).toMatchObject({
    failure: {
      code: 'too_few_nodes',
      message: expect.stringContaining(`${leader?.name} runs version 7`)
    }
  })
  expect(cluster.network.malformed).toEqual([])
})

test('a node that is too old is rejected, and both sides log the reason', () => {
  const log = new RecordingLogger()
  const cluster = startCluster('too old', 4, 1, { logger: log })
  const late = cluster.nodes[3] as SimulatedNode
  late.version = 7
  late.boot()
  cluster.run(5_000)
  expect(late.server?.membership.isMember).toBe(false)
  const versions = /refused node runs version 7, and the cluster runs version 8/
  expect(log.of('peer refused')).toContainEqual({
    peer: 'node4',
    reason: expect.stringMatching(versions)
  })
  expect(log.of('refused by peer')).toContainEqual({
    by: expect.anything(),
    reason: expect.stringMatching(versions)
  })
})

test('removed nodes of an incompatible version leave the members ready', () => {
  const cluster = startCluster('incompatible', 5, 0, { replicas: 5, partitions: 1 })
  const [members, leaving] = [cluster.nodes.slice(0, 3), cluster.nodes.slice(3)]
  for (const node of leaving) {
    node.kill(false)
    node.version = 10
    node.boot()
  }
  cluster.run(3_000)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 3 } })).toBe('')
  for (const { name: node } of leaving)
    expect(requestChange(cluster, { type: 'remove', node })).toBe('')
  const knowsRemovals = ({ server }: SimulatedNode): boolean =>
    server?.membership.map?.nodes.filter(({ state }) => state !== 'removed').length === 3
  expect(cluster.runTo(60_000, () => members.every(knowsRemovals))).toBe(true)
  expect(members.flatMap(({ server }) => server?.notReadyReasons)).toEqual([])
})

test('a node that is rolled back during the upgrade is rejected', () => {
  const cluster = startCluster('slips through', 3, 0, { version: 7 })
  for (const node of cluster.nodes) replace(cluster, node, 8)
  const [, , third] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  // Simulate a rollback right after the leader has checked the versions.
  const group = leaderOf(cluster)?.server?.nodeReplicas.get(SYSTEM_GROUP)
  third.kill(false)
  third.version = 7
  expect(group?.raft.propose(upgradeEntry(cluster)).accepted).toBe(true)
  third.boot()
  cluster.run(5_000)
  expect(cluster.nodes.slice(0, 2).map(versionOf)).toEqual([8, 8])
  expect(third.server?.notReadyReasons.join()).toContain('the cluster runs version 8')
})

test('the simulated network records a new format that is used too early', () => {
  const cluster = startCluster('too early', 3, 0, { version: 7 })
  leaderOf(cluster)
    ?.server?.nodeReplicas.get(SYSTEM_GROUP)
    ?.raft.propose(upgradeEntry(cluster).with(0, 8))
  cluster.run(1_000)
  expect(cluster.network.malformed.length).toBeGreaterThan(0)
})

test('a health report tells the other nodes about the ports', () => {
  const cluster = startCluster('health reports', 3, 0)
  const [sender, receiver] = cluster.nodes as [SimulatedNode, SimulatedNode]
  // A simulated node has no ports, and so nothing to report about them.
  const access = { tls: true, hasIssuerWithoutAuth: false }
  Object.defineProperty(sender.server?.access, 'report', { value: access })
  const received = () => receiver.server?.detector.reportOf(sender.name)
  cluster.run(5_000)
  expect(received()?.access).toMatchObject(access)
})

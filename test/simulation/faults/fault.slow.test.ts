import { expect, test } from 'vitest'
import { recordProbes } from '../../../src/base/platform/code-probe.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { between, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { FaultContext } from './fault.ts'
import { injectLeaderFault } from './leader.ts'
import { drawKnobs, injectNetworkFault } from './network.ts'
import { drawClocks, injectProcessFault } from './process.ts'
import { injectReplicaFault } from './replica.ts'
import { Swarm } from './swarm.ts'

interface Fixture extends FaultContext {
  /** Ends all active faults. */
  undo(): void
}

/** Creates a cluster that is not booted. Faults last until `undo` is called. */
function setUp(nodes: number, seed: string): Fixture {
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes,
    replicas: 3,
    partitions: 1,
    clients: 2,
    limits: {}
  })
  let undos: (() => void)[] = []
  return {
    cluster,
    random: seededRandom(seed),
    later: (_duration, _label, undo) => void undos.push(undo),
    undo: () => {
      const due = undos
      undos = []
      for (const each of due) each()
    }
  }
}

/** Returns the peers that each node reaches in both directions. */
function neighbours({ cluster: { nodes, network } }: Fixture): string[][] {
  return nodes.map(({ name }) =>
    nodes
      .map((other) => other.name)
      .filter((other) => other !== name && !network.isPartitioned(name, other))
  )
}

test('in a ring each node reaches only its two neighbours', () => {
  for (const count of [5, 7]) {
    const fixture = setUp(count, 'ring')
    injectNetworkFault(fixture, 'ring')
    const lists = neighbours(fixture)
    expect(lists.map((list) => list.length)).toEqual(Array(count).fill(2))
    expect(new Set(lists.map(String)).size).toBe(count)
    fixture.undo()
    expect(neighbours(fixture).map((list) => list.length)).toEqual(Array(count).fill(count - 1))
  }
})

test('three nodes make a chain', () => {
  const fixture = setUp(3, 'chain')
  injectNetworkFault(fixture, 'ring')
  expect(
    neighbours(fixture)
      .map((list) => list.length)
      .sort()
  ).toEqual([1, 1, 2])
})

test('isolation blocks inbound traffic, outbound traffic or both', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 50; seed++) {
    const fixture = setUp(3, `isolate ${seed}`)
    const { network } = fixture.cluster
    injectNetworkFault(fixture, 'isolate')
    expect(
      neighbours(fixture)
        .map((list) => list.length)
        .sort()
    ).toEqual([0, 1, 1])
    const alone = fixture.cluster.nodes[neighbours(fixture).findIndex((list) => list.length === 0)]
    const other = fixture.cluster.nodes.find((node) => node !== alone)
    if (alone === undefined || other === undefined) throw new Error('no node is isolated')
    const [a, b] = [alone.name, other.name]
    seen.add(`${network.isBlocked(a, b)} ${network.isBlocked(b, a)}`)
  }
  expect([...seen].sort()).toEqual(['false true', 'true false', 'true true'])
})

test('a flapping link fails repeatedly and then heals', () => {
  const fixture = setUp(3, 'flap')
  injectNetworkFault(fixture, 'flap')
  let cuts = 0
  for (let i = 0; i < 40; i++) {
    if (neighbours(fixture).flat().length < 6) cuts++
    fixture.undo()
  }
  expect(cuts).toBeGreaterThan(1)
  expect(neighbours(fixture).flat()).toHaveLength(6)
})

test('a swizzle clogs nodes temporarily', () => {
  const fixture = setUp(5, 'swizzle')
  const { network } = fixture.cluster
  injectNetworkFault(fixture, 'swizzle')
  const waits = new Set(fixture.cluster.nodes.map(({ name }) => network.delay(name, 'node1') > 50))
  expect([...waits]).toContain(true)
  fixture.cluster.sim.runUntil(10_000)
  expect(fixture.cluster.nodes.every(({ name }) => network.delay(name, 'node1') < 50)).toBe(true)
})

test('network knobs and clock rates vary within their bounds', () => {
  const spreads = new Set<string>()
  const rates = new Set<number>()
  for (let seed = 0; seed < 200; seed++) {
    const fixture = setUp(3, `knobs ${seed}`)
    drawKnobs(fixture)
    drawClocks(fixture)
    const { loss, duplicate, reorder, replay, distribution } = fixture.cluster.network.knobs
    expect(loss).toBeLessThanOrEqual(0.3)
    expect(duplicate).toBeLessThanOrEqual(0.5)
    expect(reorder).toBeLessThanOrEqual(0.3)
    expect(replay).toBeLessThanOrEqual(0.3)
    spreads.add(distribution)
    const off = fixture.cluster.nodes.map(({ clockRate }) => Math.abs(clockRate - 1))
    expect(off.filter((by) => by > 0.000_201).length).toBeLessThanOrEqual(1)
    for (const by of off) rates.add(by)
  }
  expect([...spreads].sort()).toEqual(['even', 'spikes', 'tail'])
  expect(Math.max(...rates)).toBeCloseTo(0.1)
})

test('pauses last up to a minute, and end with the faults', () => {
  const fixture = setUp(3, 'pauses')
  const { nodes, sim } = fixture.cluster
  const swarm = new Swarm(fixture.cluster)
  fixture.cluster.boot()
  sim.runUntil(5_000)
  for (let i = 0; i < 200; i++) injectProcessFault(fixture, 'pause-long')
  expect(nodes.every(({ process }) => process?.isPausedFor(40_000))).toBe(true)
  expect(nodes.some(({ process }) => process?.isPausedFor(60_000))).toBe(false)
  swarm.stop()
  expect(nodes.map(({ process }) => process?.isPausedFor(5_000))).toEqual([false, false, false])
  expect(fixture.cluster.runTo(20_000, () => fixture.cluster.isHealthy)).toBe(true)
})

function moveLeadersTo(nodes: readonly SimulatedNode[], name: string): void {
  for (const { server } of nodes) {
    for (const replica of server?.nodeReplicas.logs() ?? []) {
      const { members } = replica.locations.placement
      const to = members.find(({ node }) => node === name)?.replica ?? 0
      if (replica.isLeader) replica.transfer(to)
    }
  }
}

/** Makes each client put one key in a closed loop. */
function keepWriting({ clients }: SimulatedCluster): void {
  const operation = { type: 'put', key: utf8('key'), value: utf8('value') } as const
  for (const client of clients) {
    const put = (): void => {
      client.call({ kind: 'mutate', operation }, 8_000, () => client.process.timers.after(20, put))
    }
    put()
  }
}

longTest('a new leader overwrites the unsynced entries of an isolated one', () => {
  const fixture = setUp(3, 'strand')
  const { cluster } = fixture
  const { nodes, network } = cluster
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  moveLeadersTo(nodes, 'node2')
  keepWriting(cluster)
  cluster.run(500)
  const probes = recordProbes()
  injectLeaderFault(fixture, 'strand-leader')
  expect(neighbours(fixture).map((list) => list.length)).toEqual([1, 0, 1])
  expect(network.isPartitioned('node2', cluster.clients[0]?.name ?? '')).toBe(false)
  const alone = nodes[1]
  cluster.run(4_000)
  fixture.undo()
  expect(neighbours(fixture).flat()).toHaveLength(6)
  const isRelinked = (): boolean => [...(alone?.server?.peerLinks.links() ?? [])].length === 2
  expect(cluster.runTo(10_000, isRelinked)).toBe(true)
  cluster.run(1_000)
  expect(probes).toContain('raft: truncates the log while a write is pending')
  expect(alone?.server?.nodeReplicas.syncAgeMs).toBeGreaterThan(4_000)
  fixture.undo()
  fixture.undo()
  cluster.run(2_000)
  expect(alone?.server?.nodeReplicas.syncAgeMs).toBeLessThan(10)
})

/** Returns a `later` that ends faults in virtual time. */
function inTime({ cluster: { sim }, random }: Fixture): FaultContext['later'] {
  const process = sim.spawn('faults')
  return (duration, label, undo) =>
    void sim.schedule(process, between(random, duration), label, undo)
}

longTest('snapshots race with log replication on a slow node', () => {
  const probes = recordProbes()
  const rare = [
    'replication: an obsolete incoming snapshot is aborted',
    'raft: a snapshot matches an entry in the log'
  ]
  // The winner of the race depends on the seed.
  for (let seed = 0; seed < 32 && !rare.every((probe) => probes.has(probe)); seed++) {
    const fixture = setUp(3, `race ${seed}`)
    const { cluster } = fixture
    cluster.boot()
    expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
    keepWriting(cluster)
    cluster.run(200)
    for (let i = 0; i < 3; i++)
      injectReplicaFault({ ...fixture, later: inTime(fixture) }, 'race-snapshots')
    cluster.run(4_000)
  }
  expect([...probes]).toEqual(expect.arrayContaining(rare))
})

test('shuffled produces every permutation', () => {
  const random = seededRandom('shuffle')
  const seen = new Set<string>()
  for (let i = 0; i < 100; i++) seen.add(shuffled(random, ['a', 'b', 'c']).join(''))
  expect([...seen].sort()).toEqual(['abc', 'acb', 'bac', 'bca', 'cab', 'cba'])
})

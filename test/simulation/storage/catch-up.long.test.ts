import { expect, test } from 'vitest'
import { recordProbes } from '../../../src/base/platform/code-probe.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { SERVED_VERSION_MIN } from '../../../src/base/protocol/links/handshake.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { limitStore } from '../faults/disk-space.ts'
import { statusAt } from '../health/fixture.ts'
import { placementProblem } from '../invariants/placement.ts'
import { logsOn, serverOf } from '../logs/fixture.ts'
import { historyBytesOn, MIB, WITH_HISTORY } from './history-fixture.ts'

// Goal: a replica catches up and is repaired without room for a second copy. It deletes its old
// state only if a majority has the data without it.

const KEYS = 40
const VALUE_BYTES = 5_000
const DATA_BYTES = KEYS * VALUE_BYTES
const LIMITS = {
  flushMs: 100,
  logEntriesKept: 0,
  snapshotChunkBytes: 4_096,
  snapshotWindowBytes: 4_096,
  diskLowBytes: 80_000,
  diskFullBytes: 20_000
}
const TIGHT_BYTES = LIMITS.diskLowBytes + DATA_BYTES / 4
const VERIFIED = 'replication: a snapshot is verified without being stored'

const isDiscarded = (node: SimulatedNode): boolean => logsOn(node).some((log) => log.isDiscarded)

/** A cluster with one log, whose copy takes two seconds. */
class Fixture {
  readonly probes = recordProbes()
  readonly cluster: SimulatedCluster
  readonly leader: SimulatedNode
  readonly followers: readonly [SimulatedNode, SimulatedNode]

  constructor(seed: string, options: Partial<ClusterOptions> = {}) {
    const cluster = startCluster(seed, 3, 0, { partitions: 4, logs: 1, limits: LIMITS, ...options })
    this.cluster = cluster
    requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: DATA_BYTES / 2 } })
    this.write(KEYS)
    const holders = cluster.nodes.filter((node) => logsOn(node).length > 0)
    this.leader = holders.find((node) => logsOn(node)[0]?.isLeader) as SimulatedNode
    this.followers = holders.filter((node) => node !== this.leader) as [
      SimulatedNode,
      SimulatedNode
    ]
  }

  get sentBytes(): number {
    return this.cluster.nodes.reduce(
      (sum, { server }) => sum + (server?.services.snapshots.counts.sentBytes ?? 0),
      0
    )
  }

  put(number: number, timeoutMs = 10_000): boolean {
    const { cluster } = this
    const operation = {
      type: 'put',
      key: utf8(`k${number}`),
      value: new Uint8Array(VALUE_BYTES)
    } as const
    return awaitResult(cluster, (done) =>
      cluster.clients[0]?.call({ kind: 'mutate', operation }, timeoutMs, ({ ok }) => done(ok))
    )
  }

  write(keys: number): void {
    for (let i = 0; i < keys; i++) expect(this.put(i)).toBe(true)
    this.cluster.run(500)
  }

  /**
   * Restarts `nodes` with `freeBytes`, after the others have dropped the entries that they lack.
   */
  outrun(nodes: readonly SimulatedNode[], freeBytes = TIGHT_BYTES, keys = 4): void {
    for (const node of nodes) node.kill(false)
    this.write(keys)
    for (const node of nodes) {
      limitStore(node, freeBytes)
      node.boot()
    }
  }

  damage(node: SimulatedNode): void {
    limitStore(node, TIGHT_BYTES)
    serverOf(node).services.damaged.mark(1, 'it differs from the others')
  }

  until(condition: () => boolean): void {
    expect(this.cluster.runTo(90_000, condition), String(condition)).toBe(true)
  }

  expectCurrent(check = (): void => {}): void {
    const { cluster } = this
    this.until(() => {
      check()
      const lags = cluster.nodes.some(({ server }) => server?.health.report.lagging.length)
      return !lags && cluster.divergence === undefined
    })
  }
}

test('a node without room for a second copy catches up with one transfer', () => {
  const fixture = new Fixture('tight')
  const [node] = fixture.followers
  fixture.outrun([node])
  fixture.expectCurrent()
  expect(fixture.sentBytes / DATA_BYTES).toBeCloseTo(1, 0)
  expect(serverOf(node).diskMonitor.level).toBe('ok')
})

test('a history that a snapshot had no room for grows again only after the catch-up', () => {
  const limits = { ...LIMITS, diskLowBytes: MIB, snapshotWindowBytes: 65_536 }
  const fixture = new Fixture('history', { ...WITH_HISTORY, limits })
  const { cluster, leader } = fixture
  const [node] = fixture.followers
  requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: MIB / 2 } })
  node.kill(false)
  while (historyBytesOn(leader) < 2.5 * MIB) fixture.write(KEYS)
  const restore = limitStore(node, 1.75 * MIB)
  node.boot()
  fixture.until(() => isDiscarded(node))
  for (let round = 0; round < 20 && isDiscarded(node); round++) {
    fixture.write(KEYS)
    cluster.run(15_000)
  }
  expect(isDiscarded(node)).toBe(false)
  restore()
  fixture.expectCurrent()
  for (let round = 0; round < 4; round++) fixture.write(KEYS)
  expect(historyBytesOn(leader)).toBeGreaterThan(1.5 * MIB)
})

test('a discarded replica gets room for its snapshot, although its disk is not low', () => {
  const limits = { ...LIMITS, diskLowBytes: MIB / 4, snapshotWindowBytes: 65_536 }
  const fixture = new Fixture('discarded history', { ...WITH_HISTORY, limits })
  const { cluster, leader } = fixture
  const [node] = fixture.followers
  requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: MIB / 2 } })
  node.kill(false)
  while (historyBytesOn(leader) < 2.5 * MIB) fixture.write(KEYS)
  limitStore(node, 1.75 * MIB)
  node.boot()
  fixture.until(() => isDiscarded(node))
  // After a restart, only the missing state tells that the replica needs a snapshot.
  node.kill(false)
  node.boot()
  fixture.until(() => serverOf(node).services.space.shortage.hasRoomForSnapshots)
  fixture.expectCurrent()
})

test('a rebuilt replica acknowledges its snapshot only after its log has synced', () => {
  const fixture = new Fixture('slow sync')
  const [node] = fixture.followers
  fixture.outrun([node])
  fixture.until(() => isDiscarded(node))
  // The invariants compare each acknowledgement with the disk.
  node.disk.syncDelayMs = 700
  fixture.expectCurrent()
})

test('a node with room keeps its state until the snapshot is complete', () => {
  const fixture = new Fixture('roomy')
  const [node] = fixture.followers
  fixture.outrun([node], TIGHT_BYTES + DATA_BYTES)
  fixture.expectCurrent(() => expect(isDiscarded(node)).toBe(false))
})

test('a replica without a state confirms no write, also after a restart', () => {
  const fixture = new Fixture('no majority')
  const [node, other] = fixture.followers
  fixture.damage(node)
  fixture.until(() => !serverOf(node).services.cache.isStored(1))
  node.kill()
  node.boot()
  other.kill()
  expect(fixture.put(0, 1_500)).toBe(false)
  fixture.expectCurrent()
  expect(fixture.put(0)).toBe(true)
})

for (const victim of ['follower', 'leader'] as const) {
  for (const delayMs of [0, 3, 10, 500]) {
    test(`the ${victim} crashes ${delayMs} ms after the state is discarded`, () => {
      const fixture = new Fixture(`${victim} ${delayMs}`)
      const {
        cluster,
        leader,
        followers: [node]
      } = fixture
      fixture.outrun([node])
      expect(cluster.sim.runWhile(cluster.sim.now + 30_000, () => isDiscarded(node))).toBe(true)
      cluster.run(delayMs)
      if (victim === 'leader') leader.kill()
      else {
        node.kill()
        node.boot()
      }
      fixture.expectCurrent()
      expect(logsOn(node)[0]?.states.size).toBe(4)
      fixture.write(1)
    })
  }
}

test.each([0.9, 0.5])('a node catches up with %d of the space at which a disk is low', (share) => {
  const fixture = new Fixture('low')
  fixture.outrun([fixture.followers[0]], share * LIMITS.diskLowBytes)
  fixture.expectCurrent()
})

test('the system group catches up on a disk that is almost full', () => {
  const fixture = new Fixture('system')
  const [node] = fixture.followers
  node.kill(false)
  requestChange(fixture.cluster, { type: 'set', settings: { movesMax: 2 } })
  fixture.outrun([node], 1.4 * LIMITS.diskFullBytes, 0)
  fixture.until(
    () => serverOf(node).nodeReplicas.get(SYSTEM_GROUP)?.state.clusterMap()?.settings.movesMax === 2
  )
})

test('a discarded state returns the space of its value files', () => {
  const limits = { ...LIMITS, largeValueBytes: 1_000, valueFileBytes: 30_000 }
  const fixture = new Fixture('value files', { limits })
  const [node] = fixture.followers
  fixture.outrun([node])
  fixture.until(() => isDiscarded(node))
  fixture.expectCurrent()
  expect(fixture.sentBytes / DATA_BYTES).toBeCloseTo(1, 0)
})

test('a node catches up before the cluster is upgraded', () => {
  const fixture = new Fixture('mixed', { version: SERVED_VERSION_MIN })
  const [node] = fixture.followers
  node.version = undefined
  fixture.outrun([node])
  fixture.expectCurrent()
})

test('two of five replicas catch up at once', () => {
  const fixture = new Fixture('two behind', { nodes: 5, replicas: 5 })
  fixture.outrun(fixture.followers.slice(0, 2))
  fixture.expectCurrent()
})

test('a node catches up across a split and a merge', () => {
  const fixture = new Fixture('split')
  const [node] = fixture.followers
  node.kill(false)
  requestChange(fixture.cluster, { type: 'set', settings: { logs: 2 } })
  fixture.until(() => logsOn(fixture.leader).length === 2)
  fixture.outrun([node], TIGHT_BYTES, KEYS)
  fixture.expectCurrent()
  requestChange(fixture.cluster, { type: 'set', settings: { logs: 1 } })
  const { sim } = fixture.cluster
  expect(
    sim.runWhile(sim.now + 60_000, () =>
      fixture.cluster.nodes.some((one) => logsOn(one).length === 1)
    )
  ).toBe(true)
  fixture.outrun([node])
  fixture.expectCurrent()
})

test("with the third node gone, the leader's copy is verified first", () => {
  const fixture = new Fixture('verified')
  const [node, other] = fixture.followers
  fixture.outrun([node])
  other.kill()
  fixture.until(() => isDiscarded(node))
  expect(fixture.probes).toContain(VERIFIED)
  fixture.expectCurrent()
  fixture.write(1)
})

test('a damaged replica keeps its state while it is part of the only majority', () => {
  const fixture = new Fixture('needed')
  const [node, other] = fixture.followers
  other.kill()
  fixture.write(4)
  fixture.damage(node)
  expect(fixture.cluster.runTo(40_000, () => isDiscarded(node))).toBe(false)
  other.boot()
  fixture.expectCurrent()
})

for (const second of ['damaged', 'behind'] as const) {
  test(`a damaged follower and one that is ${second} take turns`, () => {
    for (const first of [0, 1]) {
      const fixture = new Fixture(second)
      const { followers } = fixture
      const other = followers[1 - first] as SimulatedNode
      if (second === 'damaged') fixture.damage(other)
      else fixture.outrun([other])
      fixture.damage(followers[first] as SimulatedNode)
      fixture.expectCurrent(() => expect(followers.every(isDiscarded)).toBe(false))
    }
  })
}

test('a snapshot that cannot fit is rarely sent again, until there is room', () => {
  const fixture = new Fixture('grown')
  const [node] = fixture.followers
  fixture.outrun([node], TIGHT_BYTES, 2 * KEYS)
  fixture.cluster.run(120_000)
  expect(fixture.sentBytes).toBeLessThan(3 * DATA_BYTES)
  limitStore(node, Number.POSITIVE_INFINITY)
  fixture.expectCurrent()
})

for (const fault of ['runs out of space', 'dies'] as const) {
  test(`a move takes the other spare if the first ${fault} during the copy`, () => {
    const fixture = new Fixture(fault, { nodes: 5, placement: 'spares' })
    const {
      cluster,
      followers: [drained]
    } = fixture
    requestChange(cluster, { type: 'drain', node: drained.name })
    const receives = ({ server }: SimulatedNode) => server?.services.incoming.groups.has(1)
    fixture.until(() => cluster.nodes.some(receives))
    const spare = cluster.nodes.find(receives) as SimulatedNode
    if (fault === 'dies') spare.kill()
    else limitStore(spare, TIGHT_BYTES)
    fixture.until(() => logsOn(drained).length + logsOn(spare).length === 0)
    fixture.write(1)
  })
}

test('a node that is too small for its share is tried ever more rarely, until it has room', () => {
  const fixture = new Fixture('too small', { nodes: 4, spares: 1 })
  const { cluster } = fixture
  const small = cluster.nodes[3] as SimulatedNode
  const restore = limitStore(small, 1.4 * LIMITS.diskLowBytes)
  small.boot()
  cluster.run(130_000)
  const { sentBytes } = fixture
  cluster.run(60_000)
  expect(fixture.sentBytes).toBe(sentBytes)
  expect(statusAt(cluster, 1)).toMatchObject({
    moves: { running: 0 },
    delays: [{ work: 'move', cause: 'low-disk', node: small.name }]
  })
  restore()
  fixture.until(() => placementProblem(cluster) === undefined)
})

test('the system group leaves its leader although all other disks are low', () => {
  const { cluster, leader, followers } = new Fixture('low successor')
  for (const node of followers) limitStore(node, 0.9 * LIMITS.diskLowBytes)
  // A new leader then needs more than a tick to change the voters.
  for (const { disk } of cluster.nodes) disk.syncDelayMs = 80
  cluster.run(5_000)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 1 } })).toBe('')
  expect(requestChange(cluster, { type: 'drain', node: leader.name })).toBe('')
  expect(cluster.runTo(20_000, () => !serverOf(leader).nodeReplicas.get(SYSTEM_GROUP))).toBe(true)
})

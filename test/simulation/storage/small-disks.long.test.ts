import { expect, test } from 'vitest'
import type { LogFields } from '../../../src/base/platform/logger.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { SERVED_VERSION_MIN } from '../../../src/base/protocol/links/handshake.ts'
import { statusResult, summarizeView } from '../../../src/cli/cluster/status.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, requestChange, startCluster } from '../../support/simulation/cluster.ts'
import { ONE_NODE } from '../../support/simulation/program.ts'
import type {
  ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { limitStore, usedBy } from '../faults/disk-space.ts'
import { poll } from '../health/fixture.ts'
import { logsOn, serverOf } from '../logs/fixture.ts'
import { MIB, WITH_HISTORY } from './history-fixture.ts'

// Goal: one small disk costs the cluster no replica, and no more history than that disk needs.

const LOW = 2 * MIB
const LIMITS = {
  diskLowBytes: LOW,
  diskFullBytes: LOW / 4,
  diskReserveBytes: 0,
  unflushedBytesMax: LOW / 5,
  flushOverheadBytes: 0,
  flushBytes: LOW / 32,
  valueFileBytes: LOW / 16,
  garbageBytesMin: LOW / 16
}
const KEYS = 16
/** Each overwrite adds twice as much to the history. */
const VALUE = new Uint8Array(32 * 1024)
const DROPPED = 'history dropped for lack of disk space'

class Fixture {
  readonly cluster: SimulatedCluster
  readonly messages: (LogFields & { readonly message: string })[] = []
  /** Holds replicas, and leads as few as possible. */
  readonly small: SimulatedNode
  #writes = 0

  constructor(options: Partial<ClusterOptions> = {}) {
    this.cluster = startCluster(expect.getState().currentTestName ?? '', 3, 0, {
      ...WITH_HISTORY,
      partitions: 4,
      logs: 1,
      limits: LIMITS,
      logger: { log: (_, message, fields) => void this.messages.push({ ...fields, message }) },
      ...options
    })
    this.record(2 * KEYS * VALUE.length)
    const led = (node: SimulatedNode) => logsOn(node).filter((log) => log.isLeader).length
    const holders = this.cluster.nodes.filter((node) => logsOn(node).length > 0)
    this.small = holders.sort((a, b) => led(a) - led(b))[0] as SimulatedNode
  }

  /** The size of the history on the leaders. */
  get historyBytes(): number {
    return this.cluster.nodes
      .flatMap(({ server }) => [...(server?.nodeReplicas.replicas() ?? [])])
      .filter(({ isLeader, group }) => isLeader && group !== SYSTEM_GROUP)
      .reduce((sum, { state }) => sum + state.history.bytes, 0)
  }

  get status(): string {
    return String(statusResult(summarizeView(poll(this.cluster))).plain())
  }

  /** Overwrites keys until the history has got about `bytes` more. */
  record(bytes: number): void {
    const { cluster } = this
    for (let left = bytes; left > 0; left -= 2 * VALUE.length) {
      const key = utf8(`k${this.#writes++ % KEYS}`)
      // An equal value would keep its place in the value file, and leave no garbage.
      const value = VALUE.with(-1, this.#writes)
      const call = { kind: 'mutate', operation: { type: 'put', key, value } } as const
      expect(
        awaitResult(cluster, (done) => cluster.clients[0]?.call(call, 10_000, done))
      ).toMatchObject({ ok: true })
      cluster.run(20)
    }
    cluster.run(1_500)
  }

  /** Restarts the small node `bytes` of history behind, with 3 times the space of `low`. */
  miss(bytes: number): void {
    this.small.kill(false)
    this.record(bytes)
    limitStore(this.small, 3 * LOW)
    this.small.boot()
  }

  until(condition: () => boolean, msMax = 60_000): void {
    expect(this.cluster.runTo(msMax, condition), String(condition)).toBe(true)
  }

  expectCaughtUp(msMax?: number): void {
    const { cluster, small } = this
    this.until(() => {
      const { diskMonitor, health } = serverOf(small)
      expect(diskMonitor.level).not.toBe('full')
      const isCurrent = health.report.lagging.length === 0 && cluster.divergence === undefined
      return isCurrent && diskMonitor.level === 'ok'
    }, msMax)
  }
}

test.each([
  { nodes: 3, logs: 1 },
  { nodes: 3, logs: 4 },
  { nodes: 6, logs: 4 },
  { nodes: 3, logs: 1, limits: { ...LIMITS, logEntriesKept: 0 } }
])(
  'a node catches up without room for the missed history: $nodes nodes, $logs logs, %#',
  (shape) => {
    const fixture = new Fixture(shape)
    fixture.miss(shape.nodes * 2 * LOW)
    fixture.expectCaughtUp()
    expect(fixture.historyBytes).toBeGreaterThan(LOW)
    fixture.record(2 * LOW)
    fixture.expectCaughtUp()
  }
)

test('so it does before the cluster is upgraded', () => {
  const fixture = new Fixture({ version: SERVED_VERSION_MIN })
  for (const node of fixture.cluster.nodes) {
    node.kill(false)
    node.version = undefined
    node.boot()
    fixture.cluster.run(3_000)
  }
  fixture.miss(6 * LOW)
  fixture.expectCaughtUp(120_000)
  expect(fixture.historyBytes).toBeGreaterThan(LOW / 2)
})

test('so does a node whose store was slow', () => {
  const fixture = new Fixture()
  limitStore(fixture.small, 3 * LOW)
  fixture.small.store.delayMs = 2_000
  fixture.record(6 * LOW)
  fixture.small.store.delayMs = 0
  fixture.expectCaughtUp()
  expect(fixture.historyBytes).toBeGreaterThan(LOW)
})

test.each(['leader', 'follower'])('so it does if the %s restarts meanwhile', (victim) => {
  const fixture = new Fixture()
  const { cluster, small } = fixture
  fixture.miss(6 * LOW)
  cluster.run(8_000)
  const leader = cluster.nodes.find((node) => logsOn(node)[0]?.isLeader) as SimulatedNode
  const node = victim === 'leader' ? leader : small
  node.kill()
  cluster.run(8_000)
  node.boot()
  fixture.expectCaughtUp(90_000)
})

test('so it does if the log is split meanwhile', () => {
  const fixture = new Fixture()
  fixture.miss(6 * LOW)
  expect(requestChange(fixture.cluster, { type: 'set', settings: { logs: 2 } })).toBe('')
  fixture.expectCaughtUp(90_000)
  fixture.until(() => logsOn(fixture.small).length === 2)
})

test('a snapshot may take the room of the last MiB of history', () => {
  const fixture = new Fixture({ limits: { ...LIMITS, logEntriesKept: 0 } })
  const { small, cluster } = fixture
  const { catchUpBytesMin } = serverOf(small).diskMonitor
  limitStore(small, catchUpBytesMin + LOW / 16)
  small.kill(false)
  fixture.record(LOW / 2)
  small.boot()
  cluster.run(5_000)
  fixture.until(() => serverOf(small).health.report.lagging.length === 0, 120_000)
  expect(fixture.historyBytes).toBeLessThan(MIB)
})

test('a node replays what it missed if that fits', () => {
  const fixture = new Fixture()
  fixture.miss(1.5 * LOW)
  const { historyBytes } = fixture
  fixture.expectCaughtUp()
  fixture.cluster.run(45_000)
  expect(serverOf(fixture.small).services.incoming.counts.received).toBe(0)
  expect(fixture.historyBytes).toBe(historyBytes)
})

test('the status tells a replica without data from one that lags', () => {
  const fixture = new Fixture()
  const { small, cluster } = fixture
  requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: LOW / 8 } })
  fixture.miss(6 * LOW)
  cluster.run(5_000)
  expect(fixture.status).toContain(`; lagging: ${small.name}`)
  fixture.until(() => logsOn(small).some((log) => log.isDiscarded))
  expect(fixture.status).toMatch(/^degraded: .*4 partitions have a replica without data\n/)
  expect(fixture.status).toContain(`; data discarded: ${small.name}\n`)
  expect(summarizeView(poll(cluster))).toMatchObject({ discarded: [small.name] })
  fixture.expectCaughtUp(90_000)
  expect(fixture.status).not.toContain('discarded')
})

test('the status is unavailable while the majority needs a replica without data', () => {
  const fixture = new Fixture()
  const { small, cluster } = fixture
  requestChange(cluster, { type: 'set', settings: { moveBytesPerSecond: LOW / 8 } })
  fixture.miss(6 * LOW)
  fixture.until(() => logsOn(small).some((log) => log.isDiscarded))
  const follower = cluster.nodes.find(
    (node) => node !== small && !logsOn(node)[0]?.isLeader
  ) as SimulatedNode
  follower.kill()
  const call = { kind: 'mutate', operation: { type: 'delete', key: utf8('k0') } } as const
  const outcome = awaitResult(cluster, (done) => cluster.clients[0]?.call(call, 5_000, done))
  expect(outcome).toMatchObject({ ok: false })
  expect(fixture.status).toMatch(/^unavailable: .*4 partitions have a replica without data/)
  expect(fixture.status).toContain('start any node that is down')
  follower.boot()
  fixture.expectCaughtUp(120_000)
})

test.each([0.9, 0.5, 0.1])('a disk that briefly has %d of its space costs no history', (share) => {
  const fixture = new Fixture()
  fixture.record(3 * LOW)
  const { historyBytes } = fixture
  const restore = limitStore(fixture.small, share * LOW)
  fixture.cluster.run(5_000)
  fixture.record(2 * VALUE.length)
  fixture.cluster.run(5_000)
  restore()
  fixture.cluster.run(45_000)
  expect(fixture.historyBytes).toBeGreaterThan(historyBytes + 2 * VALUE.length)
  expect(fixture.status).toMatch(/^healthy: all nodes are up, all partitions have a leader\n/)
})

test.each([ONE_NODE, { nodes: 3 }, { nodes: 3, logs: 4 }])(
  'a disk that stays low costs the history that it needs, and is named: %j',
  (shape) => {
    const fixture = new Fixture(shape)
    const { small, cluster } = fixture
    fixture.record(4 * LOW)
    const { historyBytes } = fixture
    // The store first returns its garbage, which costs no history.
    limitStore(small, 0.9 * LOW)
    cluster.run(30_000)
    expect(fixture.historyBytes).toBe(historyBytes)
    limitStore(small, LOW / 2)
    cluster.run(70_000)
    fixture.expectCaughtUp(0)
    const droppedBytes = historyBytes - fixture.historyBytes
    expect(droppedBytes / LOW).toBeLessThan(1.4)
    expect(fixture.messages).toContainEqual(
      expect.objectContaining({ message: DROPPED, node: small.name })
    )
    expect(fixture.status).toMatch(
      `iB of the history were dropped early, because node ${small.name} was short of disk space`
    )
    const counted = cluster.nodes.map((node) => serverOf(node).services.space.drops.totalBytes)
    expect(counted.reduce((a, b) => a + b)).toBe(droppedBytes)
  }
)

test.each([ONE_NODE, { nodes: 3 }])(
  'disks that fill up at once recover by dropping history: %j',
  (shape) => {
    const fixture = new Fixture(shape)
    fixture.record(3 * LOW)
    for (const node of fixture.cluster.nodes) limitStore(node, LOW / 5)
    fixture.cluster.run(45_000)
    fixture.expectCaughtUp()
    expect(fixture.historyBytes).toBeGreaterThan(LOW)
  }
)

test('a disk that would be low without any history costs none', () => {
  const fixture = new Fixture({ limits: { ...LIMITS, diskLowBytes: 8 * LOW } })
  fixture.record(2 * LOW)
  const { historyBytes } = fixture
  limitStore(fixture.small, 2 * LOW)
  fixture.cluster.run(90_000)
  expect(serverOf(fixture.small).diskMonitor.level).toBe('low')
  expect(fixture.historyBytes).toBe(historyBytes)
})

test.each(['full', 'down'])('a voter that is %s does not limit the history', (fault) => {
  const fixture = new Fixture()
  fixture.record(2 * LOW)
  const { historyBytes } = fixture
  // The store returns its garbage, which would end the shortage.
  for (let i = 0; i < 4; i++) {
    limitStore(fixture.small, fault === 'full' ? LOW / 8 : LOW / 2)
    fixture.cluster.run(500)
  }
  expect(serverOf(fixture.small).diskMonitor.level).toBe(fault === 'full' ? 'full' : 'low')
  if (fault === 'down') fixture.small.kill()
  fixture.cluster.run(45_000)
  fixture.record(LOW)
  expect(fixture.historyBytes).toBeGreaterThan(historyBytes + LOW)
})

test.each([ONE_NODE, { nodes: 3 }])(
  'the history stops growing before a disk is low: %j',
  (shape) => {
    const fixture = new Fixture(shape)
    const { small } = fixture
    limitStore(small, 3 * LOW)
    fixture.record(5 * LOW)
    expect(small.store.bytesMax - usedBy(small.store)).toBeGreaterThan(LOW)
    const { historyBytes } = fixture
    limitStore(small, Number.POSITIVE_INFINITY)
    fixture.cluster.run(1_500)
    fixture.record(LOW)
    expect(fixture.historyBytes).toBeGreaterThan(historyBytes + LOW)
  }
)

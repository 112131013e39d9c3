import { expect, test } from 'vitest'
import { silentLogger } from '../../../../../src/base/platform/logger.ts'
import type { ClusterMap } from '../../../../../src/base/protocol/cluster/map.ts'
import type { ReplicaPort } from '../../../../../src/core/replication/partition/replica-port.ts'
import { HistoryDrops } from '../../../../../src/core/replication/space/history-drops.ts'
import { firstBySize } from '../../../../../src/core/replication/sweeping/history-limits.ts'
import { HistoryTrimming } from '../../../../../src/core/replication/sweeping/history-trimming.ts'
import { configure, HistoryFixture } from '../../state/history/fixture.ts'

test('the oldest blocks of a log go first, however large the partitions are', () => {
  const [early, late] = [new HistoryFixture(), new HistoryFixture()]
  early.fill(10)
  late.partition.time = early.partition.time
  late.fill(40)
  const histories = [late.history, early.history]
  const firstsAt = (bytesMax: number) =>
    histories.map((one) => firstBySize(histories, bytesMax).get(one))
  expect(firstsAt(late.history.bytes + early.history.bytes)).toEqual([undefined, undefined])
  expect(firstsAt(late.history.bytes)).toEqual([undefined, 10])
  expect(firstsAt(late.history.bytes - 1)).toEqual([1, 10])
  expect(firstsAt(0)).toEqual([40, 10])
})

test('a step does not drop many large blocks at once', () => {
  const fixture = new HistoryFixture()
  fixture.fill(4, 500_000)
  fixture.fill(130)
  const { history } = fixture
  expect(firstBySize([history], history.bytes - 1).get(history)).toBe(1)
})

test('a leader with an outdated map does not trim', () => {
  const fixture = new HistoryFixture()
  fixture.fill(2)
  const state = fixture.partition.machine
  const log = { raft: { configuration: { members: [] } }, states: { partitions: [state] } }
  const replica = { group: 1, state, log, clock: { peek: () => 60_000 } } as unknown as ReplicaPort
  const map = { settings: { historyMs: 1 }, history: { version: 1, since: 1 } } as ClusterMap
  const space = { voterLimits: { of: () => undefined }, drops: new HistoryDrops(silentLogger) }
  const job = new HistoryTrimming(() => map, space)
  expect(job.begin(replica)).toBeDefined()
  fixture.run(configure(2, 1))
  expect(job.begin(replica)).toBeUndefined()
})

test('one call removes an excess that is spread over many small partitions', () => {
  const fixtures = Array.from({ length: 32 }, () => new HistoryFixture())
  for (const fixture of fixtures) fixture.fill(16)
  const histories = fixtures.map(({ history }) => history)
  const firsts = firstBySize(histories, histories.reduce((sum, { bytes }) => sum + bytes, 0) / 2)
  expect([...firsts.values()].reduce((a, b) => a + b)).toBeGreaterThanOrEqual(32 * 8)
})

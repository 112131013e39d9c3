import { expect, test } from 'vitest'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { encodeConfiguration } from '../../../../../src/core/raft/codec.ts'
import { openLog } from '../../../../../src/core/storage/log/log.ts'
import { segmentName } from '../../../../../src/core/storage/log/log-segments.ts'
import {
  entries,
  entry,
  LogHarness,
  snapshotAt,
  texts
} from '../../../../support/storage/log-harness.ts'

const HARD_STATE = { term: 1, vote: 0 }
const ALL = Number.POSITIVE_INFINITY

function logWithGroup(segmentBytes = 4096): LogHarness {
  const harness = new LogHarness('log', segmentBytes)
  harness.log.create(1, 10, snapshotAt(1, 1), HARD_STATE)
  return harness
}

test('a committed log survives a crash', () => {
  const harness = logWithGroup()
  const members = [{ replica: 10, node: 'a', voter: true }]
  const change = encodeConfiguration({ members })
  harness.log.append(1, [
    ...entries(2, 3, 1),
    { index: 5, term: 2, kind: 'empty', data: change.slice(0, 0) }
  ])
  harness.log.append(1, [{ index: 6, term: 2, kind: 'configuration', data: change }])
  harness.log.setHardState(1, { term: 3, vote: 12 })
  expect(harness.commit()).toBeUndefined()
  harness.crash()
  const [group] = harness.log.groups()
  const { stable, ...start } = group?.start ?? { stable: undefined }
  expect({ ...group, start }).toEqual({
    group: 1,
    replica: 10,
    minReplica: 10,
    start: {
      hardState: { term: 3, vote: 12 },
      snapshot: snapshotAt(1, 1),
      termRuns: [
        [2, 1],
        [5, 2]
      ],
      lastIndex: 6,
      configurations: [[6, { members }]]
    }
  })
  expect(stable?.entries(2, 7, ALL).map(({ kind }) => kind)).toEqual([
    'command',
    'command',
    'command',
    'empty',
    'configuration'
  ])
})

test('entries are served before, during and after their sync', () => {
  const harness = logWithGroup()
  const expected = ['entry 2 of 1', 'entry 3 of 1', 'entry 4 of 1']
  harness.log.append(1, entries(2, 3, 1))
  expect(texts(harness.log, 1, 2, 5)).toEqual(expected)
  harness.log.commit(() => {})
  harness.log.append(1, entries(5, 1, 1))
  expect(texts(harness.log, 1, 2, 6)).toEqual([...expected, 'entry 5 of 1'])
  harness.commit()
  expect(texts(harness.log, 1, 2, 6)).toEqual([...expected, 'entry 5 of 1'])
})

test('a read stops at bytesMax but returns at least one entry', () => {
  const harness = logWithGroup()
  harness.log.append(1, entries(2, 9, 1))
  expect(harness.log.entries(1, 2, 11, 36)).toHaveLength(3)
  expect(harness.log.entries(1, 2, 11, 1)).toHaveLength(1)
  expect(harness.log.entries(1, 4, 6, ALL)).toHaveLength(2)
})

test('an overlapping append replaces all entries from its first index on', () => {
  const harness = logWithGroup()
  harness.log.append(1, entries(2, 6, 1))
  harness.log.append(1, entries(4, 2, 2))
  const check = (): void => {
    expect(harness.log.groups()[0]?.start.lastIndex).toBe(5)
    expect(harness.log.groups()[0]?.start.termRuns).toEqual([
      [2, 1],
      [4, 2]
    ])
    expect(texts(harness.log, 1, 2, 6)).toEqual([
      'entry 2 of 1',
      'entry 3 of 1',
      'entry 4 of 2',
      'entry 5 of 2'
    ])
  }
  check()
  harness.commit()
  harness.crash()
  check()
})

test('a batch is written only after the previous one is durable', () => {
  const harness = logWithGroup()
  const events: string[] = []
  harness.log.commit(() => events.push('first'))
  const written = harness.disk.size(segmentName(1))
  harness.log.append(1, entries(2, 1, 1))
  harness.log.commit(() => events.push('second'))
  harness.log.append(1, entries(3, 1, 1))
  harness.log.commit(() => events.push('third'))
  expect(harness.disk.size(segmentName(1))).toBe(written)
  expect(events).toEqual([])
  harness.sim.runWhile(1000, () => events.length > 0)
  expect(events).toEqual(['first'])
  expect(harness.disk.size(segmentName(1))).toBeGreaterThan(written)
  harness.sim.runWhile(1000, () => events.length > 1)
  expect(events).toEqual(['first', 'second', 'third'])
})

test('an empty commit waits only for the sync in flight', () => {
  const harness = logWithGroup()
  const events: string[] = []
  harness.log.commit(() => events.push('first'))
  harness.log.commit(() => events.push('second'))
  expect(events).toEqual([])
  harness.run(100)
  expect(events).toEqual(['first', 'second'])
  harness.log.commit(() => events.push('third'))
  expect(events).toEqual(['first', 'second', 'third'])
})

test('durableSequence counts only synced records', () => {
  const harness = logWithGroup()
  expect(harness.log.durableSequence).toBe(0)
  harness.commit()
  expect(harness.log.durableSequence).toBe(2)
  harness.log.append(1, entries(2, 3, 1))
  expect(harness.log.durableSequence).toBe(2)
  harness.commit()
  expect(harness.log.durableSequence).toBe(3)
  harness.crash()
  expect(harness.log.durableSequence).toBe(3)
})

test('a fault in deleting a segment is reported although no commit waits', () => {
  const harness = logWithGroup()
  harness.commit()
  const faults: DiskFault[] = []
  const log = openLog(harness.disk, { onFault: (fault) => faults.push(fault) })
  log.rotate()
  log.commit(() => harness.disk.failNextSync())
  harness.run(1000)
  expect(faults.map(({ message }) => message)).toEqual(['cannot sync directory: simulated fault'])
})

test.each(['failNextSync', 'failNextAppend'] as const)('%s fails all later commits', (fail) => {
  const harness = logWithGroup()
  harness.commit()
  harness.disk[fail]()
  harness.log.append(1, entries(2, 1, 1))
  const faults: unknown[] = []
  harness.log.commit((fault) => faults.push(fault))
  harness.log.append(1, entries(3, 1, 1))
  harness.log.commit((fault) => faults.push(fault))
  harness.run(1000)
  const sizes = harness.disk.list().map((name) => harness.disk.size(name))
  harness.log.append(1, entries(4, 1, 1))
  expect(harness.commit()).toBeInstanceOf(DiskFault)
  expect(faults).toEqual([expect.any(DiskFault), expect.any(DiskFault)])
  expect(harness.disk.list().map((name) => harness.disk.size(name))).toEqual(sizes)
  expect(harness.log.durableSequence).toBe(2)
})

test('a synced commit reports the fault if the next write fails at once', () => {
  const harness = logWithGroup()
  const faults: unknown[] = []
  harness.log.commit((fault) => faults.push(fault))
  harness.log.append(1, entries(2, 1, 1))
  harness.log.commit((fault) => faults.push(fault))
  harness.disk.failNextAppend()
  harness.run(1000)
  expect(faults).toEqual([expect.any(DiskFault), expect.any(DiskFault)])
})

test('a segment is deleted once every group has compacted its entries', () => {
  const harness = logWithGroup()
  harness.log.create(2, 20, snapshotAt(1, 1), HARD_STATE)
  harness.log.append(2, entries(2, 1, 1))
  for (let index = 2; index < 302; index++) {
    harness.log.append(1, entries(index, 1, 1))
    harness.commit()
  }
  expect(harness.disk.list().length).toBeGreaterThan(4)
  const before = harness.log.bytes
  harness.log.compact(1, snapshotAt(300, 1))
  harness.commit()
  expect(harness.disk.list()[0]).toBe(segmentName(1))
  harness.log.compact(2, snapshotAt(2, 1))
  harness.commit()
  expect(harness.disk.list()).toHaveLength(1)
  expect(harness.log.bytes).toBeLessThan(before / 4)
  expect(harness.log.bytes).toBe(harness.disk.size(harness.disk.list()[0] ?? ''))
  harness.crash()
  expect(texts(harness.log, 1, 301, 302)).toEqual(['entry 301 of 1'])
  expect(harness.log.groups()[1]?.start.lastIndex).toBe(2)
})

test('a compaction that is not durable removes nothing', () => {
  const harness = logWithGroup()
  for (let index = 2; index < 102; index++) {
    harness.log.append(1, entries(index, 1, 1))
    harness.commit()
  }
  const before = harness.disk.list()
  harness.disk.hangSyncs()
  harness.log.compact(1, snapshotAt(101, 1))
  harness.log.commit(() => {})
  harness.run(1000)
  expect(harness.disk.list()).toEqual(before)
  harness.disk.resumeSyncs()
  harness.run(1000)
  expect(harness.disk.list()).toHaveLength(1)
})

test('oldEntries reports the groups that pin old segments', () => {
  const harness = logWithGroup()
  harness.log.create(2, 20, snapshotAt(1, 1), HARD_STATE)
  harness.log.append(2, entries(2, 3, 1))
  for (let index = 2; index < 302; index++) {
    harness.log.append(1, entries(index, 1, 1))
    harness.commit()
  }
  expect([...harness.log.oldEntries(harness.log.bytes + 1)]).toEqual([])
  const old = harness.log.oldEntries(8192)
  expect([...old.keys()]).toEqual([1, 2])
  expect(old.get(2)).toBe(4)
  for (const [group, index] of old) harness.log.compact(group, snapshotAt(index, 1))
  harness.commit()
  expect([...harness.log.oldEntries(8192)]).toEqual([])
  expect(harness.log.bytes).toBeGreaterThanOrEqual(8192)
  expect(harness.log.bytes).toBeLessThan(8192 + 2 * 4096)
  expect([...harness.log.oldEntries(0).keys()]).toEqual([1])
})

test('a tombstone outlives the segment in which it was written', () => {
  const harness = logWithGroup()
  harness.log.append(1, entries(2, 3, 1))
  harness.log.tombstone(1, 11)
  harness.log.create(2, 20, snapshotAt(1, 1), HARD_STATE)
  for (let index = 2; index < 302; index++) {
    harness.log.append(2, entries(index, 1, 1))
    harness.log.compact(2, snapshotAt(index, 1))
    harness.commit()
  }
  expect(harness.disk.list()).toHaveLength(1)
  harness.crash()
  const [tombstone] = harness.log.groups()
  expect([tombstone?.group, tombstone?.replica, tombstone?.minReplica]).toEqual([1, 0, 11])
  expect(() => harness.log.create(1, 10, snapshotAt(1, 1), HARD_STATE)).toThrow('was removed')
})

test('a group that never existed can have a tombstone', () => {
  const harness = new LogHarness('tombstone')
  harness.log.tombstone(7, 3)
  harness.commit()
  harness.crash()
  expect(harness.log.groups()[0]).toMatchObject({ group: 7, replica: 0, minReplica: 3 })
  harness.log.create(7, 3, snapshotAt(1, 1), HARD_STATE)
  expect(harness.commit()).toBeUndefined()
})

test('a reset discards all entries and continues after the snapshot', () => {
  const harness = logWithGroup()
  harness.log.append(1, entries(2, 5, 1))
  harness.log.reset(1, snapshotAt(100, 4))
  harness.log.append(1, [entry(101, 4)])
  harness.commit()
  harness.crash()
  expect(harness.log.groups()[0]?.start).toMatchObject({
    hardState: { term: 4, vote: 0 },
    snapshot: snapshotAt(100, 4),
    termRuns: [[101, 4]],
    lastIndex: 101
  })
})

test('a large append is split into records and reads back unchanged', () => {
  const harness = logWithGroup()
  const large = Array.from({ length: 20 }, (_, i) => entry(2 + i, 1, `${i}`.repeat(10_000)))
  harness.log.append(1, large)
  harness.commit()
  expect(harness.log.durableSequence).toBeGreaterThan(4)
  harness.crash()
  expect(texts(harness.log, 1, 2, 22)).toEqual(large.map(({ data }) => utf8Text(data)))
})

test('close waits for pending commits', () => {
  const harness = logWithGroup()
  const events: string[] = []
  harness.log.commit(() => events.push('first'))
  harness.log.append(1, entries(2, 1, 1))
  harness.log.commit(() => events.push('second'))
  harness.log.close(() => events.push('closed'))
  harness.run(1000)
  expect(events).toEqual(['first', 'second', 'closed'])
})

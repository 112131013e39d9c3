import { crc32 } from 'node:zlib'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { KeyChange } from '../../../../../src/base/protocol/keys/record.ts'
import { RecentChanges } from '../../../../../src/core/replication/watches/recent-changes.ts'

const change = (position: number, key = 'ka') => {
  const record = new Uint8Array(100)
  return { position, rowKey: utf8(key), record, revision: position, expired: false }
}

const listAfter = (history: RecentChanges, position: number): string[] =>
  [...history.after(position)].map(({ change: one, ordinal: index }) => `${one.position}.${index}`)

test('a history returns the changes after a position', () => {
  const history = new RecentChanges(10)
  for (const position of [12, 12, 15, 16]) history.add(change(position), 0)
  expect(listAfter(history, 10)).toEqual(['12.0', '12.1', '15.0', '16.0'])
  expect(listAfter(history, 12)).toEqual(['15.0', '16.0'])
  expect(listAfter(history, 14)).toEqual(['15.0', '16.0'])
  expect(listAfter(history, 16)).toEqual([])
  expect(listAfter(history, 99)).toEqual([])
  expect([history.compactedUpTo, history.latest, history.count]).toEqual([10, 16, 4])
})

test('a history evicts whole commands and advances compactedUpTo', () => {
  const history = new RecentChanges(0)
  for (const position of [1, 1, 1, 2, 3]) history.add(change(position), 0)
  history.shrink(4, Number.POSITIVE_INFINITY)
  expect(history.compactedUpTo).toBe(1)
  expect(listAfter(history, 1)).toEqual(['2.0', '3.0'])
  history.shrink(100, history.bytes / 2)
  expect(history.compactedUpTo).toBe(2)
  expect(listAfter(history, 2)).toEqual(['3.0'])
})

test('the last command stays, however large', () => {
  const history = new RecentChanges(0)
  history.add(change(1), 0)
  for (let i = 0; i < 5; i++) history.add(change(2), 0)
  history.shrink(1, 1)
  expect(listAfter(history, 1)).toHaveLength(5)
  expect(history.compactedUpTo).toBe(1)
})

test('a history at its limit does not grow', () => {
  const history = new RecentChanges(0)
  for (let position = 1; position <= 10_000; position++) {
    history.add(change(position), 0)
    history.shrink(50, Number.POSITIVE_INFINITY)
  }
  expect(history.count).toBe(50)
  expect(history.compactedUpTo).toBe(9_950)
  expect(listAfter(history, 9_998)).toEqual(['9999.0', '10000.0'])
  expect(history.bytes).toBe(50 * (290 + 2 + 100))
})

test('a history returns every kind of change as it was added, across its blocks', () => {
  const history = new RecentChanges(0)
  const lengths = [0, 7, 600, 4_096, 4_097, 70_000]
  const changes = Array.from({ length: 2_000 }, (_, i) => {
    const length = lengths[i % 8]
    return {
      position: 2 ** 40 + Math.floor(i / 5),
      rowKey: utf8(`k${i}`.padEnd(i % 97 === 0 ? 4_097 : 0, '.')),
      record: length === undefined ? undefined : new Uint8Array(length).fill(i),
      revision: 2 ** 50 + i,
      stamp: 2 ** 51 + i,
      expired: i % 8 === 7
    }
  })
  const summary = ({ rowKey, record, ...rest }: KeyChange) => {
    return { ...rest, key: Buffer.from(rowKey).toString(), record: record && crc32(record) }
  }
  for (const one of changes) history.add(one, one.stamp)
  history.shrink(1_003, Number.POSITIVE_INFINITY)
  for (const first of [1_000, 1_005, 1_995]) {
    const entries = [...history.after(2 ** 40 + first / 5 - 1)]
    expect(entries.map((entry) => summary(entry.change))).toEqual(changes.slice(first).map(summary))
    expect(entries.map(({ ordinal }) => ordinal)).toEqual(entries.map((_, i) => i % 5))
  }
})

test('a history does not keep the buffer of a small change alive', () => {
  const history = new RecentChanges(0)
  const shared = new Uint8Array(64 * 1024)
  history.add({ ...change(1), rowKey: shared.subarray(0, 10), record: shared.subarray(10, 300) }, 0)
  const arrays = [...history.after(0)].flatMap(({ change: one }) => [one.rowKey, one.record])
  expect(arrays.map((array) => array?.buffer.byteLength)).toEqual([512, 512])
})

test('a change without its value counts as compacted, but can still be matched', () => {
  const history = new RecentChanges(0)
  history.add(change(1), 0)
  history.addKeyOnly(change(2), 0)
  history.add(change(3), 0)
  expect([history.compactedUpTo, history.evictedUpTo]).toEqual([2, 0])
  expect(listAfter(history, 0)).toEqual(['1.0', '2.0', '3.0'])
  history.evictUpTo(1, 0)
  expect([history.compactedUpTo, history.evictedUpTo]).toEqual([2, 1])
  expect([...history.copy(3).changes].map(({ position }) => position)).toEqual([3])
})

test('a change that was read keeps its bytes after its eviction', () => {
  const recent = new RecentChanges(0)
  const record = new Uint8Array(4_096).fill(7)
  recent.add({ position: 1, revision: 1, rowKey: Uint8Array.of(1), record, expired: false }, 0)
  const [first] = recent.after(0)
  recent.evictUpTo(1, 0)
  expect([recent.count, first?.change.record]).toEqual([0, record])
})

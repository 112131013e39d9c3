import { expect, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import type { Work } from '../../../../../src/base/protocol/commit/transaction.ts'
import { TRANSACTION_PREFIX } from '../../../../../src/core/state/rows/row-keys.ts'
import type { Row } from '../../../../../src/core/state/rows/rows.ts'
import { loadParts } from '../../../../../src/core/state/two-phase-commit/intents.ts'
import { TransactionRecords } from '../../../../../src/core/state/two-phase-commit/transaction-records.ts'
import {
  add,
  drop,
  exists,
  OLD,
  PartitionFixture,
  prepare,
  put,
  resolve,
  workOf
} from '../../../../support/state/partition-fixture.ts'

test('a part stores one row per key, and none after it is resolved', () => {
  const fixture = new PartitionFixture()
  const value = 'v'.repeat(10_000)
  const keys = Array.from({ length: 50 }, (_, i) => `key${i}`)
  const writes = keys.map((key) => put(key, value))
  fixture.run(
    1,
    prepare(
      workOf(
        [...writes, ...writes],
        keys.map((key) => exists(key, false))
      )
    )
  )
  fixture.machine.prepareFlush()
  const rows = [...fixture.table.records.values()].filter(
    ([key]) => key[0] === TRANSACTION_PREFIX[0]
  )
  expect(rows.length).toBe(51)
  const bytes = rows.reduce((sum, [key, row]) => sum + key.length + row.length, 0)
  expect(bytes).toBeLessThan(50 * 10_100)
  fixture.run(1, resolve(true))
  fixture.machine.prepareFlush()
  expect([...fixture.table.records.values()].some(([key]) => key[0] === 0x74)).toBe(false)
})

test('a stored part keeps the time as of which its keys expire', () => {
  const fixture = new PartitionFixture()
  fixture.run(1, prepare({ ...workOf([add('a')]), priority: { time: 1, id: 1 }, expiryTime: 7 }))
  fixture.machine.prepareFlush()
  const rows = [...fixture.table.records.values()].filter(
    ([key]) => key[0] === TRANSACTION_PREFIX[0]
  )
  expect(loadParts(rows)).toEqual([...fixture.machine.transactions.parts()])
  expect(loadParts(rows)).toMatchObject([{ expiryTime: 7 }])
})

test('missing and orphaned holds are detected', () => {
  const fixture = new PartitionFixture()
  fixture.run(1, OLD.create(workOf([add('d')])))
  fixture.run(2, prepare(workOf([add('a'), drop('b')], [exists('c', false)])))
  fixture.machine.prepareFlush()
  const rows = [...fixture.table.records.values()].filter(
    ([key]) => key[0] === TRANSACTION_PREFIX[0]
  )
  const { records, others } = TransactionRecords.split(rows)
  expect([records.length, others.length]).toEqual([1, 6])
  expect(
    loadParts(others)
      .map(({ holds }) => holds.length)
      .sort()
  ).toEqual([1, 3])
  for (const [i] of others.entries()) {
    expect(() => loadParts(others.toSpliced(i, 1)), `without row ${i}`).toThrow(Malformed)
  }
})

test('conflicting holds are detected', () => {
  const rowsOf = (seq: number, work: Work): readonly Row[] => {
    const fixture = new PartitionFixture()
    fixture.run(seq, prepare(work))
    fixture.machine.prepareFlush()
    return [...fixture.table.records.values()].filter(([key]) => key[0] === TRANSACTION_PREFIX[0])
  }
  const reads = workOf([], [exists('k', false)])
  const writes = workOf([add('k')])
  const both = (first: Work, second: Work) => () =>
    loadParts([...rowsOf(1, first), ...rowsOf(2, second)])
  expect(both(reads, reads)().length).toBe(2)
  for (const [first, second] of [
    [writes, writes],
    [reads, writes],
    [writes, reads]
  ] as const) {
    expect(both(first, second)).toThrow(Malformed)
  }
})

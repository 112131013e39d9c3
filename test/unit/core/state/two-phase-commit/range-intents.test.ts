import { Readable } from 'node:stream'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Work } from '../../../../../src/base/protocol/commit/transaction.ts'
import { rangeDigest } from '../../../../../src/base/protocol/commit/version-7-digest.ts'
import { PendingWrites } from '../../../../../src/client/transactions/pending-writes.ts'
import { TransactionScan } from '../../../../../src/client/transactions/transaction-scan.ts'
import {
  aborted,
  drop,
  PartitionFixture,
  prepare,
  put,
  resolve,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

function scanOf(start: string, end?: string): Work {
  const span = { start: utf8(start), end: end === undefined ? undefined : utf8(end) }
  return {
    checks: [{ type: 'range', ...span, group: 1, count: 0, digest: rangeDigest([]) }],
    writes: []
  }
}

test('a range intent blocks writes in its span until it is resolved, also after a restart', () => {
  const fixture = new PartitionFixture()
  expect(fixture.result(1, prepare(scanOf('b', 'd')))).toMatchObject({ type: 'prepared' })
  expect(fixture.result(2, prepare(scanOf('x')))).toMatchObject({ type: 'prepared' })
  let seq = 10
  const blockedKeys = () =>
    ['a', 'b', 'c', 'd', 'z'].filter((key) => fixture.run(seq++, put(key, 'v')).type === 'blocked')
  for (let i = 0; i < 2; i++) {
    expect(blockedKeys()).toEqual(['b', 'c', 'z'])
    expect(fixture.result(seq++, prepare(workOf([drop('c')])))).toEqual(aborted('blocked'))
    fixture.restart()
  }
  fixture.run(1, resolve(true))
  expect(blockedKeys()).toEqual(['z'])
})

test('a range is shared with other readers, but not with an intent', () => {
  const fixture = new PartitionFixture()
  fixture.run(1, prepare(workOf([put('c', 'v')])))
  expect(fixture.result(2, prepare(scanOf('b', 'd')))).toEqual(aborted('blocked'))
  expect(fixture.result(3, prepare(scanOf('a', 'c')))).toMatchObject({ type: 'prepared' })
  expect(fixture.result(4, prepare(scanOf('b', 'c')))).toMatchObject({ type: 'prepared' })
})

test('a range check needs two phases', () => {
  const operation = transact(scanOf('a'))
  expect(new PartitionFixture().result(1, operation)).toMatchObject({ type: 'refused' })
})

test('the checks of a scan keep its keys from expiring until the decision', async () => {
  const fixture = new PartitionFixture()
  const lease = { key: utf8('lease'), value: utf8('held') }
  fixture.run(1, { type: 'put', ...lease, ttlMs: 60_000 })
  const span = { start: utf8(''), end: undefined }
  const query = { span, groups: [1], reverse: false, keysOnly: false, limit: undefined }
  const scan = new TransactionScan({ ...query, consistency: 'strong' }, new PendingWrites(), 1)
  const read = () => Readable.from([{ ...lease, revision: 1, expiresInMs: 60_000 }])
  await scan.entries({ read, onAdvance: () => {} }, (entry) => entry).next()
  const isVisibleLater = () =>
    fixture.machine.transactions.read(lease.key, Number.MAX_SAFE_INTEGER) !== undefined
  fixture.run(2, prepare({ checks: scan.checks() ?? [], writes: [] }))
  expect(isVisibleLater()).toBe(true)
  fixture.run(2, resolve(true))
  expect(isVisibleLater()).toBe(false)
})

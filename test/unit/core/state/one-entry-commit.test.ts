import { expect, test } from 'vitest'
import type { Operation } from '../../../../src/base/protocol/commands/command.ts'
import type { Work } from '../../../../src/base/protocol/commit/transaction.ts'
import {
  aborted,
  add,
  ended,
  exists,
  OLD,
  put,
  workOf
} from '../../../support/state/partition-fixture.ts'
import { LogFixture } from './log-fixture.ts'

const SKIPPED = { type: 'skipped' }
const ADD = workOf([add('n')])

/** Its anchor is group 2, as that of `prepare`. It adds to `n` there. */
const transact = (work: Work, group = 3): Operation => ({
  type: 'transact',
  parts: [
    { group: 2, knownApplied: 1, ...ADD },
    { group, knownApplied: 1, ...work }
  ]
})
const valuesOf = (fixture: LogFixture) => [2, 3].map((group) => fixture.text(group, 'n'))

test('all parts apply once, despite a retry and a late PREPARE', () => {
  const fixture = new LogFixture(1, 2, 3)
  const result = fixture.run(2, 1, transact(ADD))
  expect(result).toMatchObject({ type: 'transacted', votes: [{ group: 2 }, { group: 3 }] })
  expect(fixture.indexes).toEqual([1, 2, 2])
  fixture.log = fixture.restarted()
  expect(fixture.run(2, 1, transact(ADD))).toEqual(result)
  expect(fixture.run(3, 1, OLD.prepare(ADD))).toEqual(ended(true))
  expect(valuesOf(fixture)).toEqual(['1', '1'])
})

test.each([
  ['moved', workOf([], [exists('n', false)])],
  ['not_a_number', ADD]
])('nothing applies if the last part fails as %s', (why, work) => {
  const fixture = new LogFixture(1, 2, 3)
  fixture.run(3, 1, put('n', 'text'))
  expect(fixture.run(2, 2, transact(work))).toEqual(aborted(why))
  expect(valuesOf(fixture)).toEqual([undefined, 'text'])
})

test('a key that another transaction holds aborts the whole', () => {
  const fixture = new LogFixture(1, 2, 3)
  fixture.run(3, 1, OLD.prepare(ADD))
  expect(fixture.run(2, 2, transact(ADD))).toEqual(aborted('blocked'))
  expect(valuesOf(fixture)).toEqual([undefined, undefined])
})

test('an attempt that has prepared, or a partition of another log, needs two phases', () => {
  const fixture = new LogFixture(1, 2, 3)
  fixture.run(3, 1, OLD.prepare(ADD))
  expect(fixture.run(2, 1, transact(ADD))).toEqual(SKIPPED)
  expect(fixture.run(2, 2, transact(ADD, 4))).toEqual(SKIPPED)
  expect(valuesOf(fixture)).toEqual([undefined, undefined])
})

import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Work } from '../../../../../src/base/protocol/commit/transaction.ts'
import {
  A,
  ABORT,
  aborted,
  add,
  B,
  C,
  ended,
  exists,
  forget,
  OLD,
  PartitionFixture,
  put,
  resolve,
  revision,
  touch,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

// The rules by which old logs are applied. They must never change.

test('create, commit and forget are idempotent at the anchor', () => {
  const fixture = new PartitionFixture()
  const work = workOf([add('n')])
  const vote = { group: 1, applied: 1, results: [{ type: 'counted', value: 1, revision: 1 }] }
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(1, OLD.create(work))).toEqual({ type: 'prepared', vote })
    expect(fixture.outcome(1)).toEqual({ type: 'pending' })
    expect(fixture.left).toEqual([1, 1])
    fixture.restart()
  }
  expect(fixture.text('n')).toBeUndefined()
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(1, OLD.commit)).toEqual({ type: 'transacted', votes: [vote] })
    expect([fixture.text('n'), fixture.outcome(1), fixture.left]).toEqual([
      '1',
      ended(true),
      [0, 1]
    ])
    fixture.restart()
  }
  expect(fixture.result(1, OLD.create(work))).toEqual({ type: 'transacted', votes: [vote] })
  expect(fixture.result(1, ABORT)).toEqual({ type: 'transacted', votes: [vote] })
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(1, forget(1))).toEqual({ type: 'done' })
    expect([fixture.outcome(1), fixture.left]).toEqual([ended(true), [0, 0]])
    fixture.restart()
  }
  expect(fixture.result(1, OLD.create(work))).toEqual({ type: 'transacted', votes: [vote] })
  // Once the client acknowledges the result, the outcome is dropped.
  fixture.run(2, add('m'), { ackedUpTo: 1 })
  expect(fixture.outcome(1)).toEqual({ type: 'gone' })
  expect(fixture.result(1, ABORT)).toEqual({ type: 'gone' })
  expect(fixture.run(1, OLD.create(work))).toMatchObject({
    type: 'rejected',
    code: 'stale_request'
  })
  expect([fixture.text('n'), fixture.left]).toEqual(['1', [0, 0]])
})

test('a participant stores the decision until it is acknowledged', () => {
  for (const committed of [true, false]) {
    const fixture = new PartitionFixture()
    const work = workOf([put('k', 'new')], [exists('other', false)])
    fixture.run(9, put('k', 'old'))
    for (let i = 0; i < 2; i++) {
      expect(fixture.result(1, OLD.prepare(work))).toMatchObject({
        type: 'prepared',
        vote: { applied: 2 }
      })
      fixture.restart()
    }
    for (let i = 0; i < 2; i++) {
      expect(fixture.result(1, resolve(committed))).toEqual(ended(committed))
      expect([fixture.text('k'), fixture.left]).toEqual([committed ? 'new' : 'old', [0, 0]])
      fixture.restart()
    }
    expect(fixture.result(1, OLD.prepare(work))).toEqual(ended(committed))
    // The decision cannot be reversed.
    fixture.run(1, resolve(!committed))
    expect(fixture.result(1, OLD.prepare(work))).toEqual(ended(committed))
    fixture.run(2, add('m'), { ackedUpTo: 1 })
    expect(fixture.run(1, OLD.prepare(work))).toMatchObject({ code: 'stale_request' })
    fixture.run(1, resolve(!committed))
    expect([fixture.text('k'), fixture.left]).toEqual([committed ? 'new' : 'old', [0, 0]])
  }
})

test('commit requires a pending record of the same term', () => {
  const fixture = new PartitionFixture()
  expect(fixture.result(1, OLD.commit)).toEqual({ type: 'gone' })
  fixture.run(1, OLD.create(workOf([add('n')])))
  expect(fixture.result(1, { ...OLD.commit, term: 2 })).toEqual({ type: 'pending' })
  expect(fixture.result(1, forget(1))).toEqual({ type: 'done' })
  expect(fixture.left).toEqual([1, 1])
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
  expect(fixture.result(1, OLD.commit)).toEqual(aborted('ended'))
  expect(fixture.result(1, OLD.create(workOf([add('n')])))).toEqual(aborted('ended'))
  expect([fixture.text('n'), fixture.left, fixture.outcome(1)]).toEqual([
    undefined,
    [0, 1],
    ended(false)
  ])
})

test('aborting an unknown transaction prevents its creation', () => {
  const fixture = new PartitionFixture()
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
  expect(fixture.result(1, ABORT)).toEqual(aborted('ended'))
  fixture.restart()
  expect(fixture.result(1, OLD.create(workOf([add('n')])))).toEqual(aborted('ended'))
  fixture.run(2, add('m'), { ackedUpTo: 1 })
  expect(fixture.result(1, ABORT)).toEqual({ type: 'gone' })
  expect(fixture.machine.lookup(A, 1)).toMatchObject({ code: 'stale_request' })
})

test('an aborted attempt stays aborted and holds no keys', () => {
  const fixture = new PartitionFixture()
  fixture.run(9, put('text', 'x'))
  const cases: [Work, string][] = [
    [workOf([add('n')], [revision('text', 7)]), 'moved'],
    [workOf([add('n')], [exists('gone', true)]), 'moved'],
    [workOf([], [{ type: 'value', key: utf8('text'), value: utf8('y') }]), 'moved'],
    [workOf([add('n'), add('text')]), 'not_a_number'],
    [workOf([add('n'), touch('gone')]), 'absent']
  ]
  for (const [i, [work, why]] of cases.entries()) {
    for (const [kind, of] of [OLD.create, OLD.prepare, transact].entries()) {
      const seq = 10 + i * 3 + kind
      const acked = { ackedUpTo: seq - 1 }
      expect(fixture.result(seq, of(work), acked)).toEqual(aborted(why))
      fixture.run(1_000 + seq, put('text', 'x'), acked)
      expect(fixture.result(seq, of(workOf([add('n')])), acked), 'a copy').toEqual(aborted(why))
    }
  }
  expect([fixture.text('n'), fixture.left]).toEqual([undefined, [0, 0]])
})

test('a session with an unfinished transaction is never evicted', () => {
  for (const of of [OLD.create, OLD.prepare]) {
    const fixture = new PartitionFixture()
    fixture.run(1, of(workOf([add('n')])))
    fixture.skip(20)
    fixture.time += 1_000
    fixture.run(1, add('m'), { session: B })
    expect(fixture.machine.sessions.count).toBe(2)
    fixture.restart()
    fixture.time += 1_000
    // B is evicted although A is older.
    expect(fixture.result(1, add('m'), { session: C })).toMatchObject({ type: 'counted' })
    expect(fixture.machine.lookup(B, 1)).toBeUndefined()
    fixture.run(2, OLD.prepare(workOf([add('o')])), { session: C })
    fixture.time += 1_000
    expect(fixture.run(2, add('m'), { session: B })).toMatchObject({ code: 'overloaded' })
    expect(fixture.machine.sessions.activeCount(fixture.machine.time)).toBe(2)
    fixture.run(1, of === OLD.create ? ABORT : resolve(false))
    if (of === OLD.create) fixture.run(1, forget(1))
    fixture.time += 1_000
    expect(fixture.result(2, add('m'), { session: B })).toMatchObject({ type: 'counted' })
    expect(fixture.machine.lookup(A, 1)).toBeUndefined()
    // After the eviction, the outcome is unknown and must not be reported as aborted.
    expect(fixture.result(1, ABORT)).toEqual({ type: 'gone' })
    // A duplicate from the evicted session is rejected.
    expect(fixture.run(1, of(workOf([add('n')])), { knownApplied: 0 })).toMatchObject({
      type: 'rejected'
    })
  }
})

test('a transaction that its anchor has refused counts as aborted', () => {
  const fixture = new PartitionFixture()
  const step = OLD.create(workOf([put('k', 'v')]))
  expect(fixture.result(1, step, { barrier: 'c'.repeat(32) })).toMatchObject({ type: 'refused' })
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
})

import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Work } from '../../../../../src/base/protocol/transaction.ts'
import {
  A,
  ABORT,
  aborted,
  add,
  B,
  C,
  COMMIT,
  create,
  drop,
  ended,
  exists,
  forget,
  PartitionFixture,
  prepare,
  put,
  resolve,
  revision,
  touch,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

test('create, commit and forget are idempotent at the anchor', () => {
  const fixture = new PartitionFixture()
  const work = workOf([add('n')])
  const vote = { group: 1, applied: 1, results: [{ type: 'counted', value: 1, revision: 1 }] }
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(1, create(work))).toEqual({ type: 'prepared', vote })
    expect(fixture.outcome(1)).toEqual({ type: 'pending' })
    expect(fixture.left).toEqual([1, 1])
    fixture.restart()
  }
  expect(fixture.text('n')).toBeUndefined()
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(1, COMMIT)).toEqual({ type: 'transacted', votes: [vote] })
    expect([fixture.text('n'), fixture.outcome(1), fixture.left]).toEqual([
      '1',
      ended(true),
      [0, 1]
    ])
    fixture.restart()
  }
  expect(fixture.result(1, create(work))).toEqual({ type: 'transacted', votes: [vote] })
  expect(fixture.result(1, ABORT)).toEqual({ type: 'transacted', votes: [vote] })
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(1, forget(1))).toEqual({ type: 'done' })
    expect([fixture.outcome(1), fixture.left]).toEqual([ended(true), [0, 0]])
    fixture.restart()
  }
  expect(fixture.result(1, create(work))).toEqual({ type: 'transacted', votes: [vote] })
  // Once the client acknowledges the result, the outcome is dropped.
  fixture.run(2, add('m'), { ackedUpTo: 1 })
  expect(fixture.outcome(1)).toEqual({ type: 'gone' })
  expect(fixture.result(1, ABORT)).toEqual({ type: 'gone' })
  expect(fixture.run(1, create(work))).toMatchObject({ type: 'rejected', code: 'stale_request' })
  expect([fixture.text('n'), fixture.left]).toEqual(['1', [0, 0]])
})

test('a participant stores the decision until it is acknowledged', () => {
  for (const committed of [true, false]) {
    const fixture = new PartitionFixture()
    const work = workOf([put('k', 'new')], [exists('other', false)])
    fixture.run(9, put('k', 'old'))
    for (let i = 0; i < 2; i++) {
      expect(fixture.result(1, prepare(work))).toMatchObject({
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
    expect(fixture.result(1, prepare(work))).toEqual(ended(committed))
    // The decision cannot be reversed.
    fixture.run(1, resolve(!committed))
    expect(fixture.result(1, prepare(work))).toEqual(ended(committed))
    fixture.run(2, add('m'), { ackedUpTo: 1 })
    expect(fixture.run(1, prepare(work))).toMatchObject({ code: 'stale_request' })
    fixture.run(1, resolve(!committed))
    expect([fixture.text('k'), fixture.left]).toEqual([committed ? 'new' : 'old', [0, 0]])
  }
})

test('commit requires a pending record of the same term', () => {
  const fixture = new PartitionFixture()
  expect(fixture.result(1, COMMIT)).toEqual({ type: 'gone' })
  fixture.run(1, create(workOf([add('n')])))
  expect(fixture.result(1, { ...COMMIT, term: 2 })).toEqual({ type: 'pending' })
  expect(fixture.result(1, forget(1))).toEqual({ type: 'done' })
  expect(fixture.left).toEqual([1, 1])
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
  expect(fixture.result(1, COMMIT)).toEqual(aborted('ended'))
  expect(fixture.result(1, create(workOf([add('n')])))).toEqual(aborted('ended'))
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
  expect(fixture.result(1, create(workOf([add('n')])))).toEqual(aborted('ended'))
  fixture.run(2, add('m'), { ackedUpTo: 1 })
  expect(fixture.result(1, ABORT)).toEqual({ type: 'gone' })
  expect(fixture.machine.lookup(A, 1)).toMatchObject({ code: 'stale_request' })
})

test('an abort is refused if its tombstone cannot be stored', () => {
  const fixture = new PartitionFixture()
  for (const session of [B, C]) fixture.run(1, add('n'), { session })
  expect(fixture.result(1, ABORT)).toMatchObject({ type: 'refused' })
  expect(fixture.machine.sessions.count).toBe(2)
  fixture.time += 101
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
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
    for (const [kind, of] of [create, prepare, transact].entries()) {
      const seq = 10 + i * 3 + kind
      const acked = { ackedUpTo: seq - 1 }
      expect(fixture.result(seq, of(work), acked)).toEqual(aborted(why))
      fixture.run(1_000 + seq, put('text', 'x'), acked)
      expect(fixture.result(seq, of(workOf([add('n')])), acked), 'a copy').toEqual(aborted(why))
    }
  }
  expect([fixture.text('n'), fixture.left]).toEqual([undefined, [0, 0]])
})

test('a checked key blocks writes but not other checks', () => {
  const fixture = new PartitionFixture()
  fixture.run(90, put('k', '1'))
  const reads = workOf([], [revision('k', 1)])
  const absent = workOf([], [exists('gone', false)])
  expect(fixture.result(1, prepare(reads))).toMatchObject({ type: 'prepared' })
  expect(fixture.result(2, create(reads))).toMatchObject({ type: 'prepared' })
  expect(fixture.result(3, prepare(absent))).toMatchObject({ type: 'prepared' })
  fixture.restart()
  expect(fixture.result(4, transact(reads))).toMatchObject({ type: 'transacted' })
  for (const [seq, write] of [put('k', '2'), drop('k'), touch('k'), put('gone', '')].entries()) {
    expect(fixture.result(10 + seq, prepare(workOf([write])))).toEqual(aborted('blocked'))
    expect(fixture.run(20 + seq, write)).toMatchObject({ type: 'blocked' })
    expect(fixture.run(30 + seq, transact(workOf([write])))).toMatchObject({ type: 'blocked' })
  }
  fixture.run(1, resolve(true))
  expect(fixture.run(20, put('k', '2'))).toMatchObject({
    type: 'blocked',
    by: { seq: 2, anchor: 1 }
  })
  fixture.run(2, ABORT)
  expect(fixture.result(20, put('k', '2'))).toMatchObject({ type: 'written' })
  fixture.run(3, resolve(false))
  expect(fixture.result(23, put('gone', ''))).toMatchObject({ type: 'written' })
})

test('an intent blocks the checks of other transactions', () => {
  const fixture = new PartitionFixture()
  fixture.run(90, put('k', '1'))
  const both = workOf([put('k', '2')], [revision('k', 1), exists('k', true)])
  expect(fixture.result(1, prepare(both))).toMatchObject({ type: 'prepared' })
  fixture.restart()
  expect(fixture.result(2, prepare(workOf([], [exists('k', true)])))).toEqual(aborted('blocked'))
  expect(fixture.run(3, transact(workOf([], [exists('k', true)])))).toMatchObject({
    type: 'blocked'
  })
  expect(fixture.machine.transactions.intentOn(utf8('k'))?.part.ref.seq).toBe(1)
  expect(fixture.text('k')).toBe('1')
  fixture.run(1, resolve(true))
  expect(fixture.machine.transactions.intentOn(utf8('k'))).toBeUndefined()
  expect(fixture.text('k')).toBe('2')
})

test('a blocked command can be sent again and runs once', () => {
  const fixture = new PartitionFixture()
  fixture.run(1, prepare(workOf([add('n', 10)])))
  expect(fixture.run(2, add('n'))).toMatchObject({ type: 'blocked' })
  expect(fixture.run(3, transact(workOf([add('n')])))).toMatchObject({ type: 'blocked' })
  expect(fixture.machine.lookup(A, 2)).toBeUndefined()
  fixture.restart()
  fixture.run(1, resolve(true))
  for (let i = 0; i < 2; i++) {
    expect(fixture.result(2, add('n'))).toMatchObject({ type: 'counted', value: 11 })
    expect(fixture.result(3, transact(workOf([add('n')])))).toMatchObject({ type: 'transacted' })
  }
  expect(fixture.text('n')).toBe('12')
})

test('several writes of one key see each other, and count as one change', () => {
  for (const of of [transact, prepare]) {
    const fixture = new PartitionFixture()
    fixture.run(9, put('old', '7', 500))
    const writes = [
      put('n', '5'),
      add('n', 2),
      drop('old'),
      drop('old'),
      add('old'),
      put('brief', 'x', 50),
      touch('brief'),
      put('none', ''),
      drop('none')
    ]
    const kinds = ['written', 'counted', 'deleted', 'absent', 'counted', 'written', 'written']
    const results = [...kinds, 'written', 'deleted'].map((type) => ({ type }))
    const vote = { group: 1, applied: 2, results }
    const isWhole = of === transact
    expect(fixture.result(1, of(workOf(writes)))).toMatchObject(
      isWhole ? { type: 'transacted', votes: [vote] } : { type: 'prepared', vote }
    )
    if (!isWhole) fixture.run(1, resolve(true))
    expect(['n', 'old', 'brief', 'none'].map((key) => fixture.text(key))).toEqual([
      '7',
      '1',
      'x',
      undefined
    ])
    const record = fixture.machine.read(utf8('old'))
    expect([record?.revision, record?.created, record?.expiresAt]).toEqual([2, 2, undefined])
    expect(fixture.machine.keyCount).toBe(3)
    fixture.restart()
  }
})

test('a ttl counts from when its part was prepared', () => {
  const fixture = new PartitionFixture()
  fixture.run(1, prepare(workOf([put('k', 'v', 100)])))
  fixture.time += 60
  fixture.run(1, resolve(true))
  expect(fixture.machine.read(utf8('k'))?.expiresAt).toBe(1_100)
  fixture.time += 40
  fixture.run(2, add('n'))
  expect(fixture.text('k')).toBeUndefined()
})

test('a held key does not expire, and blocks new checks after its TTL', () => {
  const fixture = new PartitionFixture()
  fixture.run(9, put('k', 'v', 100))
  fixture.run(1, prepare(workOf([], [exists('k', true)])))
  fixture.time += 110
  fixture.run(8, { type: 'tick' })
  expect(fixture.text('k')).toBe('v')
  for (const is of [true, false]) {
    const late = workOf([add('n')], [exists('k', is)])
    const seq = is ? 2 : 3
    expect(fixture.result(seq, prepare(late))).toEqual(aborted('blocked'))
    expect(fixture.run(seq + 10, transact(late))).toMatchObject({ type: 'blocked', by: { seq: 1 } })
  }
  fixture.restart()
  fixture.run(1, resolve(true))
  expect(fixture.text('k')).toBeUndefined()
  expect(fixture.result(4, prepare(workOf([], [exists('k', true)])))).toEqual(aborted('moved'))
  expect(fixture.result(13, transact(workOf([add('n')], [exists('k', false)])))).toMatchObject({
    type: 'transacted'
  })
})

test('absentSince advances when a transaction is resolved', () => {
  const fixture = new PartitionFixture()
  fixture.run(1, prepare(workOf([put('k', 'v')])))
  expect(fixture.machine.absentSince(utf8('k'))).toBe(0)
  fixture.skip(3)
  fixture.run(1, resolve(true))
  expect(fixture.machine.absentSince(utf8('k'))).toBe(5)
})

test('a session with an unfinished transaction is never evicted', () => {
  for (const of of [create, prepare]) {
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
    fixture.run(2, prepare(workOf([add('o')])), { session: C })
    fixture.time += 1_000
    expect(fixture.run(2, add('m'), { session: B })).toMatchObject({ code: 'overloaded' })
    expect(fixture.machine.sessions.activeCount(fixture.machine.time)).toBe(2)
    fixture.run(1, of === create ? ABORT : resolve(false))
    if (of === create) fixture.run(1, forget(1))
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
  const step = create(workOf([put('k', 'v')]))
  expect(fixture.result(1, step, { barrier: 'c'.repeat(32) })).toMatchObject({ type: 'refused' })
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
})

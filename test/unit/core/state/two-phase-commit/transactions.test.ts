import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  A,
  ABORT,
  aborted,
  add,
  B,
  C,
  drop,
  ended,
  exists,
  PartitionFixture,
  prepare,
  put,
  resolve,
  revision,
  touch,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

test('an abort is refused if its tombstone cannot be stored', () => {
  const fixture = new PartitionFixture()
  for (const session of [B, C]) fixture.run(1, add('n'), { session })
  expect(fixture.result(1, ABORT)).toMatchObject({ type: 'refused' })
  expect(fixture.machine.sessions.count).toBe(2)
  fixture.time += 101
  expect(fixture.result(1, ABORT)).toEqual(ended(false))
})

test('a checked key blocks writes but not other checks', () => {
  const fixture = new PartitionFixture()
  fixture.run(90, put('k', '1'))
  const reads = workOf([], [revision('k', 1)])
  const absent = workOf([], [exists('gone', false)])
  expect(fixture.result(1, prepare(reads))).toMatchObject({ type: 'prepared' })
  expect(fixture.result(2, prepare(reads))).toMatchObject({ type: 'prepared' })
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
    by: { seq: 2, anchor: 2 }
  })
  fixture.run(2, resolve(false))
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
    const number = isWhole ? 2 : 3
    expect([record?.revision, record?.created, record?.expiresAt]).toEqual([
      number,
      number,
      undefined
    ])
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

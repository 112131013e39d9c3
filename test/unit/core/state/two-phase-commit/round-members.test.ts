import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../../src/base/protocol/command.ts'
import type { DataOperation } from '../../../../../src/base/protocol/key-operation.ts'
import { type Member, workOfMembers } from '../../../../../src/base/protocol/transaction.ts'
import { userKeyOf } from '../../../../../src/core/state/rows/row-keys.ts'
import {
  aborted,
  add,
  B,
  drop,
  ended,
  exists,
  PartitionFixture,
  prepare,
  put,
  resolve,
  revision,
  workOf
} from '../../../../support/state/partition-fixture.ts'

// The rounds are in the fixture's default session, and their members in session B.

const OF_B = { session: B }
const TAKE = { ...add('stock', -1), min: 0 }

const member = (seq: number, writes: readonly DataOperation[], more?: Partial<Member>): Member => ({
  ...{ session: B, seq, ackedUpTo: 0, knownApplied: 0, predecessors: [], others: [] },
  ...workOf(writes),
  ...more
})
const round = (...members: readonly Member[]): Operation => prepare(workOfMembers(members))
const failed = (...reasons: readonly (readonly [seq: number, why: unknown])[]) => ({
  ...aborted('ended'),
  failed: reasons.map(([seq, why]) => ({ session: B, seq, why }))
})

test('each member sees the earlier ones, and is a change of its own', () => {
  const fixture = new PartitionFixture()
  const second = member(2, [add('n', 2)], { checks: [exists('n', true)], predecessors: [1] })
  expect(fixture.result(1, round(member(1, [add('n'), put('k', 'v')]), second))).toMatchObject({
    vote: { results: [{ value: 1, revision: 2 }, { revision: 2 }, { value: 3, revision: 3 }] }
  })
  fixture.restart()
  expect(fixture.machine.transactions.intentOn(utf8('n'))?.next?.revision).toBe(3)
  const changes = new Map<number, string[]>()
  fixture.machine.listener = ({ position, rowKey, revision }) => {
    const change = `${utf8Text(userKeyOf(rowKey))}@${revision}`
    changes.set(position, [...(changes.get(position) ?? []), change])
  }
  fixture.run(1, resolve(true))
  expect([...changes.values()]).toEqual([['n@2', 'k@2'], ['n@3']])
  expect([fixture.text('n'), fixture.left]).toEqual(['3', [0, 0]])
  fixture.restart()
})

test.each([
  ['alone', prepare(workOf([drop('absent'), drop('expired')]))],
  ['in a round', round(member(1, [drop('absent'), drop('expired')]))]
])('a transaction that deletes an absent key %s may have created it', (_, operation) => {
  const fixture = new PartitionFixture()
  fixture.run(1, put('expired', 'v', 10))
  fixture.time += 10
  fixture.run(2, operation)
  fixture.run(2, resolve(true))
  expect(['absent', 'expired'].map((key) => fixture.machine.absentSince(utf8(key)))).toEqual([3, 3])
})

test.each([true, false])('only a committed round (%s) ends its members', (committed) => {
  const fixture = new PartitionFixture()
  fixture.run(1, round(member(1, [add('n')])))
  fixture.run(1, resolve(committed))
  const own = fixture.result(1, prepare(workOf([add('n')])), OF_B)
  expect(own).toMatchObject(committed ? ended(true) : { type: 'prepared' })
  expect(fixture.result(2, round(member(1, [add('m')])))).toEqual(failed([1, 'ended']))
})

test('a member that fails on the writes of an earlier one counts as blocked', () => {
  const fixture = new PartitionFixture()
  fixture.run(9, add('stock'))
  const hasRead = member(3, [put('k', 'v')], { checks: [revision('stock', 1)] })
  const isWrong = member(4, [add('stock')], { checks: [exists('k', true)] })
  expect(fixture.result(1, round(member(1, [TAKE]), member(2, [TAKE]), hasRead, isWrong))).toEqual(
    failed([2, 'blocked'], [3, 'blocked'], [4, 'moved'])
  )
  expect([fixture.text('stock'), fixture.left]).toEqual(['1', [0, 0]])
  fixture.run(8, TAKE)
  const soldOut = { type: 'out-of-bounds', group: 1, index: 0, value: 0 }
  expect(fixture.result(2, round(member(1, [TAKE]), member(2, [TAKE])))).toEqual(
    failed([1, soldOut], [2, soldOut])
  )
})

test('a member fails before its predecessor has run, but may wait for its intent', () => {
  const fixture = new PartitionFixture()
  const successor = member(2, [add('n')], { predecessors: [1] })
  expect(fixture.result(1, round(successor))).toEqual(failed([2, 'ended']))
  fixture.run(2, round(member(1, [add('n')])))
  expect(fixture.result(3, round(successor))).toEqual(failed([2, 'blocked']))
  fixture.run(2, resolve(true))
  expect(fixture.result(4, round(successor))).toMatchObject({ type: 'prepared' })
})

test('a write over the expired key of an earlier member leaves a revision for the expiry', () => {
  const fixture = new PartitionFixture()
  const members = [
    member(1, [{ type: 'put', key: utf8('k'), value: utf8('a'), ttlMs: 0 }]),
    member(2, [put('k', 'b')])
  ]
  expect(fixture.result(1, round(...members))).toMatchObject({
    vote: { results: [{ revision: 2 }, { revision: 4 }] }
  })
})

test('a delete of an expired key takes no higher revision than a later member', () => {
  const fixture = new PartitionFixture()
  fixture.run(9, put('k', 'a', 10))
  fixture.time += 10
  const revisions: number[] = []
  fixture.machine.listener = ({ revision }) => revisions.push(revision)
  fixture.run(1, round(member(1, [drop('k'), add('n')]), member(2, [put('k', 'b')])))
  fixture.run(1, resolve(true))
  expect(revisions).toEqual([4, 4, 5])
})

test('a write barrier names the members that it stops', () => {
  const fixture = new PartitionFixture()
  fixture.run(9, { type: 'barrier', step: 'raise', id: B, prefixes: [utf8('k')] })
  const members = [member(1, [add('n')]), member(2, [add('n'), put('k', 'v')])]
  expect(fixture.result(1, round(...members))).toEqual({
    ...failed([2, 'guarded']),
    why: 'guarded'
  })
})

test('the anchor stores the votes of each member, and commits none of them twice', () => {
  const fixture = new PartitionFixture()
  const results = [5, 6, 7].map((revision) => ({ type: 'written', revision }) as const)
  const decide = (...members: readonly Member[]): Operation => ({
    type: 'decide',
    votes: [{ group: 2, applied: 9, results }],
    work: workOfMembers(members)
  })
  const first = member(1, [add('n')], { others: [{ group: 2, writes: 2 }] })
  const second = member(2, [add('n')], { others: [{ group: 2, writes: 1 }] })
  expect(fixture.result(1, decide(first, second))).toMatchObject({ type: 'transacted' })
  fixture.restart()
  expect(fixture.result(2, add('n'), OF_B)).toEqual({
    type: 'transacted',
    votes: [
      { group: 1, applied: 1, results: [{ type: 'counted', value: 2, revision: 3 }] },
      { group: 2, applied: 9, results: results.slice(2) }
    ]
  })
  expect(fixture.result(2, decide(second, member(3, [add('n')])))).toEqual(failed([2, 'ended']))
  expect([fixture.text('n'), fixture.left]).toEqual(['2', [0, 1]])
})

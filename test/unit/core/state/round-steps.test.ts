import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { DIGEST_BYTES } from '../../../../src/base/protocol/commands/idempotency.ts'
import type { DecidedMember } from '../../../../src/base/protocol/commit/round-steps.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import { RecentWrites } from '../../../../src/core/state/log/recent-writes.ts'
import { userKeyOf } from '../../../../src/core/state/rows/row-keys.ts'
import {
  ABORT,
  aborted,
  add,
  drop,
  ended,
  exists,
  OLD,
  put,
  revision,
  workOf
} from '../../../support/state/partition-fixture.ts'
import { CLIENT, chainId, member, OF_CLIENT, part, RoundFixture } from './round-fixture.ts'

const TAKE = { ...add('stock', -1), min: 0 }
const YES = expect.any(Array)
const REMOTE = { group: 9, applied: 5, results: [{ type: 'written', revision: 7 }] } as const
const IDEMPOTENT = {
  idempotency: { key: utf8('request'), digest: new Uint8Array(DIGEST_BYTES), notAfter: 60_000 },
  responseData: utf8('response')
}

/** A member whose only part is in partition 2. */
const in2 = (seq: number, writes: readonly DataOperation[], more?: Partial<DecidedMember>) =>
  member(seq, [part(2, writes)], more)
/** A member that increments `n` in its anchor, and has prepared a part in another log. */
const counting = (seq: number, more?: Partial<DecidedMember>) =>
  member(seq, [part(1, [add('n')])], { votes: [REMOTE], ...more })

test('one command prepares several partitions, and leaves no session of a member', () => {
  const log = new RoundFixture(2, 3)
  const both = member(1, [part(2, [add('a')]), part(3, [add('b')])])
  expect(log.prepare(1, [both], [member(2, [part(3, [add('c')])])])).toMatchObject([
    [{ group: 2 }, { group: 3 }],
    [{ group: 3 }]
  ])
  log.restart()
  expect(log.resolve(1, [2, 1, true], [3, 1, true], [3, 2, false])).toEqual({ type: 'done' })
  expect([log.text(2, 'a'), log.text(3, 'b'), log.text(3, 'c')]).toEqual(['1', '1', undefined])
  expect(log.parts).toEqual([0, 0])
  expect([2, 3].map((group) => log.state(group).sessions.count)).toEqual([1, 0])
})

test('a chain that fails takes no intent, and does not stop the others', () => {
  const log = new RoundFixture(2, 3)
  const failing = member(1, [part(2, [add('a')]), part(3, [add('b')], [exists('b', true)])])
  const elsewhere = member(3, [part(4, [add('c')])])
  const refused = in2(4, [add('d')], { refusal: 'guarded' })
  const ballots = log.prepare(1, [failing], [in2(2, [add('a')])], [elsewhere], [refused])
  expect(ballots).toEqual(['moved', YES, 'blocked', 'guarded'])
  expect(log.parts).toEqual([1, 0])
})

test('a copy of a PREPARE prepares nothing', () => {
  const log = new RoundFixture(2)
  log.prepare(1, [in2(1, [add('n')])])
  log.resolve(1, [2, 1, true])
  expect(log.prepare(1, [in2(1, [add('n')])])).toEqual({ type: 'done' })
  expect(log.parts).toEqual([0])
})

test('RESOLVE reports a partition that is not in the log', () => {
  const log = new RoundFixture(2)
  log.prepare(1, [in2(1, [add('n')])])
  expect(log.resolve(1, [3, 1, true], [2, 1, true])).toEqual({ type: 'absent' })
  expect(log.text(2, 'n')).toBe('1')
})

test('each member sees the earlier ones, and is a change of its own', () => {
  const log = new RoundFixture(2)
  const second = member(2, [part(2, [add('n', 2)], [exists('n', true)])], {
    predecessors: [{ group: 2, seq: 1 }]
  })
  expect(log.prepare(1, [in2(1, [add('n'), put('k', 'v')]), second])).toMatchObject([
    [{ results: [{ value: 1, revision: 2 }, { revision: 2 }] }],
    [{ results: [{ value: 3, revision: 3 }] }]
  ])
  log.restart()
  expect(log.state(2).transactions.intentOn(utf8('n'))?.next?.revision).toBe(3)
  const changes = new Map<number, string[]>()
  log.state(2).listener = ({ position, rowKey, revision }) => {
    const change = `${utf8Text(userKeyOf(rowKey))}@${revision}`
    changes.set(position, [...(changes.get(position) ?? []), change])
  }
  log.resolve(1, [2, 1, true])
  expect([...changes.values()]).toEqual([['n@2', 'k@2'], ['n@3']])
  expect([log.text(2, 'n'), log.parts]).toEqual(['3', [0]])
})

test.each([1, 2])('a chain of %i that deletes an absent key may have created it', (length) => {
  const log = new RoundFixture(2)
  log.run(2, 1, put('expired', 'v', 10))
  log.pass(10)
  const chain = [in2(1, [drop('absent'), drop('expired')]), in2(2, [add('n')])]
  const keys = ['absent', 'expired', 'other'].map(utf8)
  const recent = new RecentWrites(0, () => 1_000)
  log.prepare(1, chain.slice(0, length))
  log.log.recentWrites = recent
  for (const key of keys) recent.watch(key, 1)
  log.resolve(1, [2, 1, true])
  expect(keys.map((key) => recent.absentSince(key))).toEqual([undefined, undefined, 1])
})

test('a partition that a round has reached refuses the PREPARE of version 6', () => {
  const [participant, coordinator] = [new RoundFixture(2, 3), new RoundFixture(1, 2)]
  participant.prepare(1, [in2(1, [add('n')])])
  participant.resolve(1, [2, 1, true])
  coordinator.decide(1, [member(1, [part(1, [add('m')]), part(2, [add('n')])])])
  const late = OLD.prepare(workOf([add('n')]))
  for (const log of [participant, coordinator]) {
    log.restart()
    expect(log.run(2, 1, late, OF_CLIENT)).toEqual(aborted('ended'))
  }
  expect(participant.run(3, 1, late, OF_CLIENT)).toMatchObject({ type: 'prepared' })
})

test('a member that fails on the writes of an earlier one counts as blocked', () => {
  const log = new RoundFixture(2)
  log.run(2, 9, add('stock'))
  const hasRead = member(3, [part(2, [put('k', 'v')], [revision('stock', 1)])])
  const isWrong = member(4, [part(2, [add('stock')], [exists('k', true)])])
  const chain = [in2(1, [TAKE]), in2(2, [TAKE])]
  const ballots = log.prepare(1, [...chain, hasRead, isWrong])
  expect(ballots).toEqual([undefined, 'blocked', 'blocked', 'moved'])
  expect([log.text(2, 'stock'), log.parts]).toEqual(['1', [0]])
  log.run(2, 8, TAKE)
  const soldOut = { type: 'out-of-bounds', group: 2, index: 0, value: 0 }
  expect(log.prepare(2, chain)).toEqual([soldOut, soldOut])
})

test('a member fails before its predecessor has run', () => {
  const log = new RoundFixture(1)
  const successor = counting(2, { predecessors: [{ group: 1, seq: 1 }] })
  expect(log.decide(1, [successor])).toEqual(['ended'])
  expect(log.decide(2, [counting(1)], [successor])).toEqual([YES, YES])
})

test('a write over the expired key of an earlier member leaves a revision for the expiry', () => {
  const chain = [in2(1, [put('k', 'a', 0)]), in2(2, [put('k', 'b')])]
  expect(new RoundFixture(2).prepare(1, chain)).toMatchObject([
    [{ results: [{ revision: 2 }] }],
    [{ results: [{ revision: 4 }] }]
  ])
})

test('a delete of an expired key takes no higher revision than a later member', () => {
  const log = new RoundFixture(2)
  log.run(2, 9, put('k', 'a', 10))
  log.pass(10)
  const revisions: number[] = []
  log.state(2).listener = ({ revision }) => revisions.push(revision)
  log.prepare(1, [in2(1, [drop('k'), add('n')]), in2(2, [put('k', 'b')])])
  log.resolve(1, [2, 1, true])
  expect(revisions).toEqual([4, 4, 5])
})

test('a write barrier stops only the members that write behind it', () => {
  const log = new RoundFixture(2)
  log.run(2, 9, { type: 'barrier', step: 'raise', id: CLIENT, prefixes: [utf8('k')] })
  const chain = [in2(1, [add('n')]), in2(2, [add('n'), put('k', 'v')])]
  expect(log.prepare(1, chain, [in2(3, [add('m')])])).toEqual([undefined, 'guarded', YES])
})

test('a copy target waits for a prepared writer, and then stops the writes of others', () => {
  const log = new RoundFixture(2)
  const target = { prefix: utf8('k'), keep: false }
  const protect = { type: 'copy-target', step: 'protect', target } as const
  log.prepare(1, [in2(1, [put('k', 'early')])])
  expect(log.run(2, 9, protect)).not.toEqual({ type: 'done' })
  log.resolve(1, [2, 1, true])
  expect(log.run(2, 9, protect)).toEqual({ type: 'done' })
  log.restart()
  expect(log.prepare(2, [in2(2, [put('k', 'late')])], [in2(3, [add('m')])])).toEqual([
    'guarded',
    YES
  ])
  log.run(2, 10, put('k', 'late'))
  expect(log.text(2, 'k')).toBe('early')
})

test('DECIDE stores one record, and the votes of each member in the order of its parts', () => {
  const log = new RoundFixture(1, 12)
  const wide = member(2, [part(12, [add('n')]), part(1, [add('m')])], {
    anchor: 12,
    votes: [REMOTE]
  })
  const failing = member(3, [part(1, [add('n')], [exists('absent', true)])], { votes: [REMOTE] })
  const ballots = log.decide(1, [counting(1)], [wide], [failing])
  expect(ballots).toMatchObject([[{}, REMOTE], [{ group: 12 }, { group: 1 }, REMOTE], 'moved'])
  log.restart()
  expect(log.run(12, 2, add('n'), OF_CLIENT)).toEqual({ type: 'transacted', votes: ballots[1] })
  expect(log.run(1, 3, add('n'), OF_CLIENT)).toEqual(aborted('moved'))
  const { transactions } = log.state(1)
  expect(transactions.counts.records).toBe(1)
  const outcomes = [1, 2, 3].map((chain) => transactions.outcome(chainId(1, chain)))
  expect(outcomes).toEqual([ended(true), ended(true), { type: 'gone' }])
})

test('DECIDE commits no member twice, and no other member of its chain', () => {
  const log = new RoundFixture(1)
  log.decide(1, [counting(1)])
  expect(log.decide(2, [counting(2), counting(1)])).toEqual([undefined, 'ended'])
  expect(log.text(1, 'n')).toBe('1')
})

test('DECIDE does not commit a chain that a participant has aborted', () => {
  const log = new RoundFixture(1)
  expect(log.run(1, chainId(1).seq, ABORT)).toEqual(ended(false))
  expect(log.decide(1, [counting(1)], [counting(2)])).toEqual(['ended', YES])
  expect(log.decide(2, [counting(1)])).toEqual([YES])
})

test('a chain whose record is deleted is never reported as aborted', () => {
  const log = new RoundFixture(1)
  log.decide(1, [counting(1)])
  expect(log.run(1, chainId(1).seq, ABORT)).toMatchObject(ended(true))
  log.run(1, 1, { type: 'forget', transactions: [chainId(1)] })
  expect(log.state(1).transactions.counts.records).toBe(0)
  expect(log.run(1, chainId(1).seq, ABORT)).toEqual({ type: 'gone' })
})

test('DECIDE waits for a pending attempt of version 6', () => {
  const log = new RoundFixture(1)
  log.run(1, 1, OLD.create(workOf([], [exists('other', false)])), OF_CLIENT)
  expect(log.decide(1, [counting(1)])).toEqual(['blocked'])
})

test('DECIDE resolves the prepared parts in its own log', () => {
  const log = new RoundFixture(1, 2)
  const [votes] = log.prepare(1, [member(1, [part(1, [add('m')]), part(2, [add('n')])])])
  log.decide(1, [member(1, [], { votes: votes as DecidedMember['votes'] })])
  expect([log.text(1, 'm'), log.text(2, 'n'), log.parts]).toEqual(['1', '1', [0, 0]])
  expect(log.state(1).transactions.counts.records).toBe(0)
})

test('an idempotency key commits once, and a declined retry gets its result', () => {
  const log = new RoundFixture(1)
  const attempt = (seq: number) => counting(seq, { idempotent: IDEMPOTENT })
  expect(log.decide(1, [attempt(1), attempt(2)])).toEqual([undefined, 'blocked'])
  expect(log.decide(2, [attempt(1)], [attempt(2)])).toEqual([YES, 'ended'])
  const decline = { type: 'decline', why: 'moved', idempotent: IDEMPOTENT } as const
  expect(log.run(1, 2, decline, OF_CLIENT)).toMatchObject({ type: 'known', seq: 1 })
  expect(log.text(1, 'n')).toBe('1')
})

test('a late push by the anchor itself does not make a committed chain seem aborted', () => {
  const log = new RoundFixture(1)
  const [votes] = log.prepare(1, [member(1, [part(1, [add('n')])])]) as [DecidedMember['votes']]
  expect(log.decide(1, [member(1, [], { votes })])).toEqual([YES])
  const id = chainId(1)
  expect(log.run(1, id.seq, ABORT)).toEqual({ type: 'gone' })
  log.run(1, id.seq, { type: 'resolve', committed: false })
  expect(log.text(1, 'n')).toBe('1')
  expect(log.state(1).transactions.outcome(id)).toEqual({ type: 'gone' })
})

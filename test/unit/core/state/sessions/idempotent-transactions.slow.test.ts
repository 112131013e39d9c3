import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { IdempotentTransaction } from '../../../../../src/base/protocol/commands/idempotency.ts'
import type { Work } from '../../../../../src/base/protocol/commit/transaction.ts'
import {
  A,
  ABORT,
  aborted,
  add,
  B,
  forget,
  OLD,
  PartitionFixture,
  put,
  workOf
} from '../../../../support/state/partition-fixture.ts'

const MINUTE_MS = 60_000

const idempotent = (
  partition: PartitionFixture,
  more: { digest?: number; responseData?: string } = {}
): { idempotent: IdempotentTransaction } => {
  const { digest = 1, responseData = 'shown' } = more
  const idempotency = {
    key: utf8('key'),
    digest: new Uint8Array(32).fill(digest),
    notAfter: partition.time + MINUTE_MS
  }
  return { idempotent: { idempotency, responseData: utf8(responseData) } }
}
const create = (partition: PartitionFixture, work: Work, more = {}): Operation => {
  return { type: 'create', others: [2], work, ...idempotent(partition, more) }
}
const transact = (partition: PartitionFixture, work: Work, more = {}): Operation => {
  return {
    type: 'transact',
    parts: [{ group: 1, knownApplied: 0, ...work }],
    ...idempotent(partition, more)
  }
}
const counted = (value: number, revision: number) => ({ type: 'counted', value, revision })
const OTHERS = { group: 2, applied: 9, results: [{ type: 'written', revision: 4 }] } as const
const commit = { ...OLD.commit, votes: [OTHERS] }
/** The part of an anchor that stores only the idempotency key. */
const NO_WORK = workOf([])

const known = (seq: number, votes: unknown, responseData = 'shown') => ({
  type: 'known',
  session: A,
  seq,
  votes,
  responseData: utf8(responseData)
})

describe('one-phase commit', () => {
  test('a retry from another session gets the first result', () => {
    const fixture = new PartitionFixture()
    const votes = [{ group: 1, applied: 1, results: [counted(1, 1)] }]
    expect(fixture.result(1, transact(fixture, workOf([add('n')])))).toEqual({
      type: 'transacted',
      votes
    })
    expect(fixture.result(1, transact(fixture, workOf([add('n')])), { session: B })).toEqual(
      known(1, votes)
    )
    fixture.restart()
    expect(fixture.result(2, transact(fixture, workOf([add('n')])), { session: B })).toEqual(
      known(1, votes)
    )
    expect(fixture.text('n')).toBe('1')
  })

  test('a duplicate of the retry does not run either', () => {
    const fixture = new PartitionFixture()
    fixture.run(1, transact(fixture, workOf([add('n')])))
    fixture.run(1, transact(fixture, workOf([add('n')])), { session: B })
    expect(fixture.result(1, transact(fixture, workOf([add('n')])), { session: B })).toEqual(
      aborted('ended')
    )
  })

  test('the result of a transaction without writes is stored', () => {
    const fixture = new PartitionFixture()
    const votes = [{ group: 1, applied: 1, results: [] }]
    expect(fixture.result(1, transact(fixture, NO_WORK))).toEqual({ type: 'transacted', votes })
    expect(fixture.result(2, create(fixture, workOf([add('n')]), { responseData: 'x' }))).toEqual(
      known(1, votes)
    )
    expect([fixture.text('n'), fixture.left]).toEqual([undefined, [0, 0]])
  })

  test('another request under the key is refused', () => {
    const fixture = new PartitionFixture()
    fixture.run(1, transact(fixture, workOf([add('n')])))
    const reused = { type: 'not-run', why: 'reused' }
    expect(fixture.result(2, transact(fixture, workOf([add('n')]), { digest: 2 }))).toEqual(reused)
    expect(fixture.result(3, create(fixture, workOf([add('n')]), { digest: 2 }))).toEqual(reused)
    const { idempotency } = idempotent(fixture, { digest: 2 }).idempotent
    expect(fixture.result(4, { type: 'claim', idempotency })).toEqual(reused)
    expect(fixture.result(5, { type: 'once', idempotency, operation: add('n') as never })).toEqual(
      reused
    )
    expect(fixture.text('n')).toBe('1')
  })

  test('the first claim decides where the transaction runs', () => {
    const fixture = new PartitionFixture()
    const { idempotency } = idempotent(fixture).idempotent
    const anchored = { type: 'anchored', anchor: 2 }
    expect(fixture.result(1, { type: 'claim', idempotency, anchor: 2 })).toEqual(anchored)
    fixture.restart()
    expect(fixture.result(2, { type: 'claim', idempotency, anchor: 3 })).toEqual(anchored)
    expect(fixture.result(3, { type: 'claim', idempotency })).toEqual(anchored)
    expect(fixture.result(4, transact(fixture, workOf([add('n')])))).toEqual(aborted('ended'))
    expect(fixture.text('n')).toBeUndefined()
  })

  test('a key that was used without an anchor gets none', () => {
    const fixture = new PartitionFixture()
    const { idempotency } = idempotent(fixture).idempotent
    const claim = { type: 'claim', idempotency, anchor: 2 } as const
    fixture.run(1, { type: 'claim', idempotency })
    expect(fixture.result(2, claim)).toEqual({ type: 'done' })
    fixture.run(3, transact(fixture, workOf([add('n')])))
    expect(fixture.result(4, claim)).toMatchObject({ type: 'known' })
  })

  test('a retry runs if the first attempt was aborted', () => {
    const fixture = new PartitionFixture()
    fixture.run(1, { ...put('n', 'text') })
    expect(fixture.result(2, transact(fixture, workOf([add('n')])))).toEqual(
      aborted('not_a_number')
    )
    fixture.run(3, { ...put('n', '4') })
    expect(fixture.result(4, transact(fixture, workOf([add('n')])))).toMatchObject({
      type: 'transacted'
    })
    expect(fixture.text('n')).toBe('5')
  })
})

describe('the CREATE and COMMIT of an old log', () => {
  test('a retry is blocked until the commit, then gets all votes', () => {
    const fixture = new PartitionFixture()
    expect(fixture.result(1, create(fixture, workOf([add('n')])))).toMatchObject({
      type: 'prepared'
    })
    const again = { session: B }
    expect(fixture.result(1, create(fixture, workOf([add('n')])), again)).toEqual(
      aborted('blocked')
    )
    expect(fixture.run(2, transact(fixture, NO_WORK), again)).toMatchObject({
      type: 'blocked',
      by: { seq: 1 }
    })
    fixture.restart()
    expect(fixture.result(3, create(fixture, NO_WORK), again)).toEqual(aborted('blocked'))
    fixture.run(1, commit)
    const votes = [{ group: 1, applied: 1, results: [counted(1, 1)] }, OTHERS]
    expect(fixture.result(4, create(fixture, workOf([add('n')])), again)).toEqual(known(1, votes))
    fixture.run(1, forget(1))
    fixture.restart()
    expect(fixture.result(5, create(fixture, workOf([add('n')])), again)).toEqual(known(1, votes))
    expect(
      fixture.result(6, { type: 'claim', idempotency: idempotent(fixture).idempotent.idempotency })
    ).toEqual(known(1, votes))
    expect([fixture.text('n'), fixture.left]).toEqual(['1', [0, 0]])
  })

  test('the group of the key may have no work of its own', () => {
    const fixture = new PartitionFixture()
    fixture.run(1, create(fixture, NO_WORK))
    fixture.restart()
    fixture.run(1, commit)
    const votes = [{ group: 1, applied: 1, results: [] }, OTHERS]
    expect(fixture.result(2, create(fixture, NO_WORK))).toEqual(known(1, votes))
  })

  test('a retry runs after an abort', () => {
    const fixture = new PartitionFixture()
    fixture.run(1, create(fixture, workOf([add('n')])))
    fixture.restart()
    fixture.run(1, ABORT)
    expect(fixture.result(2, create(fixture, workOf([add('n')])))).toMatchObject({
      type: 'prepared'
    })
    fixture.run(2, commit)
    expect(fixture.text('n')).toBe('1')
  })

  test('a duplicate of a refused attempt is refused too', () => {
    const fixture = new PartitionFixture()
    const late = create(fixture, workOf([add('n')]))
    fixture.time += MINUTE_MS + 1
    expect(fixture.result(1, late)).toEqual({ type: 'not-run', why: 'late' })
    fixture.time -= MINUTE_MS
    expect(fixture.result(1, late)).toEqual({ type: 'not-run', why: 'late' })
    expect([fixture.outcome(1), fixture.left]).toEqual([
      { type: 'ended', committed: false },
      [0, 0]
    ])
  })
})

describe('limits', () => {
  test('after the key expires, the original request cannot run again', () => {
    const fixture = new PartitionFixture()
    const first = create(fixture, workOf([add('n')]))
    fixture.run(1, first)
    fixture.run(1, commit)
    fixture.time += 12 * MINUTE_MS
    expect(fixture.result(2, first)).toMatchObject({ type: 'known' })
    fixture.time += 1
    expect(fixture.result(3, first)).toEqual({ type: 'not-run', why: 'late' })
    expect(fixture.result(4, create(fixture, workOf([add('n')])))).toMatchObject({
      type: 'prepared'
    })
  })

  test('a commit after the key was evicted stores nothing', () => {
    const fixture = new PartitionFixture()
    fixture.run(1, create(fixture, workOf([add('n')])))
    fixture.time += 12 * MINUTE_MS + 1
    fixture.run(2, { type: 'tick' })
    fixture.run(1, commit)
    expect([fixture.text('n'), fixture.machine.idempotencyKeys.count]).toEqual(['1', 0])
    fixture.restart()
  })

  test('responses beyond 64 MiB are refused until an abort frees space', () => {
    const fixture = new PartitionFixture()
    const responseData = 'x'.repeat(7 * 1024 * 1024)
    const under = (seq: number): Operation => {
      const { idempotent: one } = idempotent(fixture, { responseData })
      const idempotency = { ...one.idempotency, key: utf8(`key ${seq}`) }
      const work = workOf([put(`k${seq}`, '')])
      return { type: 'create', others: [2], work, idempotent: { ...one, idempotency } }
    }
    for (let seq = 1; seq <= 9; seq++) {
      expect(fixture.result(seq, under(seq))).toMatchObject({ type: 'prepared' })
    }
    expect(fixture.result(10, under(10))).toEqual({ type: 'not-run', why: 'full' })
    fixture.restart()
    fixture.run(3, ABORT)
    expect(fixture.result(11, under(11))).toMatchObject({ type: 'prepared' })
  })
})

import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Work } from '../../../../../src/base/protocol/commit/transaction.ts'
import type { DataOperation } from '../../../../../src/base/protocol/keys/operation.ts'
import { LEASED_KEYS_MAX } from '../../../../../src/base/protocol/limits.ts'
import { changedKey } from '../../../../../src/core/state/keys/keys.ts'
import {
  aborted,
  add,
  drop,
  exists,
  PartitionFixture,
  prepare,
  put,
  resolve,
  touch,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

const LOCK = { isInternal: false, key: utf8('{t}') } as const

const acquire = (limit?: number, shared = limit !== undefined): Operation => {
  return { type: 'acquire', ...LOCK, shared, limit, wait: true, ttlMs: 1_000, owner: '' }
}
const release = (token: number): Operation => ({ type: 'release', ...LOCK, token })
const leased = (key: string, token: number, write = put(key, '1')): Work =>
  workOf([write], [{ type: 'lock', ...LOCK, token, leasedKey: utf8(key) }])

/** Restarts the state machine after every command, to prove that all its state is persisted. */
class Fixture {
  readonly partition = new PartitionFixture()
  readonly events: string[] = []
  seq = 0

  do(operation: Operation, seq = ++this.seq): unknown {
    this.machine.listener = (change) => {
      const type = change.expired ? 'expire' : change.record ? 'put' : 'delete'
      this.events.push(`${type} ${utf8Text(changedKey(change))}`)
    }
    const result = this.partition.result(seq, operation)
    this.partition.restart()
    return result
  }

  grant(limit?: number): number {
    return (this.do(acquire(limit)) as { token: number }).token
  }

  get machine() {
    return this.partition.machine
  }

  text(key: string): string | undefined {
    return this.partition.text(key)
  }

  get holders(): number {
    return this.machine.locks.counts.holders
  }
}

test.each(['release', 'expire'])('%s deletes the keys of the grant', (type) => {
  const f = new Fixture()
  const token = f.grant()
  f.do(acquire())
  for (const key of ['{t}a', '{t}b']) f.do(transact(leased(key, token)))
  f.do({ type: 'renew', entries: [{ ...LOCK, number: token }] })
  const entries = [{ ...LOCK, number: token, renewals: 1 }]
  f.do(type === 'release' ? release(token) : { type: 'expire', entries })
  expect(f.events).toEqual(['put {t}a', 'put {t}b', 'expire {t}a', 'expire {t}b'])
  expect([f.machine.keyCount, f.holders, f.machine.leases.keysOf(token)]).toEqual([0, 1, []])
  expect(f.do(transact(leased('{t}a', token)))).toEqual(aborted('fenced'))
})

test.each<[string, DataOperation[], string | undefined]>([
  ['a put ends', [put('{t}a', '5')], '5'],
  ['a delete ends', [drop('{t}a'), add('{t}a', 7)], '7'],
  ['an increment keeps', [add('{t}a')], undefined],
  ['a touch keeps', [touch('{t}a')], undefined]
])('%s the lease', (_, writes, value) => {
  const f = new Fixture()
  const token = f.grant()
  f.do(transact(leased('{t}a', token)))
  for (const write of writes) f.do(write)
  f.do(release(token))
  expect(f.text('{t}a')).toBe(value)
})

test('a grant does not delete a key that another grant has leased since', () => {
  const f = new Fixture()
  const tokens = [f.grant(2), f.grant(2)]
  for (const token of tokens) f.do(transact(leased('{t}a', token)))
  const texts = tokens.map((token) => f.do(release(token)) && f.text('{t}a'))
  expect(texts).toEqual(['1', undefined])
})

test('a leased key also ends with its TTL', () => {
  const f = new Fixture()
  const token = f.grant()
  f.do(transact(leased('{t}a', token, put('{t}a', '1', 10))))
  f.partition.time += 10
  f.do({ type: 'sweep', keys: [utf8('{t}a')] })
  f.do(release(token))
  expect(f.events).toEqual(['put {t}a', 'expire {t}a'])
})

test.each<[string, Work, boolean, string | undefined]>([
  ['a read', workOf([], [exists('{t}a', true)]), true, undefined],
  ['an increment', workOf([add('{t}a')]), true, undefined],
  ['a put', workOf([put('{t}a', '5')]), true, '5'],
  ['an aborted put', workOf([put('{t}a', '5')]), false, undefined]
])('a key that %s holds outlives its grant until the decision', (_, work, committed, value) => {
  const f = new Fixture()
  const token = f.grant()
  f.do(transact(leased('{t}a', token)))
  f.do(prepare(work))
  const { seq } = f
  f.do(release(token))
  expect([f.holders, f.text('{t}a')]).toEqual([0, '1'])
  // Further readers would keep the key alive for ever.
  expect(f.do(prepare(workOf([], [exists('{t}a', true)])))).toEqual(aborted('blocked'))
  f.do(resolve(committed), seq)
  expect(f.text('{t}a')).toBe(value)
})

test('a key waits for the last of its readers', () => {
  const f = new Fixture()
  const token = f.grant()
  f.do(transact(leased('{t}a', token)))
  const readers = [1, 2].map(() => f.do(prepare(workOf([], [exists('{t}a', true)]))) && f.seq)
  f.do(release(token))
  const texts = readers.map((seq) => f.do(resolve(true), seq as number) && f.text('{t}a'))
  expect(texts).toEqual(['1', undefined])
})

test('the limit of keys includes those of prepared transactions', () => {
  const f = new Fixture()
  const token = f.grant()
  const works = Array.from({ length: LEASED_KEYS_MAX - 1 }, (_, i) => leased(`{t}${i}`, token))
  const checks = works.flatMap((work) => work.checks)
  f.do(transact({ checks, writes: works.flatMap((work) => work.writes) }))
  f.do(prepare(leased('{t}last', token)))
  const { seq } = f
  expect(f.do(transact(leased('{t}more', token)))).toEqual(aborted('lease_full'))
  expect(f.do(transact(leased('{t}0', token)))).toMatchObject({ type: 'transacted' })
  f.do(resolve(true), seq)
  expect(f.machine.keyCount).toBe(LEASED_KEYS_MAX)
  f.do(release(token))
  expect(f.machine.keyCount).toBe(0)
})

test('a key without the tag of its lock is refused, although the hash would allow it', () => {
  const f = new Fixture()
  expect(() => f.do(transact(leased('a', f.grant())))).toThrow('the same {tag}')
})

test('a recovered partition drops the leased keys with the locks', () => {
  const f = new Fixture()
  f.do(transact(leased('{t}a', f.grant())))
  const configuration = new Uint8Array(0)
  f.machine.restart({ applied: { index: 100, term: 1 }, counter: 100, configuration })
  f.partition.restart()
  expect(f.machine.keyCount).toBe(0)
})

test('a semaphore admits its limit of holders, in order', () => {
  const f = new Fixture()
  const [first] = [f.grant(2), f.grant(2)]
  const waiters = [f.do(acquire(2)), f.do(acquire(2))]
  expect(waiters).toMatchObject([{ ahead: 0 }, { ahead: 1 }])
  f.do(release(first))
  const tokens = waiters.map((one) => f.machine.locks.entry(LOCK, Object(one).ticket)?.token)
  expect(tokens).toEqual([expect.toSatisfy((token) => token > first), 0])
})

test('a shared request with another limit is refused, also while only a waiter has one', () => {
  const f = new Fixture()
  f.grant()
  f.do(acquire(2))
  for (const other of [acquire(3), acquire(undefined, true)])
    expect(f.do(other)).toEqual({ type: 'refused', reason: expect.stringContaining('limit 2') })
  expect(f.do(acquire())).toMatchObject({ type: 'waiting' })
})

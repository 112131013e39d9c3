import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Check } from '../../../../../src/base/protocol/commit/transaction.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import {
  A,
  aborted,
  B,
  ended,
  exists,
  PartitionFixture,
  prepare,
  put,
  resolve,
  transact,
  workOf
} from '../../../../support/state/partition-fixture.ts'

const TTL = 1_000

/** Restarts the state machine after every command, to prove that all lock state is persisted. */
class LockFixture {
  readonly partition = new PartitionFixture()
  #seq = 0

  do(operation: Operation): unknown {
    this.#seq++
    const result = this.partition.result(this.#seq, operation)
    this.partition.restart()
    return result
  }

  /** Sends a duplicate of the last command. */
  again(operation: Operation): unknown {
    return this.partition.result(this.#seq, operation)
  }

  acquire(
    options: { shared?: boolean; wait?: boolean; owner?: string; key?: string } = {}
  ): Operation {
    const { shared = false, wait = true, owner = '', key = 'k' } = options
    return { type: 'acquire', isInternal: false, key: utf8(key), shared, wait, ttlMs: TTL, owner }
  }

  /** Requests the lock and returns the token or ticket. */
  request(options: Parameters<LockFixture['acquire']>[0] = {}): number {
    const result = this.do(this.acquire(options))
    return (result as { token?: number }).token ?? (result as { ticket: number }).ticket
  }

  view(key = 'k') {
    const { locks, time } = this.partition.machine
    return locks.view({ isInternal: false, key: utf8(key) }, time, () => 7)
  }

  /** Renews the entries. Returns the token of each new grant, or else the status. */
  statuses(...numbers: number[]): unknown[] {
    const { statuses } = this.do(renew(...numbers)) as { statuses: { type: string }[] }
    return statuses.map((one) => ('token' in one ? one.token : one.type))
  }
}

const lock = { isInternal: false, key: utf8('k') }
const renew = (...numbers: number[]): Operation => {
  return { type: 'renew', entries: numbers.map((number) => ({ ...lock, number })) }
}
const release = (token: number): Operation => ({ type: 'release', ...lock, token })
const leave = (ticket: number): Operation => ({ type: 'leave', ...lock, ticket })
const expire = (number: number, renewals: number): Operation => {
  return { type: 'expire', entries: [{ ...lock, number, renewals }] }
}
/** The pessimistic lock on the same key. */
const isInternal = { isInternal: true, key: utf8('k') }
const LOCK_KEY = {
  type: 'acquire',
  ...isInternal,
  shared: false,
  wait: true,
  ttlMs: TTL,
  owner: ''
} as const
const unlockKey = (token: number): Operation => ({ type: 'release', ...isInternal, token })
const holdsKeyLock = (token: number): Check => ({ type: 'lock', ...isInternal, token })
const requires = (token: number): Check => ({ type: 'lock', ...lock, token })
const granted = (token: number) => ({ type: 'granted', token, ttlMs: TTL })
const LOST = { type: 'lost' }

test('a free lock is granted at once, and waiters are served in order', () => {
  const fixture = new LockFixture()
  expect(fixture.do(fixture.acquire({ owner: 'first' }))).toEqual(granted(2))
  fixture.partition.time += 500
  const holder = { owner: 'first', heldMs: 500 }
  expect(fixture.do(fixture.acquire({ wait: false }))).toEqual({ type: 'locked', holder })
  expect(fixture.do(fixture.acquire())).toEqual({ type: 'waiting', ticket: 4, ahead: 0, holder })
  expect(fixture.do(fixture.acquire())).toEqual({ type: 'waiting', ticket: 5, ahead: 1, holder })
  expect(fixture.statuses(2, 1, 4, 5, 99)).toEqual(['held', 2, 'queued', 'queued', 'lost'])
  expect(fixture.do(release(2))).toEqual({ type: 'released' })
  // The grant takes the counter value after that of the release.
  expect(fixture.statuses(4, 5)).toEqual([8, 'queued'])
  expect(fixture.view()).toMatchObject({ token: 8, waiters: 1, holders: 1, held: { token: 8 } })
  expect(fixture.do(release(2))).toEqual(LOST)
  expect(fixture.do(release(4))).toEqual(LOST)
  expect(fixture.do(release(8))).toEqual({ type: 'released' })
  const { token } = fixture.view()
  expect(token).toBeGreaterThan(8)
  expect(fixture.do(release(token))).toEqual({ type: 'released' })
  expect(fixture.view()).toEqual({ token, waiters: 0, holders: 0 })
  expect(fixture.request()).toBeGreaterThan(token)
})

test('a duplicate acquire is not queued twice', () => {
  const fixture = new LockFixture()
  const first = fixture.request()
  const waiting = fixture.do(fixture.acquire())
  expect(fixture.again(fixture.acquire())).toEqual(waiting)
  expect(fixture.view().waiters).toBe(1)
  fixture.do(release(first))
  expect(fixture.view()).toMatchObject({ waiters: 0, holders: 1 })
})

test('shared requests are granted together but do not overtake waiters', () => {
  const fixture = new LockFixture()
  const readers = [fixture.request({ shared: true }), fixture.request({ shared: true })] as const
  const writer = fixture.request()
  const later = [fixture.request({ shared: true }), fixture.request({ shared: true, wait: false })]
  expect(fixture.view()).toMatchObject({ holders: 2, waiters: 2, held: { shared: true } })
  expect(later[1]).toBeUndefined()
  fixture.do(release(readers[0]))
  expect(fixture.statuses(readers[0], readers[1], writer)).toEqual(['lost', 'held', 'queued'])
  fixture.do(release(readers[1]))
  const last = fixture.request({ shared: true })
  const [token] = fixture.statuses(writer) as [number]
  expect(fixture.statuses(later[0] as number, last)).toEqual(['queued', 'queued'])
  fixture.do(release(token))
  const [a, b] = fixture.statuses(later[0] as number, last) as [number, number]
  expect(a).toBeGreaterThan(token)
  expect(b).toBeGreaterThan(a)
  expect(fixture.view()).toMatchObject({ holders: 2, waiters: 0, token: b, held: { token: a } })
})

test('leaving unblocks later waiters, but does not undo a grant', () => {
  const fixture = new LockFixture()
  const reader = fixture.request({ shared: true, owner: 'reader' })
  const writer = fixture.request()
  const behind = fixture.request({ shared: true })
  expect(fixture.do(leave(writer))).toEqual({
    type: 'left',
    holder: { owner: 'reader', heldMs: 0 }
  })
  expect(fixture.do(leave(writer))).toEqual(LOST)
  const [token] = fixture.statuses(behind) as [number]
  expect(fixture.do(leave(behind))).toEqual(granted(token))
  fixture.do(release(token))
  expect(fixture.statuses(reader, behind)).toEqual(['held', 'lost'])
})

test('an entry expires only if it was not renewed meanwhile', () => {
  const fixture = new LockFixture()
  const first = fixture.request()
  const [second, third] = [fixture.request(), fixture.request()]
  fixture.do(renew(first))
  fixture.do(expire(first, 0))
  expect(fixture.view().held?.token).toBe(first)
  // An expired waiter is skipped.
  fixture.do(expire(second, 0))
  fixture.do(expire(first, 1))
  expect(fixture.statuses(first, second)).toEqual(['lost', 'lost'])
  const [token] = fixture.statuses(third) as [number]
  // A holder does not expire by its ticket, or by an outdated renewal count.
  fixture.do(expire(third, 1))
  fixture.do(expire(token, 0))
  expect(fixture.view().held?.token).toBe(token)
  fixture.do(expire(token, 1))
  expect(fixture.view()).toMatchObject({ holders: 0, token })
})

test('a renewal sets a new ttl', () => {
  const fixture = new LockFixture()
  const token = fixture.request()
  fixture.do({ type: 'renew', entries: [{ ...lock, number: token, ttlMs: 5_000 }] })
  expect(fixture.partition.machine.locks.entry(lock, token)).toMatchObject({
    ttlMs: 5_000,
    renewals: 1
  })
})

test('a fenced write succeeds only while its token holds the lock', () => {
  const fixture = new LockFixture()
  const first = fixture.request()
  const next = fixture.request()
  const write = (text: string, token: number) => {
    return fixture.do(transact(workOf([put('v', text)], [requires(token)])))
  }
  expect(write('one', first)).toMatchObject({ type: 'transacted' })
  expect(write('two', next)).toEqual(aborted('fenced'))
  fixture.do(release(first))
  expect(write('three', first)).toEqual(aborted('fenced'))
  const [token] = fixture.statuses(next) as [number]
  expect(write('four', token)).toMatchObject({ type: 'transacted' })
  expect(fixture.partition.text('v')).toBe('four')
})

test('a lock is not released while a prepared transaction relies on it', () => {
  for (const committed of [true, false]) {
    const fixture = new LockFixture()
    const first = fixture.request()
    const next = fixture.request()
    const { partition } = fixture
    partition.result(1, prepare(workOf([put('v', 'new')], [requires(first)])), { session: B })
    partition.restart()
    expect(fixture.do(release(first))).toMatchObject({
      type: 'blocked',
      by: { session: B, seq: 1 }
    })
    fixture.do(expire(first, 0))
    expect(fixture.statuses(first, next)).toEqual(['held', 'queued'])
    partition.result(1, resolve(committed), { session: B })
    expect(partition.text('v')).toBe(committed ? 'new' : undefined)
    expect(fixture.do(release(first))).toEqual({ type: 'released' })
    expect(fixture.statuses(first)).toEqual(['lost'])
    expect(partition.result(2, prepare(workOf([], [requires(first)])), { session: B })).toEqual(
      aborted('fenced')
    )
    expect(partition.result(1, resolve(committed), { session: B })).toEqual(ended(committed))
  }
})

test('several transactions may rely on one lock', () => {
  const fixture = new LockFixture()
  const token = fixture.request()
  for (const seq of [1, 2]) {
    const work = workOf([put(`v${seq}`, 'x')], [requires(token)])
    expect(fixture.partition.result(seq, prepare(work), { session: B })).toMatchObject({
      type: 'prepared'
    })
  }
  fixture.partition.restart()
  fixture.partition.result(1, resolve(true), { session: B })
  expect(fixture.do(release(token))).toMatchObject({ type: 'blocked', by: { seq: 2 } })
  fixture.partition.result(2, resolve(true), { session: B })
  expect(fixture.do(release(token))).toEqual({ type: 'released' })
})

test('entries are limited per lock and per group', () => {
  const fixture = new LockFixture()
  const first = fixture.request()
  for (let i = 0; i < 3; i++) fixture.request()
  expect(fixture.do(fixture.acquire())).toEqual({ type: 'full' })
  fixture.request({ key: 'other' })
  fixture.request({ key: 'third' })
  expect(fixture.do(fixture.acquire({ key: 'fourth' }))).toEqual({ type: 'full' })
  expect(fixture.partition.machine.locks.counts).toEqual({ holders: 3, waiters: 3 })
  fixture.do(release(first))
  expect(fixture.do(fixture.acquire({ key: 'fourth' }))).toMatchObject({ type: 'granted' })
})

test('only the most recently freed locks keep their last token', () => {
  const fixture = new LockFixture()
  const tokens = ['a', 'b', 'c'].map((key) => {
    const token = fixture.request({ key })
    fixture.do({ type: 'release', isInternal: false, key: utf8(key), token })
    return token
  })
  expect(['a', 'b', 'c'].map((key) => fixture.view(key).token)).toEqual([0, tokens[1], tokens[2]])
  // Tokens keep increasing after a lock is evicted.
  expect(fixture.request({ key: 'a' })).toBeGreaterThan(tokens[2] as number)
})

test('locks, pessimistic locks and values have separate namespaces', () => {
  const fixture = new LockFixture()
  fixture.do(put('k', 'value'))
  const token = fixture.request()
  const isInternal = fixture.do({
    type: 'acquire',
    isInternal: true,
    key: lock.key,
    shared: false,
    wait: false,
    ttlMs: TTL,
    owner: ''
  }) as { token: number }
  expect(isInternal).toMatchObject({ type: 'granted' })
  expect(fixture.partition.text('k')).toBe('value')
  fixture.do(release(token))
  expect(
    fixture.partition.machine.locks.isHeld({ ...lock, isInternal: true }, isInternal.token)
  ).toBe(true)
})

test('the listener receives existing entries and every later change', () => {
  const fixture = new PartitionFixture()
  const locks = new LockFixture()
  fixture.result(1, locks.acquire())
  const events: string[] = []
  const note = (what: string, { ticket, token }: { ticket: number; token: number }): void => {
    events.push(`${what} ${ticket} ${token}`)
  }
  fixture.machine.locks.listen({
    onTtlStart: (_, entry) => note('began', entry),
    onTtlResume: (_, entry) => note('resumed', entry),
    onGrant: (_, entry) => note('granted', entry),
    onEnd: (entry, why) => note(why, entry)
  })
  fixture.result(2, locks.acquire())
  fixture.result(3, renew(1, 3))
  fixture.result(4, release(2), { session: A })
  expect(events).toEqual([
    'resumed 1 2',
    'began 3 0',
    'began 1 2',
    'began 3 0',
    'released 1 2',
    'granted 3 6'
  ])
})

test('a pessimistic lock blocks writes and aborts other transactions', () => {
  const fixture = new LockFixture()
  const { token } = fixture.do(LOCK_KEY) as { token: number }
  const blocked = { type: 'blocked', by: { lockedKey: lock.key } }
  const refused = aborted('guarded')
  expect(fixture.do(put('k', 'plain'))).toEqual(blocked)
  expect(fixture.do(transact(workOf([put('k', 'x')])))).toEqual(refused)
  expect(fixture.do(transact(workOf([put('free', 'x')], [exists('k', false)])))).toEqual(refused)
  const prepared = prepare(workOf([put('k', 'x')]))
  expect(fixture.partition.result(1, prepared, { session: B })).toEqual(refused)
  expect(fixture.do(put('free', 'x'))).toMatchObject({ type: 'written' })
  // A user lock of the same name does not count as the pessimistic lock.
  const own = fixture.request()
  expect(fixture.do(transact(workOf([put('k', 'x')], [requires(own)])))).toEqual(refused)
  expect(fixture.do(transact(workOf([put('k', 'mine')], [holdsKeyLock(token)])))).toMatchObject({
    type: 'transacted'
  })
  expect(fixture.partition.text('k')).toBe('mine')
})

test('a commit releases an exclusive pessimistic lock, not a shared one', () => {
  const fixture = new LockFixture()
  const { partition } = fixture
  const first = fixture.do(LOCK_KEY) as { token: number }
  fixture.do(transact(workOf([put('k', 'one')], [holdsKeyLock(first.token)])))
  expect(fixture.do(unlockKey(first.token))).toEqual({ type: 'lost' })
  // A lost pessimistic lock does not abort the transaction while the key is unlocked.
  fixture.do(transact(workOf([put('k', 'two')], [holdsKeyLock(first.token)])))
  expect(partition.text('k')).toBe('two')

  const second = fixture.do(LOCK_KEY) as { token: number }
  expect(fixture.do(transact(workOf([put('k', 'late')], [holdsKeyLock(first.token)])))).toEqual(
    aborted('guarded')
  )
  for (const [seq, committed] of [false, true].entries()) {
    partition.result(seq, prepare(workOf([put('k', 'three')], [holdsKeyLock(second.token)])), {
      session: B
    })
    partition.result(seq, resolve(committed), { session: B })
    const { held } = partition.machine.locks.view(isInternal, 0, () => 0)
    expect([committed, held?.token]).toEqual([committed, committed ? undefined : second.token])
  }

  const shared = fixture.do({ ...LOCK_KEY, shared: true }) as { token: number }
  fixture.do(transact(workOf([put('free', 'x')], [exists('k', true), holdsKeyLock(shared.token)])))
  expect(fixture.do(unlockKey(shared.token))).toEqual({ type: 'released' })
})

test('a write in the same entry as a release runs before the next holder', () => {
  const fixture = new PartitionFixture()
  const { token } = fixture.result(1, LOCK_KEY) as { token: number }
  fixture.result(2, LOCK_KEY)
  const operations: Operation[] = [put('k', 'early'), unlockKey(token), put('k', 'between')]
  const commands = operations.map((operation, i) => {
    return encodeCommand({ session: A, seq: i + 3, ackedUpTo: 0, knownApplied: 1, operation })
  })
  const answers = fixture.machine.apply(
    fixture.machine.applied.index + 1,
    1,
    encodeBody(fixture.time, commands)
  )
  expect(answers).toMatchObject([
    { type: 'blocked' },
    { type: 'result', result: { type: 'released' } },
    { type: 'result', result: { type: 'written' } }
  ])
  expect(fixture.run(6, put('k', 'late'))).toMatchObject({ type: 'blocked' })
  expect(fixture.text('k')).toBe('between')
})

test('an expired pessimistic lock no longer blocks writes', () => {
  const fixture = new LockFixture()
  const { token } = fixture.do(LOCK_KEY) as { token: number }
  fixture.do(LOCK_KEY)
  const next = fixture.partition.machine.counter
  fixture.do({ type: 'expire', entries: [{ ...isInternal, number: token, renewals: 0 }] })
  expect(fixture.do(put('k', 'x'))).toMatchObject({ type: 'blocked' })
  expect(fixture.partition.machine.locks.isHeld(isInternal, token)).toBe(false)
  const [holder] = [...fixture.partition.machine.locks.entries()].map(([, entry]) => entry.token)
  expect(holder).toBeGreaterThan(next)
  fixture.do({
    type: 'expire',
    entries: [{ ...isInternal, number: holder as number, renewals: 0 }]
  })
  expect(fixture.partition.machine.locks.hasLoggedLocks).toBe(false)
  expect(fixture.do(put('k', 'x'))).toMatchObject({ type: 'written' })
})

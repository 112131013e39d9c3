import { expect, test } from 'vitest'
import { utf8 } from '../../../src/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../src/protocol/command.ts'
import type { Check } from '../../../src/protocol/transaction.ts'
import { encodeBody } from '../../../src/state/log-entry.ts'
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
} from './partition-fixture.ts'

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
    return { type: 'acquire', guard: false, key: utf8(key), shared, wait, ttlMs: TTL, owner }
  }

  /** Requests the lock and returns the token or ticket. */
  request(options: Parameters<LockFixture['acquire']>[0] = {}): number {
    const result = this.do(this.acquire(options))
    return (result as { token?: number }).token ?? (result as { ticket: number }).ticket
  }

  view(key = 'k') {
    const { locks, time } = this.partition.machine
    return locks.view({ guard: false, key: utf8(key) }, time, () => 7)
  }

  /** Renews the entries. Returns the token of each new grant, or else the status. */
  statuses(...numbers: number[]): unknown[] {
    const { statuses } = this.do(renew(...numbers)) as { statuses: { type: string }[] }
    return statuses.map((one) => ('token' in one ? one.token : one.type))
  }
}

const lock = { guard: false, key: utf8('k') }
const renew = (...numbers: number[]): Operation => {
  return { type: 'renew', entries: numbers.map((number) => ({ ...lock, number })) }
}
const release = (token: number): Operation => ({ type: 'release', ...lock, token })
const leave = (ticket: number): Operation => ({ type: 'leave', ...lock, ticket })
const expire = (number: number, renewals: number): Operation => {
  return { type: 'expire', entries: [{ ...lock, number, renewals }] }
}
/** The pessimistic lock on the same key. */
const guard = { guard: true, key: utf8('k') }
const LOCK_KEY = {
  type: 'acquire',
  ...guard,
  shared: false,
  wait: true,
  ttlMs: TTL,
  owner: ''
} as const
const unlockKey = (token: number): Operation => ({ type: 'release', ...guard, token })
const holdsKeyLock = (token: number): Check => ({ type: 'lock', ...guard, token })
const requires = (token: number): Check => ({ type: 'lock', ...lock, token })
const granted = (token: number) => ({ type: 'granted', token, ttlMs: TTL })
const LOST = { type: 'lost' }

test('a free lock is granted at once, and waiters are served in order', () => {
  const on = new LockFixture()
  expect(on.do(on.acquire({ owner: 'first' }))).toEqual(granted(2))
  on.partition.time += 500
  const holder = { owner: 'first', heldMs: 500 }
  expect(on.do(on.acquire({ wait: false }))).toEqual({ type: 'locked', holder })
  expect(on.do(on.acquire())).toEqual({ type: 'waiting', ticket: 4, ahead: 0, holder })
  expect(on.do(on.acquire())).toEqual({ type: 'waiting', ticket: 5, ahead: 1, holder })
  expect(on.statuses(2, 1, 4, 5, 99)).toEqual(['held', 2, 'queued', 'queued', 'lost'])
  expect(on.do(release(2))).toEqual({ type: 'released' })
  // The grant takes the counter value after that of the release.
  expect(on.statuses(4, 5)).toEqual([8, 'queued'])
  expect(on.view()).toMatchObject({ token: 8, waiters: 1, holders: 1, held: { token: 8 } })
  expect(on.do(release(2))).toEqual(LOST)
  expect(on.do(release(4))).toEqual(LOST)
  expect(on.do(release(8))).toEqual({ type: 'released' })
  const { token } = on.view()
  expect(token).toBeGreaterThan(8)
  expect(on.do(release(token))).toEqual({ type: 'released' })
  expect(on.view()).toEqual({ token, waiters: 0, holders: 0 })
  expect(on.request()).toBeGreaterThan(token)
})

test('a duplicate acquire is not queued twice', () => {
  const on = new LockFixture()
  const first = on.request()
  const waiting = on.do(on.acquire())
  expect(on.again(on.acquire())).toEqual(waiting)
  expect(on.view().waiters).toBe(1)
  on.do(release(first))
  expect(on.view()).toMatchObject({ waiters: 0, holders: 1 })
})

test('shared requests are granted together but do not overtake waiters', () => {
  const on = new LockFixture()
  const readers = [on.request({ shared: true }), on.request({ shared: true })] as const
  const writer = on.request()
  const later = [on.request({ shared: true }), on.request({ shared: true, wait: false })]
  expect(on.view()).toMatchObject({ holders: 2, waiters: 2, held: { shared: true } })
  expect(later[1]).toBeUndefined()
  on.do(release(readers[0]))
  expect(on.statuses(readers[0], readers[1], writer)).toEqual(['lost', 'held', 'queued'])
  on.do(release(readers[1]))
  const last = on.request({ shared: true })
  const [token] = on.statuses(writer) as [number]
  expect(on.statuses(later[0] as number, last)).toEqual(['queued', 'queued'])
  on.do(release(token))
  const [a, b] = on.statuses(later[0] as number, last) as [number, number]
  expect(a).toBeGreaterThan(token)
  expect(b).toBeGreaterThan(a)
  expect(on.view()).toMatchObject({ holders: 2, waiters: 0, token: b, held: { token: a } })
})

test('leaving unblocks later waiters, but does not undo a grant', () => {
  const on = new LockFixture()
  const reader = on.request({ shared: true, owner: 'reader' })
  const writer = on.request()
  const behind = on.request({ shared: true })
  expect(on.do(leave(writer))).toEqual({ type: 'left', holder: { owner: 'reader', heldMs: 0 } })
  expect(on.do(leave(writer))).toEqual(LOST)
  const [token] = on.statuses(behind) as [number]
  expect(on.do(leave(behind))).toEqual(granted(token))
  on.do(release(token))
  expect(on.statuses(reader, behind)).toEqual(['held', 'lost'])
})

test('an entry expires only if it was not renewed meanwhile', () => {
  const on = new LockFixture()
  const first = on.request()
  const [second, third] = [on.request(), on.request()]
  on.do(renew(first))
  on.do(expire(first, 0))
  expect(on.view().held?.token).toBe(first)
  // An expired waiter is skipped.
  on.do(expire(second, 0))
  on.do(expire(first, 1))
  expect(on.statuses(first, second)).toEqual(['lost', 'lost'])
  const [token] = on.statuses(third) as [number]
  // A holder does not expire by its ticket, or by an outdated renewal count.
  on.do(expire(third, 1))
  on.do(expire(token, 0))
  expect(on.view().held?.token).toBe(token)
  on.do(expire(token, 1))
  expect(on.view()).toMatchObject({ holders: 0, token })
})

test('a renewal sets a new ttl', () => {
  const on = new LockFixture()
  const token = on.request()
  on.do({ type: 'renew', entries: [{ ...lock, number: token, ttlMs: 5_000 }] })
  expect(on.partition.machine.locks.entry(lock, token)).toMatchObject({ ttlMs: 5_000, renewals: 1 })
})

test('a fenced write succeeds only while its token holds the lock', () => {
  const on = new LockFixture()
  const first = on.request()
  const next = on.request()
  const write = (text: string, token: number) => {
    return on.do(transact(workOf([put('v', text)], [requires(token)])))
  }
  expect(write('one', first)).toMatchObject({ type: 'transacted' })
  expect(write('two', next)).toEqual(aborted('fenced'))
  on.do(release(first))
  expect(write('three', first)).toEqual(aborted('fenced'))
  const [token] = on.statuses(next) as [number]
  expect(write('four', token)).toMatchObject({ type: 'transacted' })
  expect(on.partition.text('v')).toBe('four')
})

test('a lock is not released while a prepared transaction relies on it', () => {
  for (const committed of [true, false]) {
    const on = new LockFixture()
    const first = on.request()
    const next = on.request()
    const { partition } = on
    partition.result(1, prepare(workOf([put('v', 'new')], [requires(first)])), { session: B })
    partition.restart()
    expect(on.do(release(first))).toMatchObject({ type: 'blocked', by: { session: B, seq: 1 } })
    on.do(expire(first, 0))
    expect(on.statuses(first, next)).toEqual(['held', 'queued'])
    partition.result(1, resolve(committed), { session: B })
    expect(partition.text('v')).toBe(committed ? 'new' : undefined)
    expect(on.do(release(first))).toEqual({ type: 'released' })
    expect(on.statuses(first)).toEqual(['lost'])
    expect(partition.result(2, prepare(workOf([], [requires(first)])), { session: B })).toEqual(
      aborted('fenced')
    )
    expect(partition.result(1, resolve(committed), { session: B })).toEqual(ended(committed))
  }
})

test('several transactions may rely on one lock', () => {
  const on = new LockFixture()
  const token = on.request()
  for (const seq of [1, 2]) {
    const work = workOf([put(`v${seq}`, 'x')], [requires(token)])
    expect(on.partition.result(seq, prepare(work), { session: B })).toMatchObject({
      type: 'prepared'
    })
  }
  on.partition.restart()
  on.partition.result(1, resolve(true), { session: B })
  expect(on.do(release(token))).toMatchObject({ type: 'blocked', by: { seq: 2 } })
  on.partition.result(2, resolve(true), { session: B })
  expect(on.do(release(token))).toEqual({ type: 'released' })
})

test('entries are limited per lock and per group', () => {
  const on = new LockFixture()
  const first = on.request()
  for (let i = 0; i < 3; i++) on.request()
  expect(on.do(on.acquire())).toEqual({ type: 'full' })
  on.request({ key: 'other' })
  on.request({ key: 'third' })
  expect(on.do(on.acquire({ key: 'fourth' }))).toEqual({ type: 'full' })
  expect(on.partition.machine.locks.counts).toEqual({ holders: 3, waiters: 3 })
  on.do(release(first))
  expect(on.do(on.acquire({ key: 'fourth' }))).toMatchObject({ type: 'granted' })
})

test('only the most recently freed locks keep their last token', () => {
  const on = new LockFixture()
  const tokens = ['a', 'b', 'c'].map((key) => {
    const token = on.request({ key })
    on.do({ type: 'release', guard: false, key: utf8(key), token })
    return token
  })
  expect(['a', 'b', 'c'].map((key) => on.view(key).token)).toEqual([0, tokens[1], tokens[2]])
  // Tokens keep increasing after a lock is evicted.
  expect(on.request({ key: 'a' })).toBeGreaterThan(tokens[2] as number)
})

test('locks, pessimistic locks and values have separate namespaces', () => {
  const on = new LockFixture()
  on.do(put('k', 'value'))
  const token = on.request()
  const guard = on.do({
    type: 'acquire',
    guard: true,
    key: lock.key,
    shared: false,
    wait: false,
    ttlMs: TTL,
    owner: ''
  }) as { token: number }
  expect(guard).toMatchObject({ type: 'granted' })
  expect(on.partition.text('k')).toBe('value')
  on.do(release(token))
  expect(on.partition.machine.locks.isHeld({ ...lock, guard: true }, guard.token)).toBe(true)
})

test('the listener receives existing entries and every later change', () => {
  const on = new PartitionFixture()
  const fixture = new LockFixture()
  on.result(1, fixture.acquire())
  const events: string[] = []
  const note = (what: string, { ticket, token }: { ticket: number; token: number }): void => {
    events.push(`${what} ${ticket} ${token}`)
  }
  on.machine.locks.listen({
    onTtlStart: (_, entry) => note('began', entry),
    onGrant: (_, entry) => note('granted', entry),
    onEnd: (entry, why) => note(why, entry)
  })
  on.result(2, fixture.acquire())
  on.result(3, renew(1, 3))
  on.result(4, release(2), { session: A })
  expect(events).toEqual([
    'began 1 2',
    'began 3 0',
    'began 1 2',
    'began 3 0',
    'released 1 2',
    'granted 3 6'
  ])
})

test('a pessimistic lock blocks writes and aborts other transactions', () => {
  const on = new LockFixture()
  const { token } = on.do(LOCK_KEY) as { token: number }
  const blocked = { type: 'blocked', by: { lockedKey: lock.key } }
  const refused = aborted('guarded')
  expect(on.do(put('k', 'plain'))).toEqual(blocked)
  expect(on.do(transact(workOf([put('k', 'x')])))).toEqual(refused)
  expect(on.do(transact(workOf([put('free', 'x')], [exists('k', false)])))).toEqual(refused)
  const prepared = prepare(workOf([put('k', 'x')]))
  expect(on.partition.result(1, prepared, { session: B })).toEqual(refused)
  expect(on.do(put('free', 'x'))).toMatchObject({ type: 'written' })
  // A user lock of the same name does not count as the pessimistic lock.
  const own = on.request()
  expect(on.do(transact(workOf([put('k', 'x')], [requires(own)])))).toEqual(refused)
  expect(on.do(transact(workOf([put('k', 'mine')], [holdsKeyLock(token)])))).toMatchObject({
    type: 'transacted'
  })
  expect(on.partition.text('k')).toBe('mine')
})

test('a commit releases an exclusive pessimistic lock, not a shared one', () => {
  const on = new LockFixture()
  const { partition } = on
  const first = on.do(LOCK_KEY) as { token: number }
  on.do(transact(workOf([put('k', 'one')], [holdsKeyLock(first.token)])))
  expect(on.do(unlockKey(first.token))).toEqual({ type: 'lost' })
  // A lost pessimistic lock does not abort the transaction while the key is unlocked.
  on.do(transact(workOf([put('k', 'two')], [holdsKeyLock(first.token)])))
  expect(partition.text('k')).toBe('two')

  const second = on.do(LOCK_KEY) as { token: number }
  expect(on.do(transact(workOf([put('k', 'late')], [holdsKeyLock(first.token)])))).toEqual(
    aborted('guarded')
  )
  for (const [seq, committed] of [false, true].entries()) {
    partition.result(seq, prepare(workOf([put('k', 'three')], [holdsKeyLock(second.token)])), {
      session: B
    })
    partition.result(seq, resolve(committed), { session: B })
    const { held } = partition.machine.locks.view(guard, 0, () => 0)
    expect([committed, held?.token]).toEqual([committed, committed ? undefined : second.token])
  }

  const shared = on.do({ ...LOCK_KEY, shared: true }) as { token: number }
  on.do(transact(workOf([put('free', 'x')], [exists('k', true), holdsKeyLock(shared.token)])))
  expect(on.do(unlockKey(shared.token))).toEqual({ type: 'released' })
})

test('a write in the same entry as a release runs before the next holder', () => {
  const on = new PartitionFixture()
  const { token } = on.result(1, LOCK_KEY) as { token: number }
  on.result(2, LOCK_KEY)
  const operations: Operation[] = [put('k', 'early'), unlockKey(token), put('k', 'between')]
  const commands = operations.map((operation, i) => {
    return encodeCommand({ session: A, seq: i + 3, ackedUpTo: 0, knownApplied: 1, operation })
  })
  const answers = on.machine.apply(on.machine.applied.index + 1, 1, encodeBody(on.time, commands))
  expect(answers).toMatchObject([
    { type: 'blocked' },
    { type: 'result', result: { type: 'released' } },
    { type: 'result', result: { type: 'written' } }
  ])
  expect(on.run(6, put('k', 'late'))).toMatchObject({ type: 'blocked' })
  expect(on.text('k')).toBe('between')
})

test('an expired pessimistic lock no longer blocks writes', () => {
  const on = new LockFixture()
  const { token } = on.do(LOCK_KEY) as { token: number }
  on.do(LOCK_KEY)
  const next = on.partition.machine.counter
  on.do({ type: 'expire', entries: [{ ...guard, number: token, renewals: 0 }] })
  expect(on.do(put('k', 'x'))).toMatchObject({ type: 'blocked' })
  expect(on.partition.machine.locks.isHeld(guard, token)).toBe(false)
  const [holder] = [...on.partition.machine.locks.entries()].map(([, entry]) => entry.token)
  expect(holder).toBeGreaterThan(next)
  on.do({ type: 'expire', entries: [{ ...guard, number: holder as number, renewals: 0 }] })
  expect(on.partition.machine.locks.hasPessimisticLocks).toBe(false)
  expect(on.do(put('k', 'x'))).toMatchObject({ type: 'written' })
})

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
} from './transaction-site.ts'

// Goal: one lock, command by command: who holds it, who is next, and whom the store believes.
// Every test restarts the machine between commands: nothing may hang on what is not in the table.

const TTL = 1_000

/** A site that restarts after each command, and numbers them. */
class LockFixture {
  readonly partition = new PartitionFixture()
  #seq = 0

  do(operation: Operation): unknown {
    this.#seq++
    const result = this.partition.result(this.#seq, operation)
    this.partition.restart()
    return result
  }

  /** The same command once more. */
  again(operation: Operation): unknown {
    return this.partition.result(this.#seq, operation)
  }

  acquire(
    options: { shared?: boolean; wait?: boolean; owner?: string; key?: string } = {}
  ): Operation {
    const { shared = false, wait = true, owner = '', key = 'k' } = options
    return { type: 'acquire', guard: false, key: utf8(key), shared, wait, ttlMs: TTL, owner }
  }

  /** The token or ticket of who comes next. */
  request(options: Parameters<LockFixture['acquire']>[0] = {}): number {
    const result = this.do(this.acquire(options))
    return (result as { token?: number }).token ?? (result as { ticket: number }).ticket
  }

  view(key = 'k') {
    const { locks, time } = this.partition.machine
    return locks.view({ guard: false, key: utf8(key) }, time, () => 7)
  }

  /** What became of these tickets. */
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
/** Of the store's own lock on that key, see docs/locks.md. */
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

test('a free lock is granted at once, a held one in the order of those who wait', () => {
  const on = new LockFixture()
  expect(on.do(on.acquire({ owner: 'first' }))).toEqual(granted(2))
  on.partition.time += 500
  const holder = { owner: 'first', heldMs: 500 }
  expect(on.do(on.acquire({ wait: false }))).toEqual({ type: 'locked', holder })
  expect(on.do(on.acquire())).toEqual({ type: 'waiting', ticket: 4, ahead: 0, holder })
  expect(on.do(on.acquire())).toEqual({ type: 'waiting', ticket: 5, ahead: 1, holder })
  expect(on.statuses(2, 1, 4, 5, 99)).toEqual(['held', 2, 'queued', 'queued', 'lost'])
  expect(on.do(release(2))).toEqual({ type: 'released' })
  // The number of a grant is drawn for it: after that of the release.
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

test('a copy of an acquire takes no second place', () => {
  const on = new LockFixture()
  const first = on.request()
  const waiting = on.do(on.acquire())
  expect(on.again(on.acquire())).toEqual(waiting)
  expect(on.view().waiters).toBe(1)
  on.do(release(first))
  expect(on.view()).toMatchObject({ waiters: 0, holders: 1 })
})

test('those who share come in together, and overtake nobody', () => {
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

test('a waiter that leaves lets those behind it in, and cannot leave what it was granted', () => {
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

test('what was renewed since does not expire, what was not does', () => {
  const on = new LockFixture()
  const first = on.request()
  const [second, third] = [on.request(), on.request()]
  on.do(renew(first))
  on.do(expire(first, 0))
  expect(on.view().held?.token).toBe(first)
  // Whoever waits is skipped when it is not there any more.
  on.do(expire(second, 0))
  on.do(expire(first, 1))
  expect(on.statuses(first, second)).toEqual(['lost', 'lost'])
  const [token] = on.statuses(third) as [number]
  // By a ticket, or with a count of before the grant, nothing ends that is held.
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

test('what requires a lock happens while it is held with that token, and never after', () => {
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

test('a lock stays where it is while a prepared transaction relies on it', () => {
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

test('a lock and a group have so much room, and no more', () => {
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

test('of free locks the last token is remembered, of the latest few', () => {
  const on = new LockFixture()
  const tokens = ['a', 'b', 'c'].map((key) => {
    const token = on.request({ key })
    on.do({ type: 'release', guard: false, key: utf8(key), token })
    return token
  })
  expect(['a', 'b', 'c'].map((key) => on.view(key).token)).toEqual([0, tokens[1], tokens[2]])
  // Whatever is forgotten, no token comes twice.
  expect(on.request({ key: 'a' })).toBeGreaterThan(tokens[2] as number)
})

test('a lock, a guard and a value of one name are three things', () => {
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

test('the state tells the places of its locks to who listens, and what becomes of them', () => {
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

test('a guarded key refuses transactions, has writes wait, and lets through who shows it', () => {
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
  // A lock of that name is no guard, and shows nothing.
  const own = on.request()
  expect(on.do(transact(workOf([put('k', 'x')], [requires(own)])))).toEqual(refused)
  expect(on.do(transact(workOf([put('k', 'mine')], [holdsKeyLock(token)])))).toMatchObject({
    type: 'transacted'
  })
  expect(on.partition.text('k')).toBe('mine')
})

test('a guard ends with the commit it was for; one that is shared does not', () => {
  const on = new LockFixture()
  const { partition } = on
  const first = on.do(LOCK_KEY) as { token: number }
  on.do(transact(workOf([put('k', 'one')], [holdsKeyLock(first.token)])))
  expect(on.do(unlockKey(first.token))).toEqual({ type: 'lost' })
  // It is no condition: where nobody has the key to himself it passes without.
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

test('what stands right behind the end of a guard comes before the next who has it', () => {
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

test('a guard that expires lets others write', () => {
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

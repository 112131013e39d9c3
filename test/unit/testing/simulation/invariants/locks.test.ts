import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import type { Work } from '../../../../../src/base/protocol/commit/transaction.ts'
import type { LockEntry } from '../../../../../src/core/state/locks/locks.ts'
import { encodeBody } from '../../../../../src/core/state/log/log-entry.ts'
import { LockInvariants } from '../../../../support/simulation/invariants/locks.ts'
import { A, PartitionFixture } from '../../../../support/state/partition-fixture.ts'

// Goal: the lock invariants detect each violation at the entry that causes it. Method: run commands
// on the real state machine and tamper with its state.

const LOCK = { isInternal: false, key: utf8('k') }

class Fixture {
  readonly site = new PartitionFixture()
  readonly #invariants = new LockInvariants()
  #seq = 0

  /** Runs `operation`, then `tamper`, then the checks. */
  run(operation: Operation, tamper: () => void = () => {}): void {
    const { machine } = this.site
    const seq = ++this.#seq
    const answer = this.site.run(seq, operation)
    tamper()
    const numbers = { session: A, seq, ackedUpTo: 0, knownApplied: 0 }
    const data = encodeBody(1, [encodeCommand({ ...numbers, operation })])
    const { index } = machine.applied
    const entry = { index, term: 1, kind: 'command', data } as const
    this.#invariants.onExecuted({ group: 1, state: machine }, entry, [answer])
  }

  acquire(how: { shared?: boolean; owner?: string } = {}, tamper?: () => void): void {
    const { shared = false, owner = '' } = how
    const more = { shared, wait: true, ttlMs: 1_000, owner }
    this.run({ type: 'acquire', ...LOCK, ...more }, tamper)
  }

  /** Holders and waiters in ticket order. */
  get entries(): LockEntry[] {
    const entries = [...this.site.machine.locks.entries()].map(([, entry]) => entry)
    return entries.sort((a, b) => a.ticket - b.ticket)
  }

  get lock() {
    const [first] = this.site.machine.locks.entries()
    if (first === undefined) throw new Error('the lock is free')
    return first[0]
  }

  get token(): number {
    return this.lock.token
  }
}

const TICK = { type: 'tick' } as const

test('accepts correct lock operations', () => {
  const fixture = new Fixture()
  fixture.acquire({ shared: true })
  fixture.acquire({ shared: true })
  fixture.acquire()
  fixture.acquire({ shared: true })
  for (const entry of fixture.entries.slice(0, 2)) {
    fixture.run({ type: 'release', ...LOCK, token: entry.token })
  }
  const checks = [{ type: 'lock', ...LOCK, token: fixture.token }] as const
  const writes = [{ type: 'increment', key: utf8('n'), by: 1 }] as const
  fixture.run({
    type: 'transact',
    parts: [{ group: 1, knownApplied: 0, checks, writes }]
  })
  const [holder, waiter] = fixture.entries
  fixture.run({ type: 'leave', ...LOCK, ticket: waiter?.ticket ?? 0 })
  fixture.run({ type: 'renew', entries: [{ ...LOCK, number: holder?.token ?? 0 }] })
  fixture.run({ type: 'expire', entries: [{ ...LOCK, number: holder?.token ?? 0, renewals: 1 }] })
  expect(fixture.entries).toEqual([])
})

test('detects two holders of an exclusive lock', () => {
  const fixture = new Fixture()
  fixture.acquire()
  fixture.acquire()
  const both = (): void => {
    fixture.lock.holders.push({ ...(fixture.lock.queue.shift() as LockEntry), token: 9 })
    fixture.lock.token = 9
  }
  expect(() => fixture.run(TICK, both)).toThrow(/an exclusive lock has 2 holders/)
})

test('detects a decreasing token and a queue out of order', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const fall = (): void =>
    void Object.assign(fixture.entries[0] as LockEntry, { ticket: 99, token: 1 })
  expect(() => fixture.run(TICK, fall)).toThrow(/token 1 was granted out of order, after token 2/)
  const queue = new Fixture()
  for (let i = 0; i < 3; i++) queue.acquire()
  expect(() => queue.run(TICK, () => queue.lock.queue.reverse())).toThrow(/queued out of order/)
})

test('detects overtaking and a duplicated acquire', () => {
  const fixture = new Fixture()
  fixture.acquire({ shared: true })
  fixture.acquire()
  const pass = (): void => {
    fixture.lock.token = 50
    fixture.lock.holders.push({ ...(fixture.entries[0] as LockEntry), ticket: 49, token: 50 })
  }
  expect(() => fixture.run(TICK, pass)).toThrow(/shared ticket 49 overtook/)
  const twice = new Fixture()
  twice.acquire({ owner: 'once me' })
  expect(() => twice.acquire({ owner: 'once me' })).toThrow(/once me appears twice/)
})

test('detects an entry removed without cause or despite a renewal', () => {
  const fixture = new Fixture()
  fixture.acquire()
  fixture.acquire()
  expect(() => fixture.run(TICK, () => fixture.lock.queue.pop())).toThrow(
    /without release or expiry/
  )
  const renewed = new Fixture()
  renewed.acquire()
  renewed.acquire()
  const ticket = renewed.entries[1]?.ticket ?? 0
  renewed.run({ type: 'renew', entries: [{ ...LOCK, number: ticket }] })
  const stale: Operation = { type: 'expire', entries: [{ ...LOCK, number: ticket, renewals: 0 }] }
  expect(() => renewed.run(stale, () => renewed.lock.queue.pop())).toThrow(/despite renewal 1/)
})

test.each([1, 2])('detects a waiter removed by a SEAL that does not seal: epoch %i', (epoch) => {
  const fixture = new Fixture()
  fixture.run({ type: 'seal', epoch: 2 })
  fixture.acquire()
  fixture.acquire()
  const seal = { type: 'seal', epoch } as const
  expect(() => fixture.run(seal, () => fixture.lock.queue.pop())).toThrow(/without release/)
})

test('detects a grant ended by a restore that was refused', () => {
  const fixture = new Fixture()
  fixture.acquire()
  fixture.run({ type: 'seal', epoch: 1 })
  const restore = { type: 'begin-restore', source: A, prefix: LOCK.key, counter: 0 } as const
  const end = (): void => void fixture.site.machine.locks.release(LOCK, fixture.token, USE)
  expect(() => fixture.run(restore, end)).toThrow(/without release/)
})

test('detects a stale fence and a release under a prepared transaction', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const checks = [{ type: 'lock', ...LOCK, token: fixture.token }] as const
  const prepare = { type: 'prepare', anchor: 2, anchorKnownApplied: 0 } as const
  fixture.run({ ...prepare, work: { checks, writes: [] } })
  const gone = (): void => void fixture.site.machine.locks.release(LOCK, fixture.token, USE)
  expect(() => fixture.run(TICK, gone)).toThrow(/depends on it/)
  const stale = new Fixture()
  stale.acquire()
  const { token } = stale
  const become = (number: number) => (): void => {
    Object.assign(stale.entries[0] as LockEntry, { token: number })
    stale.lock.token = number
  }
  stale.run(TICK, become(40))
  become(token)()
  const late: Operation = { ...prepare, work: { checks, writes: [] } }
  expect(() => stale.run(late, become(40))).toThrow(/a fence accepted the stale token 2/)
})

test('detects a write that bypasses a pessimistic lock', () => {
  const isInternal = { isInternal: true, key: utf8('k') }
  const acquire = {
    type: 'acquire',
    ...isInternal,
    shared: false,
    wait: true,
    ttlMs: 1_000
  } as const
  const fixture = new Fixture()
  const work = (shown: number): Work => ({
    checks: [{ type: 'lock', ...isInternal, token: shown }],
    writes: [{ type: 'put', key: utf8('k'), value: utf8('x') }]
  })
  const transact = (shown: number): Operation => {
    return {
      type: 'transact',
      parts: [{ group: 1, knownApplied: 0, ...work(shown) }]
    }
  }
  fixture.run({ ...acquire, owner: '' })
  fixture.run(transact(fixture.token))
  expect(fixture.entries).toEqual([])
  fixture.run({ ...acquire, owner: '' })
  fixture.run({ type: 'put', key: utf8('free'), value: utf8('x') })
  // Hide the lock from the state machine, but not from the invariant.
  const { token } = fixture
  const holder = fixture.entries[0] as LockEntry
  for (const violation of [
    { type: 'put', key: utf8('k'), value: utf8('x') } as const,
    transact(token + 1),
    { type: 'prepare', anchor: 2, anchorKnownApplied: 0, work: work(0) } as const
  ]) {
    Object.assign(holder, { token: Number.POSITIVE_INFINITY })
    const show = (): void => void Object.assign(holder, { token })
    expect(() => fixture.run(violation, show)).toThrow(/bypassed the pessimistic lock/)
  }
})

const USE = { index: 1, time: 1, number: 1 }

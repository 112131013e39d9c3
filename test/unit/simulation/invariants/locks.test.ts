import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/protocol/bytes.ts'
import { encodeCommand, type Operation } from '../../../../src/protocol/command.ts'
import type { Work } from '../../../../src/protocol/transaction.ts'
import { LockInvariants } from '../../../../src/simulation/invariants/locks.ts'
import type { LockEntry } from '../../../../src/state/locks.ts'
import { encodeBody } from '../../../../src/state/log-entry.ts'
import { A, PartitionFixture } from '../../state/partition-fixture.ts'

// Goal: the oracle of locks sees every breach at the entry that makes it. Method: a true state, run
// by commands, and breaches made behind its back.

const LOCK = { guard: false, key: utf8('k') }

class Fixture {
  readonly site = new PartitionFixture()
  readonly #invariants = new LockInvariants()
  #seq = 0

  /** Runs it, then `meddle`, then the oracle looks. */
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

  /** By the order of their acquires. */
  get entries(): LockEntry[] {
    const entries = [...this.site.machine.locks.entries()].map(([, entry]) => entry)
    return entries.sort((a, b) => a.ticket - b.ticket)
  }

  get lock() {
    const [first] = this.site.machine.locks.entries()
    if (first === undefined) throw new Error('nobody holds it')
    return first[0]
  }

  get token(): number {
    return this.lock.token
  }
}

const TICK = { type: 'tick' } as const

test('allows what is right', () => {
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
    inOrder: false,
    parts: [{ group: 1, knownApplied: 0, checks, writes }]
  })
  const [holder, waiter] = fixture.entries
  fixture.run({ type: 'leave', ...LOCK, ticket: waiter?.ticket ?? 0 })
  fixture.run({ type: 'renew', entries: [{ ...LOCK, number: holder?.token ?? 0 }] })
  fixture.run({ type: 'expire', entries: [{ ...LOCK, number: holder?.token ?? 0, renewals: 1 }] })
  expect(fixture.entries).toEqual([])
})

test('sees two who hold what they do not share', () => {
  const fixture = new Fixture()
  fixture.acquire()
  fixture.acquire()
  const both = (): void => {
    fixture.lock.holders.push({ ...(fixture.lock.queue.shift() as LockEntry), token: 9 })
    fixture.lock.token = 9
  }
  expect(() => fixture.run(TICK, both)).toThrow(/2 hold a lock that not all of them share/)
})

test('sees a token that falls, and a queue out of order', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const fall = (): void =>
    void Object.assign(fixture.entries[0] as LockEntry, { ticket: 99, token: 1 })
  expect(() => fixture.run(TICK, fall)).toThrow(/token 1 after 2/)
  const queue = new Fixture()
  for (let i = 0; i < 3; i++) queue.acquire()
  expect(() => queue.run(TICK, () => queue.lock.queue.reverse())).toThrow(/wait in this order/)
})

test('sees one that overtakes, and an acquire with two places', () => {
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
  expect(() => twice.acquire({ owner: 'once me' })).toThrow(/once me has two places/)
})

test('sees a place that is gone for nothing, or in spite of a renewal', () => {
  const fixture = new Fixture()
  fixture.acquire()
  fixture.acquire()
  expect(() => fixture.run(TICK, () => fixture.lock.queue.pop())).toThrow(/nobody gave it up/)
  const renewed = new Fixture()
  renewed.acquire()
  renewed.acquire()
  const ticket = renewed.entries[1]?.ticket ?? 0
  renewed.run({ type: 'renew', entries: [{ ...LOCK, number: ticket }] })
  const stale: Operation = { type: 'expire', entries: [{ ...LOCK, number: ticket, renewals: 0 }] }
  expect(() => renewed.run(stale, () => renewed.lock.queue.pop())).toThrow(/as if it were fewer/)
})

test('sees a stale fence, and a lock that leaves who relies on it', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const checks = [{ type: 'lock', ...LOCK, token: fixture.token }] as const
  const prepare = { type: 'prepare', anchor: 2, anchorKnownApplied: 0 } as const
  fixture.run({ ...prepare, work: { checks, writes: [] } })
  const gone = (): void => void fixture.site.machine.locks.release(LOCK, fixture.token, USE)
  expect(() => fixture.run(TICK, gone)).toThrow(/relies on it/)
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
  expect(() => stale.run(late, become(40))).toThrow(/a fence of token 2 let through/)
})

test('sees who touches a key under the guard of another, and nobody else', () => {
  const guard = { guard: true, key: utf8('k') }
  const acquire = { type: 'acquire', ...guard, shared: false, wait: true, ttlMs: 1_000 } as const
  const fixture = new Fixture()
  const work = (shown: number): Work => ({
    checks: [{ type: 'lock', ...guard, token: shown }],
    writes: [{ type: 'put', key: utf8('k'), value: utf8('x') }]
  })
  const transact = (shown: number): Operation => {
    return {
      type: 'transact',
      inOrder: false,
      parts: [{ group: 1, knownApplied: 0, ...work(shown) }]
    }
  }
  fixture.run({ ...acquire, owner: '' })
  fixture.run(transact(fixture.token))
  expect(fixture.entries).toEqual([])
  fixture.run({ ...acquire, owner: '' })
  fixture.run({ type: 'put', key: utf8('free'), value: utf8('x') })
  // The state takes it for free, the oracle has seen that it is not.
  const { token } = fixture
  const holder = fixture.entries[0] as LockEntry
  for (const violation of [
    { type: 'put', key: utf8('k'), value: utf8('x') } as const,
    transact(token + 1),
    { type: 'prepare', anchor: 2, anchorKnownApplied: 0, work: work(0) } as const
  ]) {
    Object.assign(holder, { token: Number.POSITIVE_INFINITY })
    const show = (): void => void Object.assign(holder, { token })
    expect(() => fixture.run(violation, show)).toThrow(/did something to a key under guard/)
  }
})

const USE = { index: 1, time: 1, number: 1 }

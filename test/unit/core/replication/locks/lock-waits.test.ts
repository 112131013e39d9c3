import { expect, test } from 'vitest'
import { ByteReader, ByteWriter, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { decodeCommand, type Operation } from '../../../../../src/base/protocol/commands/command.ts'
import {
  LOCK_ENTRY_ID,
  LOCK_NAME,
  LOCK_VIEW
} from '../../../../../src/base/protocol/commands/lock.ts'
import { RESULT } from '../../../../../src/base/protocol/commands/result.ts'
import { LockWaits } from '../../../../../src/core/replication/locks/lock-waits.ts'
import {
  ok,
  type ReplyContent,
  type Responder,
  rejected
} from '../../../../../src/core/replication/replies.ts'
import { GroupClock } from '../../../../../src/core/replication/time/group-clock.ts'
import { PartitionFixture } from '../../../../support/state/partition-fixture.ts'

// A leader expires only entries that are not renewed, and reports a grant once it is applied.

const TTL = 1_000
const LOCK = { isInternal: false, key: utf8('k') }

/** The group time when `now` is 0. */
const START = 1_000

/** A fake replica that applies every proposal immediately. */
class Fixture {
  readonly site = new PartitionFixture()
  now = 0
  isLeader = true
  mayServe = true
  /** Whether proposals get no reply, as on a leader that has lost its majority. */
  isStalled = false
  readonly proposed: Operation[] = []
  readonly log: string[] = []
  readonly counts = { lockGrants: 0, lockExpirations: 0 }
  readonly waits: LockWaits
  #seq = 0

  constructor() {
    const clock = { monotonic: () => this.now, wall: () => 0 }
    const trusted = { now: () => 0, isKnown: false, isWaiting: true }
    const self = this
    this.waits = new LockWaits(
      {
        group: 1,
        clock: new GroupClock(clock, trusted, START),
        get state() {
          return self.site.machine
        },
        get isLeader() {
          return self.isLeader
        },
        get mayServe() {
          return self.mayServe
        },
        notLeader: () => rejected('not_leader', ''),
        propose: (bytes, responder) => {
          const { operation } = decodeCommand(bytes)
          this.proposed.push(operation)
          if (this.isStalled) return
          this.run(operation)
          if (operation.type === 'checkpoint-locks') responder.respond(ok(0, new Uint8Array(0)))
        }
      },
      () => this.now,
      this.counts
    )
    this.waits.attach(this.site.machine)
    this.waits.onLeadershipChanged()
  }

  run(operation: Operation): unknown {
    const result = this.site.result(++this.#seq, operation)
    this.waits.onApplied()
    return result
  }

  acquire(endsAt?: number): number {
    const options = { shared: false, wait: true, ttlMs: TTL, owner: 'o', endsAt }
    const result = this.run({ type: 'acquire', ...LOCK, ...options }) as Record<string, number>
    return (result.token ?? result.ticket) as number
  }

  renew(number: number, endsAt?: number): unknown {
    return this.run({ type: 'renew', entries: [{ ...LOCK, number, endsAt }] })
  }

  await(number: number, name: string, until = Number.POSITIVE_INFINITY): void {
    const writer = new ByteWriter()
    LOCK_ENTRY_ID.write(writer, { ...LOCK, number })
    this.waits.awaitGrant(writer.finish(), this.#responder(name, until))
  }

  advance(ms: number): void {
    for (let left = ms; left > 0; left -= 100) {
      this.now += 100
      this.waits.tick()
    }
  }

  changeLeader(downMs = 0): void {
    this.isLeader = false
    this.waits.onLeadershipChanged()
    this.advance(downMs)
    this.isLeader = true
    this.waits.onLeadershipChanged()
  }

  get holder(): number {
    return this.#view().held?.token ?? 0
  }

  get leftMs(): number {
    return this.#view().held?.expiresInMs ?? 0
  }

  #view() {
    const writer = new ByteWriter()
    LOCK_NAME.write(writer, LOCK)
    const replies: ReplyContent[] = []
    const responder: Responder = {
      respond: (answer) => replies.push(answer),
      isExpired: () => false
    }
    this.waits.view(writer.finish(), responder)
    return LOCK_VIEW.decode(replies[0]?.body as Uint8Array)
  }

  #responder(name: string, until: number): Responder {
    const respond = ({ code, body }: ReplyContent): void => {
      const result = code === '' ? RESULT.read(new ByteReader(body)) : undefined
      const token = result?.type === 'granted' ? ` ${result.token}` : ''
      this.log.push(`${name} gets ${result?.type ?? code}${token}`)
    }
    return { respond, isExpired: (now) => now >= until }
  }
}

test('a renewed lock stays, and an expired one goes to the next live waiter', () => {
  const fixture = new Fixture()
  const first = fixture.acquire()
  const dead = fixture.acquire()
  const next = fixture.acquire()
  for (let i = 0; i < 5; i++) {
    fixture.advance(500)
    fixture.renew(first)
    fixture.renew(next)
  }
  expect(fixture.holder).toBe(first)
  expect(fixture.site.machine.locks.entry(LOCK, dead)).toBeUndefined()
  fixture.advance(500)
  fixture.renew(next)
  fixture.await(next, 'next')
  fixture.advance(500)
  expect(fixture.holder).toBeGreaterThan(next)
  expect(fixture.leftMs).toBe(TTL)
  expect(fixture.counts).toEqual({ lockGrants: 2, lockExpirations: 2 })
})

test('a lock ends at its latest end, also under a new leader and after a wait', () => {
  const fixture = new Fixture()
  const first = fixture.acquire(START + 300)
  const second = fixture.acquire(START + 700)
  for (const endsAt of [START + 500, START + 400]) fixture.renew(first, endsAt)
  fixture.changeLeader()
  fixture.advance(300)
  fixture.renew(second)
  fixture.await(second, 'second')
  fixture.advance(100)
  expect(fixture.holder).toBe(first)
  fixture.advance(100)
  expect(fixture.holder).toBeGreaterThan(second)
  expect(fixture.leftMs).toBe(200)
  fixture.renew(fixture.holder)
  expect(fixture.leftMs).toBe(TTL)
})

test('waiters learn immediately that their entry was granted or lost', () => {
  const fixture = new Fixture()
  const first = fixture.acquire()
  const [second, third] = [fixture.acquire(), fixture.acquire()]
  fixture.await(second, 'a')
  fixture.await(second, 'b')
  fixture.await(third, 'c')
  fixture.await(99, 'stranger')
  expect([fixture.log, fixture.waits.count]).toEqual([['stranger gets lost'], 3])
  fixture.run({ type: 'release', ...LOCK, token: first })
  const token = fixture.holder
  fixture.await(second, 'late')
  fixture.run({ type: 'leave', ...LOCK, ticket: third })
  const granted = ['a', 'b', 'late'].map((name) => `${name} gets granted ${token}`)
  expect(fixture.log).toEqual(['stranger gets lost', ...granted, 'c gets lost'])
  expect(fixture.waits.count).toBe(0)
})

test('expired waiters are dropped, and a leader change rejects the others', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const second = fixture.acquire()
  fixture.await(second, 'short', 300)
  fixture.await(second, 'long')
  fixture.advance(300)
  expect(fixture.waits.count).toBe(1)
  fixture.isLeader = false
  fixture.waits.onLeadershipChanged()
  expect([fixture.log, fixture.waits.count]).toEqual([['long gets not_leader'], 0])
})

test('a new leader grants a lock in the order of its queue', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const waiters = [fixture.acquire(), fixture.acquire(), fixture.acquire()]
  fixture.changeLeader()
  for (const waiter of waiters) fixture.await(waiter, `waiter ${waiters.indexOf(waiter)}`)
  fixture.run({ type: 'release', ...LOCK, token: fixture.holder })
  expect(fixture.log).toEqual([`waiter 0 gets granted ${fixture.holder}`])
})

test('a former leader rejects new waiters', () => {
  const fixture = new Fixture()
  fixture.acquire()
  const second = fixture.acquire()
  fixture.isLeader = false
  fixture.waits.onLeadershipChanged()
  fixture.await(second, 'late')
  expect([fixture.log, fixture.waits.count]).toEqual([['late gets not_leader'], 0])
})

test('a new leader counts the rest of an unrenewed TTL', () => {
  const leftMs = 500
  const fixture = new Fixture()
  const first = fixture.acquire()
  fixture.advance(600)
  fixture.changeLeader(10 * TTL)
  fixture.advance(leftMs - 100)
  expect(fixture.holder).toBe(first)
  fixture.advance(100)
  expect(fixture.holder).toBe(0)
})

test('a renewal cancels earlier checkpoints, even those that are applied after it', () => {
  const fixture = new Fixture()
  const first = fixture.acquire()
  fixture.advance(900)
  fixture.renew(first)
  expect(fixture.proposed).toHaveLength(2)
  for (const checkpoint of fixture.proposed) fixture.run(checkpoint)
  expect(fixture.leftMs).toBe(TTL)
  fixture.changeLeader()
  expect(fixture.leftMs).toBe(TTL)
})

test('a leader that cannot commit makes one checkpoint, which its successor applies', () => {
  const fixture = new Fixture()
  fixture.acquire()
  fixture.isStalled = true
  fixture.advance(900)
  fixture.changeLeader()
  expect(fixture.proposed).toHaveLength(1)
  fixture.run(fixture.proposed[0] as Operation)
  expect(fixture.leftMs).toBe(500)
})

test.each([
  ['no poll', 300, false, 700],
  ['a poll', 300, true, TTL],
  ['a poll but no renewal', 600, true, 400]
])('the grant to a waiter with %s', (_, waitMs, isPolling, leftMs) => {
  const fixture = new Fixture()
  const token = fixture.acquire()
  const ticket = fixture.acquire()
  if (isPolling) fixture.await(ticket, 'waiter')
  fixture.advance(waitMs)
  fixture.run({ type: 'release', ...LOCK, token })
  expect(fixture.leftMs).toBe(leftMs)
})

test('a malformed lock request is rejected', () => {
  const fixture = new Fixture()
  const replies: string[] = []
  const responder: Responder = {
    respond: ({ code }) => void replies.push(code),
    isExpired: () => false
  }
  fixture.waits.view(Uint8Array.of(7), responder)
  fixture.waits.awaitGrant(Uint8Array.of(0, 1, 107), responder)
  expect(replies).toEqual(['invalid_argument', 'invalid_argument'])
})

test('time in which the leader rejects renewals, as during a merge, does not count', () => {
  const fixture = new Fixture()
  const token = fixture.acquire()
  fixture.mayServe = false
  fixture.advance(2 * TTL)
  fixture.mayServe = true
  fixture.advance(TTL / 2)
  expect(fixture.holder).toBe(token)
  fixture.advance(TTL)
  expect(fixture.holder).toBe(0)
})

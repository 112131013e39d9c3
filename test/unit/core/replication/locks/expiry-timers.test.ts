import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { LOCK_BATCH_MAX } from '../../../../../src/base/protocol/limits.ts'
import { LockTimers } from '../../../../../src/core/replication/locks/expiry-timers.ts'
import type { LockEntry } from '../../../../../src/core/state/locks/locks.ts'

// A lock entry expires after a full TTL without renewal. Pauses of the leader do not count.

const LOCK = { isInternal: false, key: utf8('k') }
const TICK = 100

const lockEntry = (ticket: number, ttlMs: number): LockEntry => {
  return { ticket, token: 0, shared: false, owner: '', ttlMs, renewals: 0, since: 0 }
}

class Fixture {
  readonly timers = new LockTimers()
  now = 0

  /** Ticks up to the time `until` and returns the expiries as ticket@time. */
  runTo(until: number): string[] {
    const expired: string[] = []
    while (this.now < until) {
      this.now += TICK
      for (const { number } of this.timers.takeDue(this.now)) expired.push(`${number}@${this.now}`)
    }
    return expired
  }
}

test('an entry is due after its TTL, and again until its timer is stopped', () => {
  const fixture = new Fixture()
  const [a, b] = [lockEntry(1, 1_000), lockEntry(2, 250)]
  fixture.timers.start(LOCK, a, 0)
  fixture.timers.start(LOCK, b, 0)
  expect([fixture.timers.remainingMs(a, 400), fixture.timers.remainingMs(b, 400)]).toEqual([600, 0])
  expect(fixture.runTo(900)).toEqual(['2@300', '2@800'])
  fixture.timers.stop(b)
  expect(fixture.runTo(1_400)).toEqual(['1@1000'])
  fixture.timers.stop(a)
  expect(fixture.runTo(5_000)).toEqual([])
})

test('a renewal restarts the timer with the new TTL', () => {
  const fixture = new Fixture()
  const a = lockEntry(1, 1_000)
  fixture.timers.start(LOCK, a, 0)
  expect(fixture.runTo(900)).toEqual([])
  a.renewals++
  a.ttlMs = 500
  fixture.timers.start(LOCK, a, fixture.now)
  expect(fixture.runTo(1_300)).toEqual([])
  expect(fixture.runTo(1_500)).toEqual(['1@1400'])
})

test('an expiry names the token or ticket, and the renewal count; waiters come first', () => {
  const timers = new LockTimers()
  const [a, b] = [lockEntry(1, 100), lockEntry(2, 100)]
  Object.assign(a, { token: 9, renewals: 4 })
  timers.start(LOCK, a, 0)
  timers.start({ ...LOCK, isInternal: true }, b, 0)
  expect(timers.takeDue(100)).toEqual([
    { ...LOCK, isInternal: true, number: 2, renewals: 0 },
    { ...LOCK, number: 9, renewals: 4 }
  ])
})

test('a pause of the leader extends the timers', () => {
  const fixture = new Fixture()
  const a = lockEntry(1, 1_000)
  fixture.timers.start(LOCK, a, 0)
  expect(fixture.runTo(500)).toEqual([])
  fixture.now += 60_000
  expect(fixture.runTo(fixture.now + 400)).toEqual([])
  expect(fixture.runTo(fixture.now + 300)).toEqual([`1@${61_000}`])
})

test('entries still expire if every tick is late', () => {
  const fixture = new Fixture()
  fixture.timers.start(LOCK, lockEntry(1, 1_000), 0)
  fixture.timers.takeDue(0)
  while (fixture.timers.takeDue(fixture.now).length === 0 && fixture.now < 60_000)
    fixture.now += 400
  expect(fixture.now).toBeGreaterThanOrEqual(1_000)
  expect(fixture.now).toBeLessThan(5_000)
})

test('expiries that do not fit into one command are due at the next tick', () => {
  const timers = new LockTimers()
  const count = LOCK_BATCH_MAX + 10
  for (let i = 1; i <= count; i++) timers.start(LOCK, lockEntry(i, 100), 0)
  const first = timers.takeDue(100)
  const second = timers.takeDue(200)
  expect([first.length, second.length]).toEqual([LOCK_BATCH_MAX, 10])
  expect(new Set([...first, ...second].map(({ number }) => number)).size).toBe(count)
})

/** Ticks up to `until` and returns the times of the checkpoints. */
function checkpointTimes(timers: LockTimers, until: number): number[] {
  const times: number[] = []
  for (let now = TICK; now <= until; now += TICK) {
    timers.takeDue(now)
    for (const _ of timers.takeCheckpoints(now)) times.push(now)
  }
  return times
}

test('checkpoints begin after half of the TTL, and end with it', () => {
  const timers = new LockTimers()
  timers.start(LOCK, lockEntry(1, 10_000), 0)
  expect(checkpointTimes(timers, 12_000)).toEqual([5_000, 6_000, 7_000, 8_000, 9_000])
})

test('a new leader makes checkpoints at once, at growing intervals', () => {
  const timers = new LockTimers()
  timers.resume(LOCK, lockEntry(1, 30_000), 0)
  expect(checkpointTimes(timers, 11_000)).toEqual([300, 600, 1_100, 2_100, 4_100, 7_100, 10_100])
})

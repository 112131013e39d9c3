import { expect, test } from 'vitest'
import { GroupClock } from '../../../../../src/core/replication/time/group-clock.ts'

// Group time never stops, never goes back, and jumps only to a reliable clock.

const START = 1_700_000_000_000
const DAY_MS = 86_400_000

function fixture(time: number): {
  group: GroupClock
  at: { monotonic: number; wall: number; isWaiting: boolean }
} {
  const at = { monotonic: 0.5, wall: START, isWaiting: false }
  const trusted = {
    now: () => at.wall,
    isKnown: true,
    get isWaiting() {
      return at.isWaiting
    }
  }
  const clock = { monotonic: () => at.monotonic, wall: () => -1 }
  return { group: new GroupClock(clock, trusted, time), at }
}

test('a group that is behind jumps to a reliable clock', () => {
  const { group } = fixture(START - 3 * DAY_MS)
  expect(group.now()).toBe(START)
})

test('a follower continues from the time of an applied entry', () => {
  const { group, at } = fixture(0)
  at.isWaiting = true
  group.observe(START - 100)
  at.monotonic += 250
  expect(group.now()).toBe(START + 150)
})

test('while the node waits for the time, only elapsed time counts', () => {
  const { group, at } = fixture(START)
  at.isWaiting = true
  at.wall = START + DAY_MS
  at.monotonic += 250
  expect(group.now()).toBe(START + 250)
  at.wall = START - DAY_MS
  at.monotonic += 250
  expect(group.now()).toBe(START + 500)
})

test('a group ahead of the clock slows down until they agree, at any step size', () => {
  const { group, at } = fixture(START + 100)
  let last = group.now()
  expect(last).toBe(START + 100)
  for (let i = 0; i < 5_000; i++) {
    at.monotonic += 0.1
    at.wall = START + Math.floor(at.monotonic)
    const now = group.now()
    expect(now).toBeGreaterThanOrEqual(last)
    last = now
  }
  expect(last).toBe(START + 100 + 450)
  at.monotonic += 1_000
  at.wall += 1_000
  expect(group.now()).toBe(at.wall)
})

test('time continues from an entry that is far in the future', () => {
  const { group, at } = fixture(START)
  group.observe(START + 365 * DAY_MS)
  at.monotonic += 1_000
  at.wall += 1_000
  expect(group.now()).toBe(START + 365 * DAY_MS + 900)
  group.observe(START)
  expect(group.now()).toBe(START + 365 * DAY_MS + 900)
})

test('time advances between entries without a reliable clock', () => {
  const { group, at } = fixture(START)
  at.isWaiting = true
  group.observe(START + 50)
  at.monotonic += 2_000
  group.observe(START + 60)
  expect(group.now()).toBe(START + 2_050)
})

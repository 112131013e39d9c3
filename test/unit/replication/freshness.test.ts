import { expect, test } from 'vitest'
import { StalenessTracker } from '../../../src/replication/group-clock.ts'

// Goal: a state counts as current from the moment of asking, once it has what the leader told.

test('nothing is known before somebody was asked', () => {
  expect(new StalenessTracker().currentAt(7)).toBe(Number.NEGATIVE_INFINITY)
})

test('what is applied counts at once, from when it was asked', () => {
  const staleness = new StalenessTracker()
  staleness.record(100, 7, 7)
  expect(staleness.currentAt(7)).toBe(100)
})

test('what is not applied yet counts when it is, and not a moment earlier', () => {
  const staleness = new StalenessTracker()
  staleness.record(100, 7, 7)
  staleness.record(200, 9, 7)
  expect(staleness.currentAt(8)).toBe(100)
  expect(staleness.currentAt(9)).toBe(200)
})

test('a replica that always lags still gets on', () => {
  const staleness = new StalenessTracker()
  for (let round = 1; round <= 10; round++) staleness.record(round * 100, round + 5, round)
  // Told at 100: index 6. What was told meanwhile waited for nothing.
  expect(staleness.currentAt(6)).toBeGreaterThanOrEqual(100)
  expect(staleness.currentAt(15)).toBeGreaterThanOrEqual(600)
})

test('answers that come late or twice set nothing back', () => {
  const staleness = new StalenessTracker()
  staleness.record(200, 8, 8)
  staleness.record(100, 7, 8)
  staleness.record(200, 8, 8)
  expect(staleness.currentAt(8)).toBe(200)
})

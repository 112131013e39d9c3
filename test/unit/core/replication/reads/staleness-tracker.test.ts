import { expect, test } from 'vitest'
import { StalenessTracker } from '../../../../../src/core/replication/reads/staleness-tracker.ts'

// A state counts as current from the time of a query once it reaches the reported index.

test('staleness is unknown before the first report', () => {
  expect(new StalenessTracker().currentAt(7)).toBe(Number.NEGATIVE_INFINITY)
})

test('a report of an applied index counts from the time of the query', () => {
  const staleness = new StalenessTracker()
  staleness.record(100, 7, 7)
  expect(staleness.currentAt(7)).toBe(100)
})

test('a report of a higher index counts only once that index is applied', () => {
  const staleness = new StalenessTracker()
  staleness.record(100, 7, 7)
  staleness.record(200, 9, 7)
  expect(staleness.currentAt(8)).toBe(100)
  expect(staleness.currentAt(9)).toBe(200)
})

test('a replica that always lags still makes progress', () => {
  const staleness = new StalenessTracker()
  for (let round = 1; round <= 10; round++) staleness.record(round * 100, round + 5, round)
  // The report at time 100 has index 6. Further reports are dropped until it is applied.
  expect(staleness.currentAt(6)).toBeGreaterThanOrEqual(100)
  expect(staleness.currentAt(15)).toBeGreaterThanOrEqual(600)
})

test('late and duplicate reports do not increase staleness', () => {
  const staleness = new StalenessTracker()
  staleness.record(200, 8, 8)
  staleness.record(100, 7, 8)
  staleness.record(200, 8, 8)
  expect(staleness.currentAt(8)).toBe(200)
})

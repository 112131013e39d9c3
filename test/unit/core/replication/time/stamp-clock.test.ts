import { expect, test } from 'vitest'
import { StampClock } from '../../../../../src/core/replication/time/stamp-clock.ts'

function clockOf(trusted: { readonly isWaiting: boolean }, time = 9): StampClock {
  return new StampClock({
    trusted: { ...trusted, isKnown: false, now: () => time },
    clusterVersion: () => 5,
    map: () => undefined
  })
}

test('without history, the stamp of a node counts, and that of a client does not', () => {
  const clock = clockOf({ isWaiting: false })
  clock.observeClient(9_500)
  expect(clock.headAt(1)).toEqual({ time: 1, stamp: 9_000, clusterVersion: 5 })
  clock.observe(9_500)
  expect(clock.headAt(1).stamp).toBe(9_501)
})

test('a node that waits for the cluster time does not stamp by its wall clock', () => {
  const clock = clockOf({ isWaiting: true })
  clock.observe(70)
  expect(clock.next()).toBe(71)
})

test('stamps still rise after a clock has shown the year 9999', () => {
  const clock = clockOf({ isWaiting: false }, Date.UTC(9999, 0))
  clock.observe(clock.next())
  expect(clock.next()).toBeGreaterThan(clock.highest)
})

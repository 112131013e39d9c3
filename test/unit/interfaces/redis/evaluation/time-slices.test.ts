import { expect, test } from 'vitest'
import { TimeSlices } from '../../../../../src/interfaces/redis/evaluation/time-slices.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

/** Submits evaluations of these durations at once, and returns the length of the breaks so far. */
function breaksBefore(durationsMs: readonly number[], isKnown = false): number[] {
  const sim = new Simulator('time slices')
  let busyMs = 0
  const clock = { monotonic: () => sim.now + busyMs, wall: () => 0 }
  const slices = new TimeSlices(clock, sim.spawn('node').timers)
  const breaks: number[] = []
  for (const [i, ms] of durationsMs.entries()) {
    const evaluate = (): void => {
      breaks[i] = Math.round(sim.now)
      busyMs += ms
    }
    slices.run(evaluate, () => isKnown && ms >= 400)
  }
  sim.runUntil(10_000)
  return breaks
}

test('short evaluations run at once, and slow ones are followed by a break', () => {
  expect(breaksBefore([1, 1, 1])).toEqual([0, 0, 0])
  expect(breaksBefore([400, 400, 40, 40, 1])).toEqual([0, 100, 200, 200, 220])
})

test('short evaluations overtake those that are known to be slow, but cannot starve them', () => {
  expect(breaksBefore([400, 400, 400, 1], true)).toEqual([0, 100, 200, 100])
  expect(breaksBefore([400, 400, 400, 80, 80], true)).toEqual([0, 140, 240, 100, 120])
})

test('large replies are spread over turns, and small ones overtake them', () => {
  const sim = new Simulator('large replies')
  const { clock, timers } = sim.spawn('node')
  const slices = new TimeSlices(clock, timers)
  const order: string[] = []
  for (const name of ['large 1', 'large 2', 'large 3', 'small']) {
    const isLarge = name !== 'small'
    const evaluate = (): void => {
      order.push(name)
      if (isLarge) slices.spend(1024 * 1024)
    }
    slices.run(evaluate, () => isLarge)
  }
  expect(order).toEqual(['large 1'])
  sim.runUntil(1_000)
  expect(order).toEqual(['large 1', 'small', 'large 2', 'large 3'])
})

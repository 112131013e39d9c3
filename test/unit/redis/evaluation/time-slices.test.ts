import { expect, test } from 'vitest'
import { TimeSlices } from '../../../../src/redis/evaluation/time-slices.ts'
import { Simulator } from '../../../../src/simulation/simulator.ts'

/** Submits evaluations of these durations at once, and returns the length of the breaks so far. */
function breaksBefore(durationsMs: readonly number[]): number[] {
  const sim = new Simulator('time slices')
  let busyMs = 0
  const clock = { monotonic: () => sim.now + busyMs, wall: () => 0 }
  const slices = new TimeSlices(clock, sim.spawn('node').timers)
  const breaks: number[] = []
  for (const ms of durationsMs) {
    slices.run(() => {
      breaks.push(Math.round(sim.now))
      busyMs += ms
    })
  }
  sim.runUntil(10_000)
  return breaks
}

test('short evaluations run at once, and slow ones are followed by a break', () => {
  expect(breaksBefore([1, 1, 1])).toEqual([0, 0, 0])
  expect(breaksBefore([400, 400, 40, 40, 1])).toEqual([0, 100, 200, 200, 220])
})

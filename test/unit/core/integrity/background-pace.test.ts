import { expect, test } from 'vitest'
import { createPause, type Urgency } from '../../../../src/core/integrity/background-pace.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

/** Counts the steps of a check in a minute. `otherLoad` is the share of the thread in between. */
function countSteps(stepMs: number, otherLoad: number, urgency: Urgency = 'routine'): number {
  const sim = new Simulator('pace')
  const process = sim.spawn('node')
  const { clock, timers } = process
  const pause = createPause(
    {
      clock,
      timers,
      busyMs: () => process.busyMs(),
      isClosed: () => false
    },
    urgency
  )
  let steps = 0
  const step = (): void => {
    steps++
    process.setUtilization(1)
    timers.after(stepMs, () => {
      process.setUtilization(otherLoad)
      pause(step)
    })
  }
  step()
  sim.runUntil(60_000)
  return steps
}

test('a check does not take its own work for load', () => {
  expect(countSteps(20, 0)).toBeGreaterThan(1_400)
})

test.each([2, 20])('steps of %d ms take under 4 percent of a busy thread', (stepMs) => {
  expect(countSteps(stepMs, 1) * stepMs).toBeLessThan(0.04 * 60_000)
})

test('a check with slow steps goes on under full load', () => {
  expect(countSteps(500, 1)).toBeGreaterThanOrEqual(39)
})

test('a check for which the cluster waits keeps its pace under full load', () => {
  expect(countSteps(20, 1, 'awaited')).toBe(countSteps(20, 0))
})

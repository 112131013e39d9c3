import { expect, test } from 'vitest'
import { Utilization } from '../../../../src/base/platform/utilization.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

function measured(rate = 1) {
  const sim = new Simulator('utilization')
  const process = sim.spawn('node', rate)
  const utilization = new Utilization(() => process.busyMs())
  const sampleAt = (time: number): number => {
    sim.runUntil(time)
    utilization.sample(process.clock.monotonic())
    return utilization.latest
  }
  return { process, sampleAt }
}

test.each([1, 2])('utilization covers the last interval of a clock with the rate %d', (rate) => {
  const { process, sampleAt } = measured(rate)
  process.setUtilization(0.75)
  expect([100, 200, 200].map(sampleAt)).toEqual([0, 0.75, 0.75])
  process.setUtilization(0.25)
  expect(sampleAt(500)).toBe(0.25)
})

test('a slow process is busy for the cost of its events', () => {
  const { process, sampleAt } = measured()
  process.slow(40, 1_000)
  for (let i = 0; i < 3; i++) process.timers.soon(() => {})
  expect([0, 100, 200, 300].map(sampleAt)).toEqual([0, 1, 0.2, 0])
})

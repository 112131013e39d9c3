import { expect, test } from 'vitest'
import type { MeasureUsage } from '../../../../../src/base/platform/resource-usage.ts'
import { newCall } from '../../../../../src/client/redis/call.ts'
import { InlineLimit } from '../../../../../src/interfaces/redis/evaluation/inline-limit.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

test.each([
  ['SET', 7_000_000, false],
  ['SET', 1_000, true],
  ['EVAL', 7_000_000, true]
])('%s with %i bytes leaves the event loop after 100 ms: %s', (name, bytes, isExceeded) => {
  const sim = new Simulator('inline')
  const { clock } = sim.spawn('node')
  const measure = (() => ({ cpuMs: sim.now })) as MeasureUsage
  const limit = new InlineLimit({ clock, measure }, 1, newCall(0, [[name, 'x'.repeat(bytes)]], ''))
  for (const ms of [10, 90]) {
    expect(limit.isExceeded(0)).toBe(false)
    sim.runUntil(sim.now + ms)
  }
  expect(limit.isExceeded(0)).toBe(isExceeded)
})

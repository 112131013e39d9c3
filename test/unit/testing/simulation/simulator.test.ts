import { expect, test } from 'vitest'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

test('a slow process runs its events in order and delays no other process', () => {
  const sim = new Simulator('slow')
  const [slow, other] = [sim.spawn('slow'), sim.spawn('other')]
  const seen: string[] = []
  const note = (what: string) => () => seen.push(`${what} at ${sim.now}`)
  slow.slow(10, 25)
  for (let i = 0; i < 4; i++) slow.timers.after(1 + i, note(`slow ${i}`))
  other.timers.after(5, note('other'))
  sim.runUntil(100)
  // The third event started while the process was slow, so the fourth had to wait.
  expect(seen).toEqual([
    'slow 0 at 1',
    'other at 5',
    'slow 1 at 11',
    'slow 2 at 21',
    'slow 3 at 31'
  ])
  seen.length = 0
  slow.timers.after(1, note('fast'))
  slow.timers.after(2, note('fast'))
  sim.runUntil(200)
  expect(seen).toEqual(['fast at 101', 'fast at 102'])
})

test('pause, cancel and kill apply to the backlog of a slow process', () => {
  const sim = new Simulator('slow and paused')
  const process = sim.spawn('slow')
  const seen: number[] = []
  const note = (): void => void seen.push(sim.now)
  process.slow(10, 1_000)
  process.timers.after(1, note)
  process.timers.after(2, note)
  const cancel = process.timers.after(3, note)
  process.timers.after(4, note)
  sim.runUntil(5)
  cancel()
  process.pause(50)
  sim.runUntil(40)
  expect(seen).toEqual([1])
  sim.runUntil(58)
  expect(seen).toEqual([1, 55])
  process.end()
  sim.runUntil(1_000)
  expect(seen).toEqual([1, 55])
})

test('clocks and timers follow the rate of their process', () => {
  const sim = new Simulator('rates')
  const fast = sim.spawn('fast', 1.1)
  const slow = sim.spawn('slow', 0.9)
  const seen: string[] = []
  for (const process of [fast, slow]) {
    const began = process.clock.monotonic()
    process.timers.after(99, () => {
      expect(process.clock.monotonic() - began).toBeGreaterThanOrEqual(99)
      seen.push(`${process.name} ${Math.round(sim.now)}`)
    })
  }
  sim.runUntil(1_000)
  expect(seen).toEqual(['fast 90', 'slow 110'])
  expect(fast.clock.wall() - slow.clock.wall()).toBe(200)
})

test('isPausedFor compares with the remaining pause', () => {
  const process = new Simulator('sleep').spawn('a')
  process.pause(100)
  expect([process.paused, process.isPausedFor(99), process.isPausedFor(100)]).toEqual([
    true,
    true,
    false
  ])
})

test('detects a livelock, whether or not time advances', () => {
  for (const pauseMs of [0, 0.0005]) {
    const sim = new Simulator('storm')
    const process = sim.spawn('spinner')
    const again = (): void => void sim.schedule(process, pauseMs, 'again', again)
    again()
    expect(() => sim.runUntil(10_000)).toThrow('livelock: 100001 steps from 0.000 to')
  }
  const sim = new Simulator('busy')
  const process = sim.spawn('worker')
  const again = (): void => void sim.schedule(process, 0.002, 'again', again)
  again()
  sim.runUntil(300)
  expect(sim.events).toBeGreaterThan(149_000)
})

import { expect, test } from 'vitest'
import { SuspendAwareClock } from '../../../../src/base/platform/suspensions.ts'

const HOUR_MS = 3_600_000

class Machine {
  running = 100
  wall = 1_700_000_000_000
  uptime = 500_000
  reads = 0
  readonly clock: SuspendAwareClock

  constructor(hasUptime = true) {
    const uptime = (): number => {
      this.reads++
      return Math.floor(this.uptime / 10) * 10
    }
    this.clock = new SuspendAwareClock({
      running: () => this.running,
      wall: () => this.wall,
      uptime: hasUptime ? uptime : undefined
    })
  }

  run(ms: number): void {
    this.running += ms
    this.suspend(ms)
  }

  suspend(ms: number): void {
    this.wall += ms
    this.uptime += ms
  }

  /** Whole ms since the beginning. */
  get elapsed(): number {
    return Math.round(this.clock.elapsed() - 100)
  }
}

test('a suspension counts as soon as the process runs again', () => {
  const machine = new Machine()
  machine.run(1_000)
  expect(machine.elapsed).toBe(1_000)
  machine.suspend(HOUR_MS)
  machine.run(10)
  expect(machine.elapsed).toBe(HOUR_MS + 1_010)
  machine.run(2_000)
  expect(machine.elapsed).toBe(HOUR_MS + 3_010)
})

test('setting the wall clock does not change elapsed time', () => {
  const machine = new Machine()
  for (const ms of [HOUR_MS, -HOUR_MS, 700, -HOUR_MS]) {
    machine.wall += ms
    machine.run(1_000)
    machine.clock.elapsed()
  }
  expect(machine.elapsed).toBe(4_000)
})

test('setting the wall clock during a suspension adds no extra time', () => {
  const machine = new Machine()
  machine.suspend(60_000)
  machine.wall += HOUR_MS
  machine.run(10)
  expect(machine.elapsed).toBe(60_010)
})

test('separate jumps of uptime and wall clock are not a suspension', () => {
  const machine = new Machine()
  machine.uptime += 1_000 * HOUR_MS
  for (let i = 0; i < 11; i++) {
    machine.run(1_000)
    expect(machine.elapsed).toBe((i + 1) * 1_000)
  }
  machine.wall += HOUR_MS
  machine.run(1_000)
  expect(machine.elapsed).toBe(12_000)
})

test('the uptime is read at most every ten seconds', () => {
  const machine = new Machine()
  const before = machine.reads
  for (let i = 0; i < 60_000; i++) {
    machine.run(1)
    machine.clock.elapsed()
  }
  expect(machine.reads - before).toBeLessThanOrEqual(6)
})

test('without an uptime, a forward jump counts as a suspension', () => {
  const machine = new Machine(false)
  machine.wall += HOUR_MS
  machine.run(10)
  expect(machine.elapsed).toBe(HOUR_MS + 10)
  machine.wall -= HOUR_MS
  machine.run(10)
  expect(machine.elapsed).toBe(HOUR_MS + 20)
})

import { expect, test } from 'vitest'
import type { MachineBoot } from '../../../../../src/base/platform/clock.ts'
import { machineBoot } from '../../../../../src/base/platform/system.ts'
import { ClockRecord } from '../../../../../src/core/local-replicas/records/clock-record.ts'
import { ClusterClock, type InitialTime } from '../../../../../src/core/mesh/time/cluster-clock.ts'

// Goal: cluster time continues correctly across restarts.

const START = 1_700_000_000_000
const HOUR_MS = 3_600_000

class Machine {
  wall = START
  running = 0
  boot: MachineBoot | undefined = { id: 7, uptimeAtStartMs: 0 }
  value: Uint8Array | undefined
  readonly clock = { monotonic: () => this.running, wall: () => this.wall }
  readonly store = { get: () => this.value }

  run(ms: number): void {
    this.running += ms
    this.wall += ms
  }

  record(): ClockRecord {
    return new ClockRecord(this.store, this.clock, this.boot)
  }

  /** Runs a process for 5 s, steps the wall clock, and stores the record. */
  process(stepMs: number): void {
    const record = this.record()
    const time = new ClusterClock(this.clock, record.initialTime())
    // On a new disk the time is not stored until it is confirmed.
    expect(record.isStale(time)).toBe(false)
    time.tick()
    expect(record.isStale(time)).toBe(this.value === undefined)
    this.value = record.write(time).value
    expect(record.isStale(time)).toBe(false)
    this.run(5_000)
    expect(record.isStale(time)).toBe(false)
    this.wall += stepMs
    expect(record.isStale(time)).toBe(Math.abs(stepMs) > 500)
    this.value = record.write(time).value
  }

  start(): InitialTime {
    return this.record().initialTime()
  }
}

test('starts from the wall clock if there is no record', () => {
  expect(new Machine().start()).toEqual({ time: START, stepMs: 0, isNew: true })
})

test('measures downtime by uptime, ignoring wall clock steps', () => {
  const machine = new Machine()
  machine.process(HOUR_MS)
  machine.run(60_000)
  expect(machine.start()).toEqual({ time: START + 65_000, stepMs: 0 })
  machine.wall -= 3 * HOUR_MS
  expect(machine.start()).toEqual({ time: START + 65_000, stepMs: -3 * HOUR_MS })
})

test('measures downtime by the wall clock after a reboot', () => {
  const machine = new Machine()
  machine.process(HOUR_MS)
  machine.run(60_000)
  machine.boot = { id: 8, uptimeAtStartMs: 0 }
  expect(machine.start()).toEqual({
    time: START + 65_000,
    stepMs: 0,
    beforeReboot: START + 5_000
  })
  // The same applies if a container resets the uptime or the boot id is unknown.
  machine.boot = { id: 7, uptimeAtStartMs: -machine.running }
  expect(machine.start().time).toBe(START + 65_000)
  machine.boot = undefined
  expect(machine.start().time).toBe(START + 65_000)
})

test('never starts before the stored time', () => {
  const machine = new Machine()
  machine.process(0)
  machine.boot = { id: 8, uptimeAtStartMs: 0 }
  machine.wall = 1_000
  expect(machine.start()).toEqual({
    time: START + 5_000,
    stepMs: 0,
    beforeReboot: START + 5_000
  })
})

test('Linux provides a boot id and the uptime', ({ skip }) => {
  const boot = machineBoot()
  if (boot === undefined) return skip('this system has no boot id')
  expect(boot.id).toBeGreaterThan(0)
  expect(Number.isSafeInteger(boot.id)).toBe(true)
  expect(boot.uptimeAtStartMs).toBeGreaterThan(0)
  expect(machineBoot()).toEqual(boot)
})

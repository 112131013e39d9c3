import { expect, test } from 'vitest'
import type { MachineBoot } from '../../../../src/platform/clock.ts'
import { machineBoot } from '../../../../src/platform/system.ts'
import { ClusterClock, type InitialTime } from '../../../../src/server/cluster/cluster-clock.ts'
import { ClockRecord } from '../../../../src/server/data/clock-record.ts'

// Goal: the next process goes on with the time of the last one, as far as anything tells how long
// none ran.

const START = 1_700_000_000_000
const HOUR_MS = 3_600_000

/** A machine, its clocks and its store. */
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

  /** A process that runs until the clock is set, and a little longer. */
  process(stepMs: number): void {
    const record = this.record()
    const time = new ClusterClock(this.clock, record.initialTime())
    // What a new disk begins with counts only once the node is sure of it.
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

test('without a note it begins with the wall clock', () => {
  expect(new Machine().start()).toEqual({ time: START, stepMs: 0, isNew: true })
})

test('it goes on by the uptime, whatever the clock was set to before or meanwhile', () => {
  const machine = new Machine()
  machine.process(HOUR_MS)
  machine.run(60_000)
  expect(machine.start()).toEqual({ time: START + 65_000, stepMs: 0 })
  machine.wall -= 3 * HOUR_MS
  expect(machine.start()).toEqual({ time: START + 65_000, stepMs: -3 * HOUR_MS })
})

test('after a start of the machine it goes by the wall clock, as far off as before', () => {
  const machine = new Machine()
  machine.process(HOUR_MS)
  machine.run(60_000)
  machine.boot = { id: 8, uptimeAtStartMs: 0 }
  expect(machine.start()).toEqual({ time: START + 65_000, stepMs: 0, isGuess: false })
  // In a container whose uptime begins again, or where nothing tells one start from another.
  machine.boot = { id: 7, uptimeAtStartMs: -machine.running }
  expect(machine.start().time).toBe(START + 65_000)
  machine.boot = undefined
  expect(machine.start().time).toBe(START + 65_000)
})

test('a clock that begins behind what the cluster has had is known to be wrong', () => {
  const machine = new Machine()
  machine.process(0)
  machine.boot = { id: 8, uptimeAtStartMs: 0 }
  machine.wall = 1_000
  expect(machine.start()).toEqual({ time: START + 5_000, stepMs: 0, isGuess: true })
})

test('Linux tells its start and how long ago it was', ({ skip }) => {
  const boot = machineBoot()
  if (boot === undefined) return skip('this system does not tell')
  expect(boot.id).toBeGreaterThan(0)
  expect(Number.isSafeInteger(boot.id)).toBe(true)
  expect(boot.uptimeAtStartMs).toBeGreaterThan(0)
  expect(machineBoot()).toEqual(boot)
})

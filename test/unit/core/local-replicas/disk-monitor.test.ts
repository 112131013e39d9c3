import { expect, test } from 'vitest'
import { DiskFault } from '../../../../src/base/platform/disk.ts'
import { DiskMonitor } from '../../../../src/core/local-replicas/disk-monitor.ts'
import { NODE_LIMITS } from '../../../../src/core/runtime/limits.ts'
import { SimulatedDisk } from '../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../../../src/testing/simulation/state-store.ts'

// Goal: the disk level follows the free space, with hysteresis.

const MIB = 1024 * 1024
const LIMITS = {
  ...NODE_LIMITS,
  diskLowBytes: 8 * MIB,
  diskFullBytes: 2 * MIB,
  diskReserveBytes: MIB,
  flushOverheadBytes: MIB
}

function openMonitor(reserve = MIB) {
  const sim = new Simulator('room')
  const disk = new SimulatedDisk(sim, 'disk')
  const store = new SimulatedStore(sim, 'store')
  const process = sim.spawn('first')
  disk.attach(process)
  store.attach(process)
  const faults: Error[] = []
  const monitor = new DiskMonitor({
    self: 'me',
    disk,
    store,
    random: process.random,
    limits: { ...LIMITS, diskReserveBytes: reserve },
    fatal: (fault) => faults.push(fault),
    reportOf: () => ({})
  })
  /** Sets the free space excluding the reserve, and returns the new level. */
  const setFreeMib = (mib: number): string => {
    disk.bytesMax = reserve + mib * MIB
    monitor.tick()
    return monitor.level
  }
  return { disk, store, monitor, faults, setFreeMib }
}

test('a level starts at its threshold and ends only well above it', () => {
  const { setFreeMib, monitor } = openMonitor(0)
  expect(setFreeMib(8)).toBe('ok')
  expect(monitor.isLow).toBe(false)
  expect(setFreeMib(7.9)).toBe('low')
  expect(setFreeMib(9.9)).toBe('low')
  expect(setFreeMib(2)).toBe('low')
  expect(setFreeMib(1.9)).toBe('full')
  expect(setFreeMib(2.4)).toBe('full')
  expect(setFreeMib(2.5)).toBe('low')
  expect(setFreeMib(10)).toBe('ok')
  expect(setFreeMib(1)).toBe('full')
  expect(setFreeMib(10)).toBe('ok')
})

test('the fuller of two file systems counts', () => {
  const { store, setFreeMib, monitor } = openMonitor(0)
  expect(setFreeMib(100)).toBe('ok')
  store.bytesMax = 5 * MIB
  expect(setFreeMib(100)).toBe('low')
  expect(monitor.usableBytes).toBe(5 * MIB)
})

test('filling or releasing the reserve does not change the level', () => {
  const { disk, setFreeMib, monitor } = openMonitor()
  disk.bytesMax = 40 * MIB
  for (let i = 0; i < 40; i++) setFreeMib(12)
  expect(monitor.reserve.reservedBytes).toBe(MIB)
  expect(monitor.usableBytes).toBe(12 * MIB)
  expect(setFreeMib(3)).toBe('low')
  expect(monitor.usableBytes).toBe(3 * MIB)
  disk.bytesMax = MIB
  monitor.disk.open('log').append(new Uint8Array(1_000))
  expect(monitor.reserve.reservedBytes).toBeLessThan(MIB)
  expect(monitor.usableBytes).toBe(0)
  // The reserve is refilled only when the level is `ok` again.
  const { reservedBytes } = monitor.reserve
  expect(setFreeMib(9)).toBe('low')
  expect(monitor.reserve.reservedBytes).toBe(reservedBytes)
  expect(setFreeMib(11)).toBe('ok')
  expect(monitor.reserve.reservedBytes).toBeGreaterThan(reservedBytes)
})

test('a write that uses the reserve sets the level to full immediately', () => {
  const { disk, setFreeMib, monitor } = openMonitor()
  for (let i = 0; i < 40; i++) setFreeMib(12)
  disk.bytesMax = MIB
  monitor.disk.open('log').append(new Uint8Array(10))
  expect(monitor.level).toBe('full')
  expect(monitor.takeLevelChange()).toBe(true)
  expect(monitor.takeLevelChange()).toBe(false)
})

test('a flush that does not fit releases the reserve', () => {
  const { disk, store, setFreeMib, monitor } = openMonitor()
  for (let i = 0; i < 40; i++) setFreeMib(12)
  expect(monitor.fits(MIB)).toBe(true)
  store.bytesMax = 2.9 * MIB
  expect(monitor.fits(MIB)).toBe(false)
  disk.bytesMax = 1.5 * MIB
  expect(monitor.fits(MIB)).toBe(false)
  expect(monitor.reserve.reservedBytes).toBe(0)
  store.bytesMax = 3 * MIB
  expect(monitor.fits(MIB)).toBe(true)
})

test('the reserve makes room for a compaction, which a flush does not need', () => {
  const { disk, store, setFreeMib, monitor } = openMonitor()
  for (let i = 0; i < 40; i++) setFreeMib(12)
  store.sharedDisk = disk
  store.compactionBytes = 0.75 * MIB
  setFreeMib(1.1)
  expect(monitor.fits(0)).toBe(true)
  expect(store.space().freeBytes).toBeGreaterThanOrEqual(1.75 * MIB)
})

test('one refused write makes the disk full only until the next trial', () => {
  const { disk, setFreeMib, monitor } = openMonitor()
  for (let i = 0; i < 40; i++) setFreeMib(12)
  disk.bytesMax = MIB
  disk.overreportedBytes = 12 * MIB
  monitor.disk.open('log').append(new Uint8Array(10))
  disk.overreportedBytes = 0
  const levels = Array.from({ length: 101 }, () => setFreeMib(12))
  expect([levels[0], levels[100], monitor.reserve.reservedBytes]).toEqual(['full', 'ok', MIB])
})

test('remembers the last level that each peer reported', () => {
  const { monitor } = openMonitor(0)
  expect([monitor.levelOf('me'), monitor.levelOf('other')]).toEqual(['ok', 'ok'])
  monitor.onPeerLevel('other', 'full')
  expect([monitor.levelOf('other'), monitor.isLow]).toEqual(['full', true])
  monitor.onPeerLevel('other', 'ok')
  expect([monitor.levelOf('other'), monitor.isLow]).toEqual(['ok', false])
})

test('a write error in the reserve is fatal', () => {
  const { disk, setFreeMib, faults } = openMonitor()
  disk.failNextAppend()
  setFreeMib(20)
  expect(faults).toEqual([expect.any(DiskFault)])
})

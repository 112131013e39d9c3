import { expect, test } from 'vitest'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { DiskReserve, releaseToStart } from '../../../../../src/core/storage/disk/disk-reserve.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const WHOLE = 160 * 1024
const PIECE = WHOLE / 32
const randomBytes = (length: number): Uint8Array => new Uint8Array(length).fill(7)

function setUp(bytesMax = WHOLE): { disk: SimulatedDisk; reserve: DiskReserve } {
  const sim = new Simulator('reserve')
  const disk = new SimulatedDisk(sim, 'disk')
  disk.attach(sim.spawn('first'))
  disk.bytesMax = 10 * WHOLE
  return { disk, reserve: new DiskReserve(disk, { bytesMax, randomBytes }) }
}

function fill(reserve: DiskReserve): number {
  let pieces = 0
  for (; reserve.reservedBytes < reserve.bytesMax; pieces++) reserve.fill()
  return pieces
}

test('the reserve fills piece by piece and survives a restart', () => {
  const { disk, reserve } = setUp()
  expect(reserve.reservedBytes).toBe(0)
  expect(fill(reserve)).toBe(32)
  expect(disk.list()).toHaveLength(32)
  expect(disk.read('reserve-00', 0, 10_000)).toEqual(randomBytes(WHOLE / 32))
  const next = new DiskReserve(disk, { bytesMax: WHOLE, randomBytes })
  expect(next.reservedBytes).toBe(WHOLE)
  // A restart may configure a smaller reserve.
  expect(new DiskReserve(disk, { bytesMax: WHOLE / 2, randomBytes }).reservedBytes).toBe(WHOLE / 2)
  expect(disk.list()).toHaveLength(16)
})

test('a new reserve grows twice as fast as the log, as far as there is space', () => {
  const { disk, reserve } = setUp()
  const file = reserve.wrapDisk().open('log')
  file.append(new Uint8Array(5 * PIECE))
  reserve.fill()
  expect(reserve.reservedBytes).toBe(10 * PIECE)
  file.append(new Uint8Array(WHOLE))
  disk.bytesMax = WHOLE + 20 * PIECE
  reserve.fill()
  expect(reserve.reservedBytes).toBe(15 * PIECE)
  disk.bytesMax = 10 * WHOLE
  reserve.fill()
  expect(reserve.reservedBytes).toBe(WHOLE)
})

test('a write releases the space that it needs plus one piece', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  let released = 0
  reserve.onRelease = () => released++
  const file = reserve.wrapDisk().open('log')
  disk.bytesMax = WHOLE + PIECE + 1_000
  file.append(new Uint8Array(1_000))
  expect(reserve.reservedBytes).toBe(WHOLE)
  file.append(new Uint8Array(1))
  expect([reserve.reservedBytes, released]).toEqual([WHOLE - PIECE, 1])
  file.append(new Uint8Array(3 * PIECE))
  expect([reserve.reservedBytes, released]).toEqual([WHOLE - 4 * PIECE, 2])
  disk.bytesMax = Number.POSITIVE_INFINITY
  expect(fill(reserve)).toBe(4)
})

test('writes succeed while another process keeps filling the disk', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const wrapped = reserve.wrapDisk()
  const file = wrapped.open('log')
  let writes = 0
  for (; reserve.reservedBytes > PIECE; writes++) {
    disk.bytesMax -= disk.space().freeBytes
    file.append(new Uint8Array(100))
  }
  // Each write releases a piece for itself, and one that stays free.
  expect(writes).toBe(16)
  wrapped.replace('map', new Uint8Array(1_000))
  expect(disk.list()).toContain('map')
})

test('a write succeeds on a disk that was ample at the last measurement', () => {
  const { disk, reserve } = setUp()
  disk.bytesMax = 2 ** 31
  fill(reserve)
  const wrapped = reserve.wrapDisk()
  wrapped.space()
  disk.bytesMax = WHOLE
  wrapped.open('log').append(new Uint8Array(100))
  expect([disk.size('log'), reserve.reservedBytes]).toEqual([100, WHOLE - PIECE])
})

test('a write fails once the reserve is empty', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const file = reserve.wrapDisk().open('log')
  disk.bytesMax = WHOLE
  file.append(new Uint8Array(WHOLE))
  expect(reserve.reservedBytes).toBe(0)
  expect(() => file.append(new Uint8Array(1))).toThrow(DiskFault)
})

test('a reserve of size 0 creates no files', () => {
  const { disk, reserve } = setUp(0)
  disk.bytesMax = 0
  reserve.ensureFree(10)
  expect(disk.list()).toEqual([])
})

test('a start releases only as much of the reserve as it needs', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  releaseToStart(disk, WHOLE)
  expect(disk.list()).toHaveLength(32)
  disk.bytesMax = WHOLE + WHOLE
  releaseToStart(disk, WHOLE)
  expect(disk.list()).toHaveLength(31)
  disk.bytesMax = WHOLE
  releaseToStart(disk, WHOLE)
  expect(disk.list()).toHaveLength(0)
})

test('a write succeeds after the reserve files were deleted', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const file = reserve.wrapDisk().open('log')
  for (const name of disk.list()) if (name !== 'log') disk.remove(name)
  disk.bytesMax = 1_000
  file.append(new Uint8Array(1_000))
  expect([reserve.reservedBytes, disk.list()]).toEqual([0, ['log']])
})

test('writes use the reserve if the disk has less space than it reports', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const wrapped = reserve.wrapDisk()
  const file = wrapped.open('log')
  disk.bytesMax = WHOLE + 1_000
  disk.overreportedBytes = 1e9
  for (let i = 0; i < 20; i++) file.append(new Uint8Array(100))
  wrapped.replace('map', new Uint8Array(100))
  expect(disk.size('log')).toBe(2_000)
  expect(reserve.reservedBytes).toBe(WHOLE - 2 * PIECE)
  // The reserve remembers the discrepancy.
  expect(reserve.missingBytes).toBe(1e9)
  expect(wrapped.space().freeBytes).toBeLessThan(2 * PIECE)
})

test('filling stops if the disk has less space than it reports', () => {
  const { disk, reserve } = setUp()
  disk.bytesMax = 2.5 * PIECE
  disk.overreportedBytes = 1e9
  for (let i = 0; i < 5; i++) reserve.fill()
  expect([reserve.reservedBytes, disk.list().length]).toEqual([2 * PIECE, 2])
  expect(reserve.missingBytes).toBe(1e9 + PIECE / 2)
  disk.bytesMax = 2 * WHOLE
  reserve.retryMissing()
  expect([reserve.missingBytes, reserve.reservedBytes]).toEqual([0, WHOLE])
})

test('a trial for which no file can be created leaves the space missing', () => {
  const { disk, reserve } = setUp()
  disk.bytesMax = 10 * WHOLE
  reserve.releaseForRestart()
  disk.open = () => {
    throw new DiskFault('no inode is left', { condition: 'out-of-space' })
  }
  reserve.retryMissing()
  expect(reserve.missingBytes).toBeGreaterThan(9 * WHOLE)
})

test('a disk that reports no room for a trial is not filled by one', () => {
  const { disk, reserve } = setUp()
  disk.bytesMax = 1.5 * WHOLE
  reserve.releaseForRestart()
  disk.failNextAppend()
  expect(() => reserve.retryMissing()).not.toThrow()
})

test('the next process learns of an exit for lack of space', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  disk.bytesMax = WHOLE
  disk.overreportedBytes = 1e9
  reserve.releaseForRestart()
  const next = new DiskReserve(disk, { bytesMax: WHOLE, randomBytes })
  expect([next.reservedBytes, next.missingBytes]).toEqual([0, 1e9])
  expect(next.wrapDisk().space().freeBytes).toBeLessThan(WHOLE)
  // The quota leaves room for the reserve, and for little else.
  disk.bytesMax = 1.5 * WHOLE
  next.retryMissing()
  expect([next.reservedBytes, next.missingBytes >= 1e9]).toEqual([0, true])
  disk.bytesMax = 10 * WHOLE
  next.retryMissing()
  expect([next.missingBytes, disk.size('missing-space')]).toEqual([0, -1])
})

test('a size of 0 deletes all reserve files and nothing else', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  disk.open('log')
  releaseToStart(disk, 0)
  expect(disk.list()).toEqual(['log'])
})

test('if a piece cannot be removed, the next one is released', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  disk.bytesMax = WHOLE
  const remove = disk.remove.bind(disk)
  disk.remove = (name) => {
    if (name === 'reserve-00')
      throw new DiskFault('EBUSY: resource busy or locked', { condition: 'temporary' })
    remove(name)
  }
  reserve.ensureFree(PIECE)
  expect(disk.space().freeBytes).toBe(2 * PIECE)
  releaseToStart(disk, 0)
  expect(disk.list()).toEqual(['reserve-00'])
})

test('an append measures the disk only if the space may be short', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const wrapped = reserve.wrapDisk()
  const file = wrapped.open('log')
  const space = disk.space.bind(disk)
  let measurements = 0
  disk.space = () => {
    measurements++
    return space()
  }
  const measurementsWith = (bytesMax: number): number => {
    disk.bytesMax = bytesMax
    wrapped.space()
    measurements = 0
    for (let i = 0; i < 3; i++) file.append(new Uint8Array(10))
    return measurements
  }
  expect([2 ** 31, 2 ** 29].map(measurementsWith)).toEqual([0, 3])
})

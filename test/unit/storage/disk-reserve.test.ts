import { expect, test } from 'vitest'
import { DiskFault } from '../../../src/platform/disk.ts'
import { SimulatedDisk } from '../../../src/simulation/disk.ts'
import { World } from '../../../src/simulation/world.ts'
import { DiskReserve, releaseAll, releaseToStart } from '../../../src/storage/disk-reserve.ts'

// Goal: a file holds room while there is some, and a write that would find none gets it.

const WHOLE = 160 * 1024
const PIECE = WHOLE / 32
const randomBytes = (length: number): Uint8Array => new Uint8Array(length).fill(7)

function setUp(bytesMax = WHOLE): { disk: SimulatedDisk; reserve: DiskReserve } {
  const sim = new World('reserve')
  const disk = new SimulatedDisk(sim, 'disk')
  disk.attach(sim.life('first'))
  return { disk, reserve: new DiskReserve(disk, { bytesMax, randomBytes }) }
}

function fill(reserve: DiskReserve): number {
  let pieces = 0
  for (; reserve.reservedBytes < reserve.bytesMax; pieces++) reserve.fill()
  return pieces
}

test('it is filled piece by piece, and an earlier life may have done so', () => {
  const { disk, reserve } = setUp()
  expect(reserve.reservedBytes).toBe(0)
  expect(fill(reserve)).toBe(32)
  expect(disk.list()).toHaveLength(32)
  expect(disk.read('reserve-00', 0, 10_000)).toEqual(randomBytes(WHOLE / 32))
  const next = new DiskReserve(disk, { bytesMax: WHOLE, randomBytes })
  expect(next.reservedBytes).toBe(WHOLE)
  // The next start may want less.
  expect(new DiskReserve(disk, { bytesMax: WHOLE / 2, randomBytes }).reservedBytes).toBe(WHOLE / 2)
  expect(disk.list()).toHaveLength(16)
})

test('a write gets what it needs right before it, and no more than a piece beside it', () => {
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

test('on a disk that others fill to the last byte again and again writes succeed', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const wrapped = reserve.wrapDisk()
  const file = wrapped.open('log')
  let writes = 0
  for (; reserve.reservedBytes > PIECE; writes++) {
    disk.bytesMax -= disk.space().freeBytes
    file.append(new Uint8Array(100))
  }
  expect(writes).toBe(31)
  wrapped.replace('map', new Uint8Array(1_000))
  expect(disk.list()).toContain('map')
})

test('when all of it is gone a write fails as any would', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const file = reserve.wrapDisk().open('log')
  disk.bytesMax = WHOLE
  file.append(new Uint8Array(WHOLE))
  expect(reserve.reservedBytes).toBe(0)
  expect(() => file.append(new Uint8Array(1))).toThrow(DiskFault)
})

test('one of no size costs nothing and gives nothing', () => {
  const { disk, reserve } = setUp(0)
  disk.bytesMax = 0
  reserve.ensureFree(10)
  expect(disk.list()).toEqual([])
})

test('before a start it is given back as far as the disk is full, and else stays', () => {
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

test('a write goes on though somebody deleted what was held', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const file = reserve.wrapDisk().open('log')
  for (const name of disk.list()) if (name !== 'log') disk.remove(name)
  disk.bytesMax = 1_000
  file.append(new Uint8Array(1_000))
  expect([reserve.reservedBytes, disk.list()]).toEqual([0, ['log']])
})

test('on a disk that has less than it reports, writes get the reserve', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  const wrapped = reserve.wrapDisk()
  const file = wrapped.open('log')
  disk.bytesMax = WHOLE + 1_000
  disk.missingBytes = 1e9
  for (let i = 0; i < 20; i++) file.append(new Uint8Array(100))
  wrapped.replace('map', new Uint8Array(100))
  expect(disk.size('log')).toBe(2_000)
  expect(reserve.reservedBytes).toBe(WHOLE - 2 * PIECE)
  // What was found out is known from then on.
  expect(reserve.missingBytes).toBe(1e9)
  expect(wrapped.space().freeBytes).toBeLessThan(2 * PIECE)
})

test('the reserve is not filled where there is less space than reported', () => {
  const { disk, reserve } = setUp()
  disk.bytesMax = 2.5 * PIECE
  disk.missingBytes = 1e9
  for (let i = 0; i < 5; i++) reserve.fill()
  expect([reserve.reservedBytes, disk.list().length]).toEqual([2 * PIECE, 2])
  expect(reserve.missingBytes).toBe(1e9 + PIECE / 2)
  disk.bytesMax = 2 * WHOLE
  expect(fill(reserve)).toBe(30)
  expect(reserve.missingBytes).toBe(0)
})

test('after an end for lack of space the next process has the reserve, and takes no writes', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  disk.bytesMax = WHOLE
  disk.missingBytes = 1e9
  reserve.releaseForRestart()
  const next = new DiskReserve(disk, { bytesMax: WHOLE, randomBytes })
  expect([next.reservedBytes, next.ranOutOfSpace, next.missingBytes]).toEqual([0, true, 1e9])
  expect(next.wrapDisk().space().freeBytes).toBeLessThan(WHOLE)
  disk.bytesMax = 10 * WHOLE
  fill(next)
  expect([next.ranOutOfSpace, next.missingBytes, disk.size('missing-space')]).toEqual([
    false,
    0,
    -1
  ])
})

test('a store that finds no space to open gets all of the reserve', () => {
  const { disk, reserve } = setUp()
  fill(reserve)
  disk.open('log')
  expect(releaseAll(disk)).toBe(true)
  expect(disk.list()).toEqual(['log'])
  expect(releaseAll(disk)).toBe(false)
})

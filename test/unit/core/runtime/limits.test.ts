import { expect, test } from 'vitest'
import { limitsForDisk, limitsForMemory, NODE_LIMITS } from '../../../../src/core/runtime/limits.ts'

const MIB = 1024 * 1024

test('disks of 8 GiB or more use the default limits', () => {
  expect(limitsForDisk(Number.POSITIVE_INFINITY)).toEqual(NODE_LIMITS)
  expect(limitsForDisk(8 * 1024 * MIB)).toEqual(NODE_LIMITS)
})

test('the limits for a small disk are consistent and leave space for data', () => {
  for (let totalBytes = 16 * MIB; totalBytes < 8 * 1024 * MIB; totalBytes *= 1.3) {
    const limits = limitsForDisk(totalBytes)
    const {
      diskLowBytes,
      diskFullBytes,
      diskReserveBytes,
      logBytesMax,
      segmentBytes,
      uncommittedBytesMax,
      writeBufferBytes,
      flushOverheadBytes,
      flushBytes,
      unflushedBytesMax
    } = limits
    expect(diskLowBytes).toBeLessThanOrEqual(totalBytes / 2)
    expect(diskLowBytes).toBeGreaterThanOrEqual(Math.min(32 * MIB, Math.floor(totalBytes / 2)))
    expect(diskFullBytes).toBeLessThanOrEqual(diskLowBytes / 4)
    expect(diskFullBytes).toBeGreaterThan(diskReserveBytes / 2)
    // The reserve covers the overhead of two flushes.
    expect(diskReserveBytes).toBeGreaterThanOrEqual(2 * flushOverheadBytes - 2)
    expect(flushOverheadBytes).toBe(writeBufferBytes)
    expect(writeBufferBytes).toBeGreaterThan(flushBytes)
    // A follower can flush its whole cache while the disk is not low.
    expect(2 * (2 * unflushedBytesMax) + flushOverheadBytes).toBeLessThan(diskLowBytes)
    // The log and LevelDB's write buffers take less than a quarter of the disk.
    expect(logBytesMax + 2 * segmentBytes + 2 * writeBufferBytes).toBeLessThan(totalBytes / 4)
    expect(uncommittedBytesMax).toBeLessThanOrEqual(logBytesMax / 8)
    for (const value of Object.values(limits)) expect(Number.isSafeInteger(value)).toBe(true)
  }
})

test.each([
  [128, 12],
  [512, 13],
  [1_024, 41],
  [2_048, 96],
  [65_536, 96]
])('a process with %i MiB of memory keeps up to %i MiB unflushed', (memoryMiB, unflushedMiB) => {
  const limits = limitsForDisk(Number.POSITIVE_INFINITY, limitsForMemory(memoryMiB * MIB))
  expect(Math.floor(limits.unflushedBytesMax / MIB)).toBe(unflushedMiB)
})

test.each([
  [512, 1_000],
  [2_048, 2_621],
  [65_536, 8_000]
])('a process with %i MiB of memory keeps up to %i tables open', (memoryMiB, count) => {
  expect(limitsForMemory(memoryMiB * MIB).openTablesMax).toBe(count)
})

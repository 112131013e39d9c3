import { expect, test } from 'vitest'
import { limitsForDisk, NODE_LIMITS } from '../../../src/server/limits.ts'

const MIB = 1024 * 1024

test('from 8 GiB on, and on a disk without a known end, limits are what they are', () => {
  expect(limitsForDisk(Number.POSITIVE_INFINITY)).toEqual(NODE_LIMITS)
  expect(limitsForDisk(8 * 1024 * MIB)).toEqual(NODE_LIMITS)
})

test('on a small disk less is kept, so that it can be filled, and what is left suffices', () => {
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
    // Two flushes, and a file of LevelDB.
    expect(diskReserveBytes).toBeGreaterThanOrEqual(2 * flushOverheadBytes - 2)
    expect(flushOverheadBytes).toBe(writeBufferBytes)
    expect(writeBufferBytes).toBeGreaterThan(flushBytes)
    // Whatever waits for the store of a follower fits, as long as the disk is not low.
    expect(2 * (2 * unflushedBytesMax) + flushOverheadBytes).toBeLessThan(diskLowBytes)
    // Log, two files of LevelDB, and what must stay free leave room for data.
    expect(logBytesMax + 2 * segmentBytes + 2 * writeBufferBytes).toBeLessThan(totalBytes / 4)
    expect(uncommittedBytesMax).toBeLessThanOrEqual(logBytesMax / 8)
    for (const value of Object.values(limits)) expect(Number.isSafeInteger(value)).toBe(true)
  }
})

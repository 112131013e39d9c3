import { expect, test } from 'vitest'
import { ColdDetector } from '../../../../../src/core/storage/disk/cold-detector.ts'

/** Each read includes `coreMs` of waiting for a core. */
function setUp(coreMs = 0) {
  let [now, blocks, coreWaitMs] = [0, 0, 0]
  const detector = new ColdDetector(
    () => blocks,
    () => coreWaitMs
  )
  const isCold = (): boolean => detector.isCold(() => now)
  /** Makes a read of `ms` every `everyMs`, and returns how long the main thread has waited. */
  const read = (count: number, ms: number, everyMs: number, blocksPerRead = 8): number => {
    let waitedMs = 0
    for (let i = 0; i < count; i++, now += everyMs) {
      const isPrefetched = isCold()
      blocks += blocksPerRead
      if (isPrefetched) continue
      coreWaitMs += coreMs
      detector.onBlockingRead(now, now + ms)
      waitedMs += ms
    }
    return waitedMs
  }
  return { isCold, read }
}

test('rare misses, and slow reads without the device, leave the store warm', () => {
  const { isCold, read } = setUp()
  read(1_000, 0.5, 20)
  read(1_000, 5, 5, 0)
  expect(isCold()).toBe(false)
})

test.each([0.2, 5, 50])('with steady misses of %d ms, the main thread waits only once', (ms) => {
  const { read } = setUp()
  expect(read(50_000, ms, ms)).toBeLessThanOrEqual(10 + ms)
})

test('the store turns warm when the misses become rare', () => {
  const { isCold, read } = setUp()
  read(1_000, 1, 1)
  expect(isCold()).toBe(true)
  read(30, 1, 100)
  expect(isCold()).toBe(false)
})

test('the wait for a core does not count as a wait for the device', () => {
  const { isCold, read } = setUp(4)
  read(1_000, 4.2, 5)
  expect(isCold()).toBe(false)
  read(20, 5, 5)
  expect(isCold()).toBe(true)
})

import { expect, test } from 'vitest'
import { Semaphore, type Slot } from '../../../src/operations/key-queues.ts'

test('slots are granted in FIFO order, skipping cancelled waiters', () => {
  const semaphore = new Semaphore(2, 3)
  const grants: number[] = []
  const acquire = (i: number): Slot => semaphore.acquire(() => void grants.push(i)) as Slot
  const slots = [0, 1, 2, 3, 4].map(acquire)
  expect(slots.map(({ isGranted }) => isGranted)).toEqual([true, true, false, false, false])
  expect(semaphore.acquire(() => {})).toBeUndefined()
  expect(semaphore.waiting).toBe(3)
  slots[2]?.release()
  slots[0]?.release()
  expect(grants).toEqual([3])
  expect(acquire(5).isGranted).toBe(false)
  slots[1]?.release()
  slots[3]?.release()
  expect(grants).toEqual([3, 4, 5])
  expect(semaphore.waiting).toBe(0)
  expect(() => slots[3]?.release()).toThrow('once')
})

test('10,000 synchronous releases do not overflow the stack', () => {
  const semaphore = new Semaphore(1, 10_000)
  const first = semaphore.acquire(() => {})
  let grants = 0
  for (let i = 0; i < 10_000; i++) {
    const slot = semaphore.acquire(() => {
      grants++
      slot?.release()
    })
  }
  first?.release()
  expect(grants).toBe(10_000)
  expect(semaphore.acquire(() => {})?.isGranted).toBe(true)
})

import { expect, test } from 'vitest'
import { Semaphore, type Slot } from '../../../../src/base/platform/semaphore.ts'

function release(semaphore: Semaphore, slot: Slot | undefined): void {
  semaphore.release(slot as Slot)
  semaphore.grantQueued()
}

test('slots are granted in FIFO order, skipping cancelled waiters', () => {
  const semaphore = new Semaphore(2, 3)
  const grants: number[] = []
  const acquire = (i: number): Slot => semaphore.acquire(() => void grants.push(i)) as Slot
  const slots = [0, 1, 2, 3, 4].map(acquire)
  expect(slots.map(({ state }) => state === 'granted')).toEqual([true, true, false, false, false])
  expect(semaphore.acquire(() => {})).toBeUndefined()
  expect(semaphore.waiting).toBe(3)
  release(semaphore, slots[2])
  release(semaphore, slots[0])
  expect(grants).toEqual([3])
  expect(acquire(5).state).toBe('queued')
  release(semaphore, slots[1])
  release(semaphore, slots[3])
  expect(grants).toEqual([3, 4, 5])
  expect(semaphore.waiting).toBe(0)
  expect(() => release(semaphore, slots[3])).toThrow('already released')
})

test('10,000 synchronous releases do not overflow the stack', () => {
  const semaphore = new Semaphore(1, 10_000)
  const first = semaphore.acquire(() => {})
  let grants = 0
  for (let i = 0; i < 10_000; i++) {
    const slot = semaphore.acquire(() => {
      grants++
      release(semaphore, slot)
    })
  }
  release(semaphore, first)
  expect(grants).toBe(10_000)
  expect(semaphore.acquire(() => {})?.state).toBe('granted')
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  type AccessMode,
  type KeyModes,
  KeyQueues,
  type QueueSlot
} from '../../../../../src/client/operations/transactions/key-queues.ts'

interface Waiter {
  readonly modes: KeyModes
  slot: QueueSlot
  isGranted: boolean
  isReleased: boolean
}

function acquire(
  queues: KeyQueues,
  modes: Record<string, AccessMode>,
  onGranted = (_: Waiter): void => {}
) {
  const waiter: Waiter = {
    modes: new Map(Object.entries(modes)),
    slot: { isGranted: false, ticket: 0, release: () => {} },
    isGranted: false,
    isReleased: false
  }
  waiter.slot = queues.acquire(waiter.modes, () => {
    // Called once, after the grant, and never after the release.
    expect(waiter).toMatchObject({ isGranted: false, isReleased: false, slot: { isGranted: true } })
    waiter.isGranted = true
    onGranted(waiter)
  })
  waiter.isGranted = waiter.slot.isGranted
  return waiter
}

function release(waiter: Waiter): void {
  waiter.isReleased = true
  waiter.slot.release()
}

const conflict = (a: Waiter, b: Waiter): boolean =>
  [...a.modes].some(([key, mode]) => {
    const other = b.modes.get(key)
    return other !== undefined && (mode === 'exclusive' || other === 'exclusive')
  })

test('grants are FIFO: exclusive waiters alone, shared waiters together', () => {
  const queues = new KeyQueues()
  const first = acquire(queues, { a: 'shared' })
  const second = acquire(queues, { a: 'shared', b: 'exclusive' })
  const writer = acquire(queues, { a: 'exclusive' })
  const lateReader = acquire(queues, { a: 'shared' })
  const elsewhere = acquire(queues, { c: 'exclusive' })
  expect([first, second, writer, lateReader, elsewhere].map(({ isGranted }) => isGranted)).toEqual([
    true,
    true,
    false,
    false,
    true
  ])
  expect(queues.areFree(new Map([['a', 'shared']]))).toBe(false)
  expect(queues.areFree(new Map([['d', 'exclusive']]))).toBe(true)
  release(second)
  expect(writer.isGranted).toBe(false)
  release(first)
  expect([writer.isGranted, lateReader.isGranted]).toEqual([true, false])
  release(writer)
  writer.slot.release()
  expect(lateReader.isGranted).toBe(true)
  release(lateReader)
  release(elsewhere)
  expect(queues.size).toBe(0)
})

test('a cancelled waiter unblocks the waiters behind it', () => {
  const queues = new KeyQueues()
  const reader = acquire(queues, { a: 'shared' })
  const writer = acquire(queues, { a: 'exclusive', b: 'exclusive' })
  const behind = acquire(queues, { a: 'shared' })
  const other = acquire(queues, { b: 'exclusive' })
  expect([behind.isGranted, other.isGranted]).toEqual([false, false])
  release(writer)
  expect([behind.isGranted, other.isGranted]).toEqual([true, true])
  for (const waiter of [reader, behind, other]) release(waiter)
  expect(queues.size).toBe(0)
})

test('10,000 synchronous releases do not overflow the stack', () => {
  const queues = new KeyQueues()
  const order: number[] = []
  const first = acquire(queues, { a: 'exclusive' })
  for (let i = 0; i < 10_000; i++) {
    acquire(queues, { a: 'exclusive' }, (waiter) => {
      order.push(i)
      release(waiter)
    })
  }
  release(first)
  expect(order).toEqual(Array.from({ length: 10_000 }, (_, i) => i))
  expect(queues.size).toBe(0)
})

test('a waiter beyond the limit proceeds without queueing', () => {
  const queues = new KeyQueues(1)
  const first = acquire(queues, { a: 'exclusive' })
  const waiting = acquire(queues, { a: 'exclusive' })
  const overflow = acquire(queues, { a: 'exclusive' })
  expect([waiting.isGranted, overflow.isGranted]).toEqual([false, true])
  release(overflow)
  expect(waiting.isGranted).toBe(false)
  release(first)
  expect(waiting.isGranted).toBe(true)
  release(waiting)
  expect(queues.size).toBe(0)
})

const mode = fc.constantFrom<AccessMode>('exclusive', 'shared')
const modes = fc.dictionary(fc.constantFrom('a', 'b', 'c', 'd'), mode)
const events = fc.array(fc.oneof(fc.record({ enter: modes }), fc.record({ leave: fc.nat(20) })), {
  maxLength: 60
})

function check(queues: KeyQueues, waiters: readonly Waiter[]): void {
  const active = waiters.filter(({ isReleased }) => !isReleased)
  for (const [i, waiter] of active.entries()) {
    const earlier = active.slice(0, i).filter((other) => conflict(other, waiter))
    expect(waiter.isGranted).toBe(earlier.length === 0)
  }
  expect(queues.size).toBe(new Set(active.flatMap((waiter) => [...waiter.modes.keys()])).size)
}

test('a waiter is granted exactly when no earlier waiter conflicts with it', async () => {
  const property = fc.property(events, (list) => {
    const queues = new KeyQueues()
    const waiters: Waiter[] = []
    for (const event of list) {
      const active = waiters.filter(({ isReleased }) => !isReleased)
      if ('enter' in event) waiters.push(acquire(queues, event.enter))
      else if (active.length > 0) release(active[event.leave % active.length] as Waiter)
      check(queues, waiters)
    }
    for (const waiter of waiters) if (!waiter.isReleased) release(waiter)
    expect(queues.size).toBe(0)
  })
  await fc.assert(property, { numRuns: 500 })
})

test.each([
  ['before', 2, true],
  ['after', 1, false]
])('a write and a transaction that queued %s it was sent', (_, sentAfter, isHandedOver) => {
  const queues = new KeyQueues()
  const acquire = (): QueueSlot => queues.acquire(new Map([['k', 'exclusive']]), () => {})
  const [writer, next] = [acquire(), acquire()]
  const record = { value: Uint8Array.of(1), revision: 7 }
  const write = { writer, record, group: 1, applied: 1, sentAfter }
  queues.setLastWrite('k', write)
  writer.release()
  expect(queues.takeLastWrite('k', next)).toBe(isHandedOver ? write : undefined)
  expect(queues.takeLastWrite('k', next)).toBeUndefined()
})

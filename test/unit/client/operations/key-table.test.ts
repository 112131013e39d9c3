import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import {
  type AccessMode,
  type KeyModes,
  KeyTable,
  type Turn
} from '../../../../src/client/operations/order/key-table.ts'
import { takeHandedOver } from '../../../../src/client/operations/transactions/hand-over.ts'

interface Waiter {
  readonly modes: KeyModes
  readonly leave: () => void
  isGranted: boolean
  isReleased: boolean
}

function acquire(
  queues: KeyTable,
  byName: Record<string, AccessMode>,
  onGranted = (_: Waiter): void => {}
) {
  const modes = new Map(Object.entries(byName))
  const turn = queues.requestTurn(modes, () => {
    // Called once, after the grant, and never after the release.
    expect([waiter.isGranted, waiter.isReleased, turn.missing]).toEqual([false, false, 0])
    waiter.isGranted = true
    onGranted(waiter)
  })
  const leave = (): void => queues.leave(turn)
  const waiter: Waiter = { modes, leave, isGranted: turn.missing === 0, isReleased: false }
  return waiter
}

function release(waiter: Waiter): void {
  waiter.isReleased = true
  waiter.leave()
}

const conflict = (a: Waiter, b: Waiter): boolean =>
  [...a.modes].some(([key, mode]) => {
    const other = b.modes.get(key)
    return other !== undefined && (mode === 'exclusive' || other === 'exclusive')
  })

test('grants are FIFO: exclusive waiters alone, shared waiters together', () => {
  const queues = new KeyTable()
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
  writer.leave()
  expect(lateReader.isGranted).toBe(true)
  release(lateReader)
  release(elsewhere)
  expect(queues.size).toBe(0)
})

test('a cancelled waiter unblocks the waiters behind it', () => {
  const queues = new KeyTable()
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
  const queues = new KeyTable()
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

test('what is known of a busy key outlasts its queues', () => {
  const queues = new KeyTable()
  const waiter = acquire(queues, { busy: 'shared', quiet: 'shared' })
  queues.remember('busy').score = 8
  release(waiter)
  expect([queues.size, queues.find('busy')?.score, queues.find('quiet')]).toEqual([0, 8, undefined])
})

const mode = fc.constantFrom<AccessMode>('exclusive', 'shared')
const modes = fc.dictionary(fc.constantFrom('a', 'b', 'c', 'd'), mode)
const events = fc.array(fc.oneof(fc.record({ enter: modes }), fc.record({ leave: fc.nat(20) })), {
  maxLength: 60
})

function check(queues: KeyTable, waiters: readonly Waiter[]): void {
  const active = waiters.filter(({ isReleased }) => !isReleased)
  for (const [i, waiter] of active.entries()) {
    const earlier = active.slice(0, i).filter((other) => conflict(other, waiter))
    expect(waiter.isGranted).toBe(earlier.length === 0)
  }
  expect(queues.size).toBe(new Set(active.flatMap((waiter) => [...waiter.modes.keys()])).size)
}

test('a waiter is granted exactly when no earlier waiter conflicts with it', async () => {
  const property = fc.property(events, (list) => {
    const queues = new KeyTable()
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
  const queues = new KeyTable()
  const request = (): Turn => queues.requestTurn(new Map([['k', 'exclusive']]), () => {})
  const [writer, next] = [request(), request()]
  const read = { record: { value: Uint8Array.of(1), revision: 7 }, group: 1, applied: 1 }
  const key = utf8('k')
  queues.remember('k').lastWrite = { ...read, writer, sentAfter }
  queues.leave(writer)
  expect(takeHandedOver(queues, next, key)).toEqual(isHandedOver ? { key, ...read } : undefined)
  expect(takeHandedOver(queues, next, key)).toBeUndefined()
})

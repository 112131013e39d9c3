import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type TimerEntry, TimerQueue } from '../../../../../src/client/routing/calls/timer-queue.ts'

const SIZE = 20

test('items are taken once and in time order after any sets and removals', async () => {
  const step = fc.tuple(fc.constantFrom('set', 'remove', 'take'), fc.nat(SIZE - 1), fc.nat(50))
  const property = fc.property(fc.array(step, { maxLength: 200 }), (steps) => {
    const items: TimerEntry[] = Array.from({ length: SIZE }, () => ({ at: 0, slot: -1 }))
    const timerQueue = new TimerQueue<TimerEntry>()
    const expected = new Map<TimerEntry, number>()
    for (const [type, index, at] of steps) {
      const item = items[index] as TimerEntry
      if (type === 'set') {
        timerQueue.set(item, at)
        expected.set(item, at)
      } else if (type === 'remove') {
        timerQueue.remove(item)
        expected.delete(item)
      } else {
        const first = Math.min(...expected.values())
        const taken = timerQueue.take(at)
        expect(taken !== undefined).toBe(first <= at)
        if (taken === undefined) continue
        expect(expected.get(taken)).toBe(first)
        expected.delete(taken)
      }
      expect(timerQueue.next).toBe(Math.min(...expected.values()))
    }
  })
  await fc.assert(property)
})

import { expect, test } from 'vitest'
import {
  type Arrival,
  GAP_WAIT_MS,
  HELD_BYTES_MAX,
  MessageOrder
} from '../../../../src/interfaces/redis/executor/message-order.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

function start() {
  const sim = new Simulator('message order')
  const counters = new Map<number, number>()
  const delivered: string[] = []
  const { timers } = sim.spawn('node')
  const order = new MessageOrder({
    timers,
    links: { slowdown: 1 },
    readCounters: (done) => done(new Map(counters))
  })
  /** `numbers` are by partition. Each publication has a sender of its own by default. */
  const add = (name: string, numbers: Record<number, number>, more: Partial<Arrival> = {}) => {
    const sequence = Object.entries(numbers).map(([group, number]) => ({ group: +group, number }))
    const position = { sequence, serial: 1, afterSerial: 0, hasMore: false }
    order.add({ ...position, from: name, bytes: 0, deliver: () => delivered.push(name), ...more })
    return delivered.splice(0).join('')
  }
  const wait = (ms = GAP_WAIT_MS + 10) => {
    sim.runUntil(sim.now + ms)
    return delivered.splice(0).join('')
  }
  order.start()
  wait()
  return { counters, add, wait }
}

test('a publication waits for each of its partitions, and for no other', () => {
  const { add } = start()
  expect([add('c', { 1: 2, 2: 2 }), add('d', { 1: 3 }), add('x', { 3: 1 })]).toEqual(['', '', 'x'])
  expect([add('a', { 1: 1 }), add('b', { 2: 1 })]).toEqual(['a', 'bcd'])
})

test('a call follows what its node had published when it began', () => {
  const { add } = start()
  add('b', { 1: 2 }, { from: 'node' })
  expect(add('c', {}, { from: 'node', serial: 2, afterSerial: 1 })).toBe('')
  expect(add('d', { 2: 1 }, { from: 'node', serial: 3, afterSerial: 2 })).toBe('')
  expect(add('a', { 1: 1 }, { from: 'node', serial: 4 })).toBe('abcd')
})

test('nothing comes between the parts of a publication', () => {
  const { add } = start()
  add('c', { 1: 2 })
  expect([add('a', { 1: 1 }, { hasMore: true }), add('b', { 1: 1 })]).toEqual(['a', 'bc'])
})

test('after a gap, the rest stays in order, and a late publication is still delivered', () => {
  const { add, wait } = start()
  add('d', { 1: 4 })
  expect(wait(GAP_WAIT_MS - 100) + add('c', { 1: 2, 2: 3 }) + add('b', { 2: 2 })).toBe('')
  expect([wait(200), add('a', { 1: 1 }), add('e', { 1: 5 })]).toEqual(['bcd', 'a', 'e'])
})

test('the held bytes are limited', () => {
  const { add } = start()
  const half = { bytes: HELD_BYTES_MAX / 2 }
  expect([add('b', { 1: 3 }, half), add('a', { 1: 2 }, half)]).toEqual(['', 'ab'])
})

test('one gap makes a node catch up in all partitions', () => {
  const { counters, add, wait } = start()
  counters.set(2, 7)
  expect([add('a', { 1: 5 }), wait(), wait(), add('b', { 2: 8 })]).toEqual(['', 'a', '', 'b'])
})

test('the order returns after a counter has started again', () => {
  const { counters, add, wait } = start()
  expect(add('x', { 1: 8, 2: 3 }) + add('y', { 1: 9, 2: 2 }) + wait() + wait()).toHaveLength(2)
  counters.set(1, 1)
  expect([add('a', { 1: 1 }), add('c', { 1: 3 }), add('b', { 1: 2 })]).toEqual(['a', '', 'bc'])
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  CONCURRENCY_MIN,
  RequestQueue
} from '../../../../../src/core/server/requests/admission-control.ts'

interface TestRequest {
  readonly name: number
  readonly weight: number
  readonly bytes: number
}

/** A queue whose requests run until the test finishes them. */
class Fixture {
  readonly served: TestRequest[] = []
  readonly queue = new RequestQueue<TestRequest>((request) => this.served.push(request))
  #names = 0

  submit(count: number, weight = 1): void {
    for (let i = 0; i < count; i++) this.queue.submit({ name: this.#names++, weight, bytes: 1 })
  }

  finishOldest(): void {
    const request = this.served.shift()
    if (request !== undefined) this.queue.release(request)
  }

  ticks(count: number, lagMs: number, limit = 10_000): void {
    for (let i = 0; i < count; i++) this.queue.tick(lagMs, limit)
  }
}

/** Returns a saturated queue at the minimum concurrency. */
function throttledFixture(): Fixture {
  const fixture = new Fixture()
  fixture.submit(CONCURRENCY_MIN)
  fixture.ticks(20, 50)
  expect(fixture.queue.concurrency).toBe(CONCURRENCY_MIN)
  return fixture
}

test('queues nothing while the event loop does not lag', () => {
  const fixture = new Fixture()
  fixture.submit(5_000)
  fixture.ticks(50, 5)
  fixture.submit(5_000)
  expect(fixture.served).toHaveLength(10_000)
  expect(fixture.queue.waiting).toBe(0)
})

test('queues requests in FIFO order while the event loop lags', () => {
  const fixture = new Fixture()
  fixture.submit(1_000)
  fixture.ticks(20, 50)
  fixture.submit(10)
  expect(fixture.served).toHaveLength(1_000)
  expect(fixture.queue.waiting).toBe(10)
  for (let i = 0; i < 1_000 - CONCURRENCY_MIN; i++) fixture.finishOldest()
  expect(fixture.queue.startQueued()).toBe(false)
  for (let i = 0; i < 4; i++) fixture.finishOldest()
  expect(fixture.queue.startQueued()).toBe(true)
  expect(fixture.served.slice(-4).map(({ name }) => name)).toEqual([1_000, 1_001, 1_002, 1_003])
  expect(fixture.queue.waiting).toBe(6)
})

test('drains the queue within two seconds after the lag ends', () => {
  const fixture = throttledFixture()
  fixture.submit(3_000)
  expect(fixture.queue.waiting).toBe(3_000)
  for (let i = 0; i < 20; i++) {
    fixture.ticks(1, 0)
    fixture.queue.startQueued()
  }
  expect(fixture.queue.waiting).toBe(0)
  fixture.ticks(10, 0)
  expect(fixture.queue.concurrency).toBe(Number.POSITIVE_INFINITY)
})

test('ignores an occasional long turn', () => {
  const fixture = new Fixture()
  fixture.submit(1_000)
  for (let i = 0; i < 20; i++) {
    fixture.ticks(9, 1)
    fixture.ticks(1, 40)
  }
  expect(fixture.queue.concurrency).toBe(Number.POSITIVE_INFINITY)
})

test('a request released while queued frees no capacity and never runs', () => {
  const fixture = throttledFixture()
  fixture.submit(2)
  const [first] = fixture.queue.queued()
  if (first !== undefined) fixture.queue.release(first)
  expect(fixture.queue.startQueued()).toBe(false)
  fixture.finishOldest()
  expect(fixture.queue.startQueued()).toBe(true)
  expect(fixture.served.at(-1)?.name).toBe(CONCURRENCY_MIN + 1)
})

test('a request heavier than the concurrency limit runs alone', () => {
  const fixture = throttledFixture()
  fixture.submit(3, CONCURRENCY_MIN * 2)
  fixture.submit(1)
  for (let i = 0; i < CONCURRENCY_MIN; i++) fixture.finishOldest()
  expect(fixture.queue.startQueued()).toBe(true)
  expect(fixture.served.map(({ weight }) => weight)).toEqual([CONCURRENCY_MIN * 2])
  fixture.finishOldest()
  expect(fixture.queue.startQueued()).toBe(true)
  expect(fixture.queue.waiting).toBe(2)
})

test('requests that finish synchronously use no capacity', () => {
  const served: number[] = []
  const queue: RequestQueue<TestRequest> = new RequestQueue((request) => {
    served.push(request.name)
    queue.release(request)
  })
  for (let i = 0; i < 30; i++) queue.tick(50, 10_000)
  for (let name = 0; name < 1_000; name++) queue.submit({ name, weight: 1, bytes: 1 })
  expect(served).toHaveLength(1_000)
  expect(queue.waiting).toBe(0)
})

test('every request runs exactly once and in order', async () => {
  const step = fc.oneof(
    fc.record({ type: fc.constant('enter' as const), count: fc.nat(400), weight: fc.nat(50) }),
    fc.record({ type: fc.constant('leave' as const), count: fc.nat(400) }),
    fc.record({ type: fc.constant('tick' as const), lagMs: fc.nat(200) })
  )
  const property = fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
    const fixture = new Fixture()
    let finished = 0
    let last = -1
    const checkOrder = (): void => {
      for (const { name } of fixture.served) {
        if (name <= last) continue
        expect(name).toBe(last + 1)
        last = name
      }
    }
    for (const action of steps) {
      if (action.type === 'enter') fixture.submit(action.count, action.weight + 1)
      else if (action.type === 'tick') fixture.queue.tick(action.lagMs, 1_000)
      checkOrder()
      for (let i = 0; action.type === 'leave' && i < action.count; i++) {
        finished += fixture.served.length > 0 ? 1 : 0
        fixture.finishOldest()
        fixture.queue.startQueued()
        checkOrder()
      }
    }
    while (fixture.served.length > 0) {
      finished++
      fixture.finishOldest()
      fixture.queue.startQueued()
      checkOrder()
    }
    expect(finished).toBe(last + 1)
    expect(fixture.queue.waiting).toBe(0)
  })
  await fc.assert(property, { numRuns: 60 })
})

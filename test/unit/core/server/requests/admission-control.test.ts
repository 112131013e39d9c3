import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { COMMAND_BYTES_MAX } from '../../../../../src/base/protocol/limits.ts'
import {
  AdmissionLimiter,
  byteBounds,
  PREPARE_EXTRA_BYTES,
  REQUEST_BOUNDS
} from '../../../../../src/core/server/requests/admission-control.ts'
import { scaled } from '../../../../scale.ts'

const WINDOW_MS = 100
const MIB = 1024 * 1024

/** A FIFO server that completes `perSecond` requests and receives `arrivals` per millisecond. */
class Server {
  readonly limiter = new AdmissionLimiter(0, REQUEST_BOUNDS)
  now = 0
  answered = 0
  refused = 0
  #due = 0
  #queue: number[] = []
  readonly latencies: number[] = []

  run(ms: number, { perSecond, arrivals }: { perSecond: number; arrivals: number }): void {
    for (const until = this.now + ms; this.now < until; this.now++) {
      for (let i = 0; i < arrivals; i++) {
        if (this.limiter.admit(1)) this.#queue.push(this.now)
        else this.refused++
      }
      this.#serve(perSecond)
      if (this.now % WINDOW_MS === 0) this.limiter.tick(this.now)
    }
  }

  #serve(perSecond: number): void {
    this.#due = this.#queue.length === 0 ? 0 : this.#due + perSecond / 1_000
    const count = Math.min(Math.floor(this.#due), this.#queue.length)
    this.#due -= count
    for (const at of this.#queue.splice(0, count)) {
      this.latencies.push(this.now - at)
      this.limiter.release(1, true)
    }
    this.answered += count
  }
}

const worst = (latencies: readonly number[]): number =>
  latencies.reduce((a, b) => Math.max(a, b), 0)

test('admits 1,024 requests before the first measurement', () => {
  const limiter = new AdmissionLimiter(0, REQUEST_BOUNDS)
  const admitted = Array.from({ length: 5_000 }, () => limiter.admit(1)).filter(Boolean)
  expect(admitted).toHaveLength(1_024)
  expect(limiter.inFlight).toBe(1_024)
})

test('keeps latency low and throughput high under tenfold overload', async () => {
  const property = fc.property(fc.integer({ min: 2_000, max: 15_000 }), (perSecond) => {
    const server = new Server()
    const load = { perSecond, arrivals: Math.ceil(perSecond / 100) }
    server.run(3_000, load)
    server.answered = 0
    server.latencies.length = 0
    server.run(3_000, load)
    expect(server.answered / 3).toBeGreaterThan(0.97 * perSecond)
    expect(worst(server.latencies)).toBeLessThan(800)
    expect(server.refused).toBeGreaterThan(0)
  })
  await fc.assert(property, { numRuns: 20 })
})

test('lowers the limit when the node slows down', () => {
  const server = new Server()
  server.run(3_000, { perSecond: 20_000, arrivals: 40 })
  expect(server.limiter.limit).toBeGreaterThan(4_000)
  server.run(1_500, { perSecond: 2_000, arrivals: 40 })
  expect(server.limiter.limit).toBeLessThan(1_800)
})

test('restores the limit within 500 ms after a stall', () => {
  const server = new Server()
  server.run(3_000, { perSecond: 8_000, arrivals: 80 })
  const before = server.limiter.limit
  server.run(1_000, { perSecond: 0, arrivals: 80 })
  expect(server.limiter.limit).toBe(256)
  server.run(500, { perSecond: 8_000, arrivals: 80 })
  expect(server.limiter.limit).toBeGreaterThan(before * 0.8)
})

test('does not lower the limit when demand is low', () => {
  const server = new Server()
  for (let window = 0; window < 100; window++) {
    server.run(95, { perSecond: 20_000, arrivals: 0 })
    server.run(5, { perSecond: 20_000, arrivals: 2 })
  }
  expect(server.refused).toBe(0)
  expect(server.limiter.limit).toBe(1_024)
})

test('the minimum byte limit admits four of the largest values', () => {
  const limiter = new AdmissionLimiter(0, byteBounds(64 * MIB))
  for (let now = 100; now <= 5_000; now += WINDOW_MS) {
    while (limiter.admit(MIB));
    expect(limiter.inFlight).toBeLessThanOrEqual(limiter.limit)
    limiter.release(limiter.inFlight, false)
    limiter.tick(now)
  }
  expect(limiter.limit).toBe(4 * MIB)
  for (let i = 0; i < 4; i++) expect(limiter.admit(MIB)).toBe(true)
  expect(limiter.admit(1)).toBe(false)
})

test('the minimum byte limit admits the largest transaction and its parts', () => {
  const limiter = new AdmissionLimiter(0, byteBounds(64 * MIB))
  for (let now = 100; now <= 5_000; now += WINDOW_MS) {
    while (limiter.admit(MIB));
    limiter.release(limiter.inFlight, false)
    limiter.tick(now)
  }
  expect(limiter.limit).toBe(4 * MIB)
  expect(limiter.admit(2 * MIB)).toBe(true)
  expect(limiter.admit(COMMAND_BYTES_MAX)).toBe(true)
  expect(limiter.admit(1)).toBe(false)
  expect(limiter.admit(COMMAND_BYTES_MAX)).toBe(false)
  const part = COMMAND_BYTES_MAX / 8
  for (let i = 0; i < 8; i++) expect(limiter.admit(part, PREPARE_EXTRA_BYTES)).toBe(true)
  while (limiter.admit(part, PREPARE_EXTRA_BYTES));
  expect(limiter.inFlight).toBeLessThan(limiter.limit + PREPARE_EXTRA_BYTES + part)
})

test('estimates latency from the requests in flight and the completion rate', () => {
  const server = new Server()
  server.run(5_000, { perSecond: 2_000, arrivals: 20 })
  expect(server.limiter.expectedLatencyMs).toBeGreaterThan(500)
  expect(server.limiter.expectedLatencyMs).toBeLessThan(700)
  server.run(1_000, { perSecond: 2_000, arrivals: 0 })
  expect(server.limiter.expectedLatencyMs).toBe(0)
})

test('requests that fail do not count for the completion rate', () => {
  const limiter = new AdmissionLimiter(0, REQUEST_BOUNDS)
  for (let now = 100; now <= 3_000; now += WINDOW_MS) {
    while (limiter.admit(1));
    for (let left = limiter.inFlight; left > 0; left--) limiter.release(1, false)
    limiter.tick(now)
  }
  expect(limiter.limit).toBe(256)
})

test('never admits above the limit, and the limit stays within its bounds', async () => {
  const step = fc.oneof(
    { weight: 4, arbitrary: fc.constant('admit' as const) },
    { weight: 3, arbitrary: fc.constant('left' as const) },
    { weight: 1, arbitrary: fc.nat(2_000) }
  )
  const times = fc.nat(3_000)
  const property = fc.property(fc.array(fc.tuple(step, times), { maxLength: 60 }), (steps) => {
    const limiter = new AdmissionLimiter(0, REQUEST_BOUNDS)
    let now = 0
    let inFlight = 0
    for (const [action, count] of steps) {
      if (typeof action === 'number') {
        now += action
        limiter.tick(now)
      }
      for (let i = 0; i < count; i++) {
        if (action === 'admit') {
          const hasCapacity = inFlight < limiter.limit
          assert.equal(limiter.admit(1), hasCapacity)
          if (hasCapacity) inFlight++
        } else if (action === 'left' && inFlight > 0) {
          limiter.release(1, count % 2 === 0)
          inFlight--
        }
      }
      expect(limiter.inFlight).toBe(inFlight)
      expect(limiter.limit).toBeGreaterThanOrEqual(256)
      expect(limiter.limit).toBeLessThanOrEqual(10_000)
    }
  })
  await fc.assert(property, { numRuns: scaled(10, 50) })
})

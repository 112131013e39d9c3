import { expect, test } from 'vitest'
import { RateLimiter } from '../../../../src/core/replication/snapshots/rate-limiter.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

const PIECE = 1_000

/** Senders that always have more to send, on a simulated clock. */
class Senders {
  bytesPerSecond = 100_000
  readonly sent: number[]
  readonly #sim = new Simulator('pace')

  constructor(count: number) {
    const { clock, timers } = this.#sim.spawn('sender')
    const limiter = new RateLimiter({ clock, timers, bytesPerSecond: () => this.bytesPerSecond })
    this.sent = Array.from({ length: count }, () => 0)
    const send = (sender: number): void => {
      limiter.enqueue(() => {
        this.sent[sender] = (this.sent[sender] ?? 0) + PIECE
        send(sender)
        return PIECE
      })
    }
    for (let sender = 0; sender < count; sender++) send(sender)
  }

  /** Bytes sent in the next `ms`. */
  during(ms: number): number {
    const total = (): number => this.sent.reduce((sum, one) => sum + one, 0)
    const before = total()
    this.#sim.runUntil(this.#sim.now + ms)
    return total() - before
  }
}

test('senders share the rate equally', () => {
  const senders = new Senders(3)
  expect(Math.abs(senders.during(10_000) - 1_000_000)).toBeLessThanOrEqual(10 * PIECE)
  const [least = 0, , most = 0] = [...senders.sent].sort((a, b) => a - b)
  expect(most - least).toBeLessThanOrEqual(10 * PIECE)
})

test('a new rate takes effect within 100 ms', () => {
  const senders = new Senders(1)
  senders.during(1_000)
  senders.bytesPerSecond = 10
  // At this rate one piece takes 100 s.
  expect(senders.during(1_000)).toBeLessThanOrEqual(PIECE)
  senders.bytesPerSecond = 1_000_000
  senders.during(100)
  expect(senders.during(1_000)).toBeGreaterThan(990_000)
})

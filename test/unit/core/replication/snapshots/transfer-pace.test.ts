import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { sum } from '../../../../../src/base/platform/sum.ts'
import { NO_PROBLEMS } from '../../../../../src/base/protocol/health/report.ts'
import { MOVE_RATE_AUTO } from '../../../../../src/base/protocol/limits.ts'
import { TICK_MS } from '../../../../../src/base/protocol/timing.ts'
import { TransferPace } from '../../../../../src/core/replication/snapshots/transfer-pace.ts'
import { TransferImpact } from '../../../../../src/core/server/recording/transfer-impact.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const MIB = 2 ** 20
const MACHINE_MIB_PER_SECOND = 400

/** A sender, and a node whose latency depends on the sender's rate. */
class Loop {
  setting = MOVE_RATE_AUTO
  loggedMibPerSecond = 0
  requestsAt = (_now: number): number => 20
  latencyAt: (mibPerSecond: number) => number
  #now = 0
  #loggedBytes = 0
  readonly #impact = new TransferImpact()
  readonly #pace: TransferPace

  constructor(latencyAt: Loop['latencyAt']) {
    const { clock, timers } = new Simulator('pace').spawn('sender')
    this.latencyAt = latencyAt
    this.#pace = new TransferPace({
      clock,
      timers,
      rateSetting: () => this.setting,
      areRequestsSlowed: () => this.#impact.isSlowed,
      loggedBytes: () => this.#loggedBytes
    })
    this.run(30, false)
  }

  /** Returns the rate of each tick, in MiB per second. */
  run(seconds: number, isSending = true): number[] {
    return Array.from({ length: (1_000 * seconds) / TICK_MS }, () => {
      const { bytesPerSecond, isAtLowestRate, limiter } = this.#pace
      const rate = isSending ? Math.min(MACHINE_MIB_PER_SECOND, bytesPerSecond / MIB) : 0
      const snapshots = isSending ? [{ id: 1, log: 1, node: 'a' }] : []
      limiter.spend((rate * MIB * TICK_MS) / 1_000)
      this.#loggedBytes += (this.loggedMibPerSecond * MIB * TICK_MS) / 1_000
      for (let i = 0; i < this.requestsAt(this.#now); i++) this.#impact.record(this.latencyAt(rate))
      this.#now += TICK_MS
      this.#impact.tick(this.#now, () => [{ ...NO_PROBLEMS, snapshots, isAtLowestRate }])
      this.#pace.tick(this.#now)
      return rate
    })
  }
}

test.each([1, 10, 200])('if requests keep taking %i ms, only the machine limits the rate', (ms) => {
  expect(new Loop(() => ms).run(5).at(-1)).toBe(MACHINE_MIB_PER_SECOND)
})

test('the rate stays near the highest that does not double the latency, for an hour', () => {
  const loop = new Loop((rate) => 10 + (rate / 30) ** 2)
  loop.run(10)
  const rates = loop.run(3_600)
  expect(loop.latencyAt(Math.max(...rates))).toBeLessThan(20)
  expect(Math.min(...rates)).toBeGreaterThan(30)
})

test('a higher latency with another cause slows transfers only for a while', () => {
  const loop = new Loop(() => 5)
  loop.run(10)
  loop.latencyAt = () => 50
  expect(Math.min(...loop.run(10))).toBe(4)
  expect(loop.run(30).at(-1)).toBe(MACHINE_MIB_PER_SECOND)
})

test('transfers are never slower than the writes to the log', () => {
  const loop = new Loop((rate) => 1 + rate)
  loop.loggedMibPerSecond = 50
  loop.run(1)
  expect(Math.min(...loop.run(30))).toBeCloseTo(50)
})

test('an explicit rate holds whatever the latency', () => {
  const loop = new Loop((rate) => 1 + rate)
  loop.setting = 100 * MIB
  expect(new Set(loop.run(30))).toEqual(new Set([100]))
})

test('occasional slow requests with another cause cost little', () => {
  const random = seededRandom('noise')
  const rates = new Loop(() => (random.below(150) === 0 ? 20 : 3)).run(600)
  expect(sum(rates) / rates.length).toBeGreaterThan(0.75 * MACHINE_MIB_PER_SECOND)
})

test('a caller that hardly gets an answer any more slows the transfers', () => {
  const loop = new Loop((rate) => (rate > 10 ? 300 : 5))
  loop.requestsAt = (now) => Number(now % 300 === 0)
  loop.run(10)
  expect(Math.max(...loop.run(60))).toBeLessThan(25)
})

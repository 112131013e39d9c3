import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ClusterClock, type InitialTime } from '../../../../../src/core/mesh/time/cluster-clock.ts'

// Goal: all nodes converge on one time, which follows elapsed time whatever the wall clocks show.

const START = 1_700_000_000_000
const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS

type Origin = Pick<InitialTime, 'isNew' | 'beforeReboot'>

const NEW: Origin = { isNew: true }
const REBOOTED: Origin = { beforeReboot: START - 60_000 }

/** Nodes whose times start with the given errors. Their wall clocks have the same errors. */
class Fixture {
  elapsed = 0
  readonly wallErrors: number[]
  readonly clocks: readonly ClusterClock[]
  readonly down = new Set<number>()
  /** The delays of a query and of its reply. */
  delaysMs: readonly [number, number] = [0, 0]

  constructor(errors: readonly number[], origins: readonly Origin[] = []) {
    this.wallErrors = [...errors]
    this.clocks = errors.map((error, i) => {
      const clock = {
        monotonic: () => this.elapsed,
        wall: () => START + this.elapsed + (this.wallErrors[i] as number)
      }
      const others = errors.flatMap((_, other) => (other === i ? [] : [`n${other}`]))
      const start = { time: START + error, stepMs: 0, ...origins[i] }
      return new ClusterClock(clock, start, () => others)
    })
  }

  get first(): ClusterClock {
    return this.clocks[0] as ClusterClock
  }

  get errors(): number[] {
    return this.clocks.map((clock) => clock.now() - START - this.elapsed)
  }

  get spread(): number {
    return Math.max(...this.errors) - Math.min(...this.errors)
  }

  /** Lets node `to` read the clock of node `from`. */
  read(to: number, from: number): void {
    const [reader, peer] = [this.clocks[to], this.clocks[from]] as [ClusterClock, ClusterClock]
    const queriedAt = this.elapsed
    this.elapsed += this.delaysMs[0]
    const reported = { time: peer.now(), isKnown: peer.isKnown }
    this.elapsed += this.delaysMs[1]
    reader.onWallClock(`n${from}`, START + this.elapsed + (this.wallErrors[from] as number))
    reader.onReply(`n${from}`, { ...reported, queriedAt })
  }

  run(ticks: number): void {
    const up = [...this.clocks.keys()].filter((i) => !this.down.has(i))
    for (let tick = 0; tick < ticks; tick++) {
      this.elapsed += 1_000
      for (const i of up) this.clocks[i]?.tick()
      for (const to of up) for (const from of up) if (to !== from) this.read(to, from)
    }
  }

  /** Expects that the running nodes are within `boundMs` of `errorMs`. */
  expectAt(errorMs: number, boundMs = 3): void {
    const errors = this.errors.filter((_, i) => !this.down.has(i))
    expect(errors.filter((error) => Math.abs(error - errorMs) > boundMs)).toEqual([])
  }
}

test.each([1, 2, 3])(
  '%i nodes ignore steps of their wall clocks, and report them once',
  (count) => {
    const fixture = new Fixture(Array(count).fill(0))
    for (const error of [YEAR_MS, -YEAR_MS, 7_000, HOUR_MS, 0]) {
      const stepMs = error - (fixture.wallErrors[0] as number)
      fixture.wallErrors.fill(error)
      fixture.run(20)
      fixture.expectAt(0, 0)
      expect(fixture.first.takeAdjustments()).toEqual({ stepMs, correctionMs: 0 })
    }
  }
)

test('the time approaches the wall clocks of the majority by 0.05%', () => {
  const fixture = new Fixture([1_000, 1_000, 1_000])
  fixture.wallErrors[0] = 0
  fixture.run(200)
  fixture.expectAt(1_000)
  fixture.wallErrors[1] = 0
  fixture.run(200)
  fixture.expectAt(900)
  fixture.run(2_000)
  fixture.expectAt(0)
})

test.each([30, 4_000, -4_000, HOUR_MS, -HOUR_MS])('a node that is off by %i ms moves', (error) => {
  const fixture = new Fixture([error, 0, 0])
  fixture.run(1)
  fixture.expectAt(0)
  const { correctionMs } = fixture.first.takeAdjustments()
  expect(Math.abs(correctionMs + (error === 30 ? 0 : error))).toBeLessThanOrEqual(2)
})

test('of two times the earlier wins, but not before the third node had time to reply', () => {
  const fixture = new Fixture([0, -HOUR_MS, 0])
  fixture.down.add(2)
  fixture.run(2)
  expect([fixture.errors[0], fixture.first.isPeerInSync('n1')]).toEqual([0, false])
  expect(fixture.first.isPeerInSync('n2')).toBe(true)
  fixture.run(3)
  fixture.expectAt(-HOUR_MS)
})

const delays = fc.tuple(fc.nat(700), fc.nat(700))

test('no delay disturbs correct clocks', async () => {
  await fc.assert(
    fc.property(fc.array(delays, { maxLength: 10 }), (rounds) => {
      const fixture = new Fixture([0, 0, 0], [NEW])
      for (const delaysMs of rounds) {
        fixture.delaysMs = delaysMs
        fixture.run(1)
        fixture.expectAt(0, 0)
      }
    })
  )
})

test('any times converge to within a round trip, and stay between the extremes', async () => {
  const error = fc.oneof(fc.integer({ min: -6_000, max: 6_000 }), fc.integer())
  const errors = fc.array(error, { minLength: 2, maxLength: 7 })
  await fc.assert(
    fc.property(errors, fc.tuple(fc.nat(20), fc.nat(20)), (initial, delaysMs) => {
      const fixture = new Fixture(initial)
      fixture.wallErrors.fill(YEAR_MS)
      fixture.delaysMs = delaysMs
      fixture.run(4)
      expect(fixture.spread).toBeLessThanOrEqual(delaysMs[0] + delaysMs[1] + 4)
      expect(Math.min(...fixture.errors)).toBeGreaterThanOrEqual(Math.min(...initial))
      expect(Math.max(...fixture.errors)).toBeLessThanOrEqual(Math.max(...initial))
    })
  )
})

test('a reply that was overtaken, or that no query can have caused, is ignored', () => {
  const fixture = new Fixture([0, 0])
  fixture.run(2)
  for (const queriedAt of [1_999, 2_001]) {
    fixture.first.onReply('n1', { queriedAt, time: START, isKnown: true })
  }
  fixture.expectAt(0, 0)
})

test('the node that forms a cluster waits for all clocks, and takes their median', () => {
  const fixture = new Fixture([4_000, 0, -HOUR_MS], [NEW, NEW, NEW])
  const members = ['n0', 'n1', 'n2'].map((id) => ({ id }))
  fixture.read(0, 1)
  expect([fixture.first.bootstrap(members, 'n0'), fixture.first.isWaiting]).toEqual([false, true])
  fixture.read(0, 2)
  expect([fixture.first.bootstrap(members, 'n0'), fixture.first.isWaiting]).toEqual([true, false])
  fixture.run(1)
  fixture.expectAt(0)
})

test.each([NEW, REBOOTED])('nodes that are %j cannot outvote one that knows the time', (origin) => {
  const fixture = new Fixture([4_000, 4_000, 4_000, 4_000, 0], Array(4).fill(origin))
  fixture.down.add(4)
  fixture.run(2)
  expect(fixture.first.isWaiting).toBe(true)
  fixture.down.clear()
  fixture.read(0, 4)
  fixture.run(1)
  fixture.expectAt(0)
})

test.each([
  [50, 5, 50],
  [HOUR_MS, 12, 100]
])('new nodes that reach none that knows the time need a majority', (error, ticks, expected) => {
  const fixture = new Fixture([0, 100, error, 0, 0], Array(5).fill(NEW))
  fixture.down.add(3).add(4)
  fixture.run(ticks - 2)
  expect(fixture.clocks.filter(({ isWaiting }) => !isWaiting)).toEqual([])
  fixture.run(2)
  fixture.expectAt(expected)
})

test('a minority of new nodes waits for ever', () => {
  const fixture = new Fixture([0, 0, 0, 0], Array(4).fill(NEW))
  fixture.down.add(2).add(3)
  fixture.run(30)
  expect(fixture.first.isWaiting).toBe(true)
})

test.each([
  ['the median of clocks that agree', [3_000, 0, -HOUR_MS / 100], 0],
  ['the earliest of clocks that disagree', [HOUR_MS, 0, 2 * HOUR_MS], 0]
])('rebooted nodes take %s', (_, errors, expected) => {
  const fixture = new Fixture(errors, Array(3).fill(REBOOTED))
  fixture.run(2)
  expect(fixture.first.isKnown).toBe(true)
  fixture.expectAt(expected)
})

test('a rebooted node ignores a clock before its stored time, and then relies on its own', () => {
  const fixture = new Fixture([0, -YEAR_MS, 0], [REBOOTED, NEW, REBOOTED])
  fixture.down.add(2)
  fixture.run(10)
  const { first } = fixture
  expect(first.isWaiting).toBe(true)
  first.tick()
  expect([first.isWaiting, first.isKnown, fixture.errors[0]]).toEqual([false, false, 0])
  first.expectReading('n2')
  expect(first.isWaiting).toBe(true)
  fixture.down.clear()
  fixture.run(2)
  fixture.expectAt(0)
})

test('measures the wall clock against the wall clocks of the peers', () => {
  const fixture = new Fixture([0, 0, 0])
  expect(fixture.first.offsetMs).toBeUndefined()
  fixture.wallErrors[0] = HOUR_MS
  fixture.run(1)
  expect(fixture.first.offsetMs).toBe(HOUR_MS)
  fixture.wallErrors[1] = 2 * HOUR_MS
  fixture.run(1)
  expect(fixture.first.offsetMs).toBeUndefined()
})

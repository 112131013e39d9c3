import fc from 'fast-check'
import { expect, test } from 'vitest'
import { GroupClock } from '../../../../src/replication/group-clock.ts'
import { ClusterClock } from '../../../../src/server/cluster/cluster-clock.ts'

// Goal: cluster time follows elapsed time on all nodes, whatever the local wall clock shows.

const START = 1_700_000_000_000
const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS

/** `shift` is the error of this node's wall clock, and `peers` are the errors of the others. */
class Fixture {
  shift = 0
  peers: number[]
  elapsed = 0
  readonly port = {
    monotonic: () => 77.25 + this.elapsed,
    wall: () => Math.floor(START + this.elapsed + this.shift)
  }
  readonly clock: ClusterClock

  constructor(peers: number[], shift = 0) {
    this.shift = shift
    this.clock = new ClusterClock(this.port)
    this.peers = peers
    this.#status()
  }

  get trueTime(): number {
    return START + this.elapsed
  }

  get error(): number {
    return this.clock.now() - Math.floor(this.trueTime)
  }

  run(seconds: number): void {
    for (let i = 0; i < seconds; i++) {
      this.elapsed += 1_000
      this.#status()
      this.clock.tick()
    }
  }

  #status(): void {
    this.peers.forEach(
      (shift, i) => void this.clock.onReport(`n${i}`, Math.floor(this.trueTime + shift))
    )
  }
}

test.each([[[]], [[0]], [[0, 0]]])('ignores wall clock steps with peers %j', (peers) => {
  const fixture = new Fixture(peers)
  let stepMs = 0
  for (const shift of [YEAR_MS, -YEAR_MS, 700, HOUR_MS, 0]) {
    stepMs += shift - fixture.shift
    fixture.shift = shift
    expect(fixture.error).toBe(0)
    fixture.run(20)
    expect([fixture.error, fixture.clock.isReliable]).toEqual([0, true])
  }
  expect(fixture.clock.takeAdjustments()).toEqual({ stepMs, correctionMs: 0 })
})

test('reports a wall clock step once', () => {
  const fixture = new Fixture([])
  fixture.shift = HOUR_MS
  fixture.run(1)
  expect(fixture.clock.takeAdjustments()).toEqual({ stepMs: HOUR_MS, correctionMs: 0 })
  fixture.run(5)
  expect(fixture.clock.takeAdjustments()).toEqual({ stepMs: 0, correctionMs: 0 })
})

test('follows small adjustments of the wall clock', () => {
  const fixture = new Fixture([])
  for (let i = 1; i <= 10; i++) {
    fixture.shift = i * 100
    fixture.run(1)
  }
  expect(fixture.error).toBe(1_000)
})

test('a node that starts with a wrong clock adopts the median after 3 s', () => {
  const fixture = new Fixture([0, 0], HOUR_MS)
  expect([fixture.clock.isReliable, fixture.error]).toEqual([false, HOUR_MS])
  fixture.run(2)
  expect([fixture.clock.isReliable, fixture.error]).toEqual([false, HOUR_MS])
  fixture.run(1)
  expect([fixture.clock.isReliable, Math.abs(fixture.error) <= 1]).toEqual([true, true])
  expect(Math.abs(fixture.clock.takeAdjustments().correctionMs + HOUR_MS)).toBeLessThanOrEqual(1)
})

test.each([
  [4_990, true],
  [5_010, false],
  [-4_990, true],
  [-5_010, false]
])('at %i ms from the median, in sync is %s', (shift, isInSync) => {
  expect(new Fixture([0, 0], shift).clock.isReliable).toBe(isInSync)
})

test('the earlier of two times wins, and three different times have no median', () => {
  const ahead = new Fixture([0], HOUR_MS)
  expect([ahead.clock.isReliable, ahead.clock.isPeerInSync('n0')]).toEqual([false, true])
  const behind = new Fixture([0], -HOUR_MS)
  expect([behind.clock.isReliable, behind.clock.isPeerInSync('n0')]).toEqual([true, false])
  const three = new Fixture([HOUR_MS, 2 * HOUR_MS])
  expect([three.clock.isReliable, three.clock.isPeerInSync('n0'), three.error]).toEqual([
    false,
    true,
    0
  ])
  three.run(30)
  expect(three.error).toBe(0)
})

test('the best estimate is the median if the node is skewed, else its own time', () => {
  const fixture = new Fixture([0, 0], 4_000)
  const likely = (): number => Math.abs(fixture.clock.estimate() - fixture.trueTime)
  expect(likely()).toBe(4_000)
  const off = new Fixture([0, 0], HOUR_MS)
  expect(Math.abs(off.clock.estimate() - off.trueTime)).toBeLessThanOrEqual(1)
  const apart = new Fixture([HOUR_MS, 2 * HOUR_MS])
  expect(apart.clock.estimate()).toBe(apart.clock.now())
})

test('a peer is in sync if it is close to the median or has not reported', () => {
  const fixture = new Fixture([0, 0, YEAR_MS], -YEAR_MS)
  expect(['n0', 'n1', 'n2', 'n9'].map((node) => fixture.clock.isPeerInSync(node))).toEqual([
    true,
    true,
    false,
    true
  ])
})

test('measures the wall clock offset against the wall clocks of the peers', () => {
  const fixture = new Fixture([0, 0])
  fixture.shift = HOUR_MS
  expect(Math.round((fixture.clock.offsetMs ?? 0) / 10) * 10).toBe(HOUR_MS)
  expect(new Fixture([]).clock.offsetMs).toBeUndefined()
})

test('uses the wall clock of a peer that reports no cluster time', () => {
  const fixture = new Fixture([])
  fixture.clock.onReport('old', START + HOUR_MS)
  fixture.clock.onReport('new', START + HOUR_MS, { time: START, isKnown: true })
  expect([fixture.clock.isPeerInSync('old'), fixture.clock.isPeerInSync('new')]).toEqual([
    false,
    true
  ])
})

test('readings expire by ticks, not by the time that the process was paused', () => {
  const fixture = new Fixture([0, 0], HOUR_MS)
  fixture.peers = []
  fixture.elapsed += 60_000
  expect(fixture.clock.isReliable).toBe(false)
  for (let i = 0; i < 2; i++) fixture.run(1)
  expect(fixture.clock.isReliable).toBe(false)
})

const steps = fc.array(
  fc.record({
    seconds: fc.integer({ min: 0, max: 20 }),
    ms: fc.double({ min: 0, max: 999, noNaN: true }),
    shift: fc.oneof(
      fc.integer({ min: -6_000, max: 6_000 }),
      fc.integer({ min: -YEAR_MS, max: YEAR_MS })
    )
  }),
  { maxLength: 40 }
)

test('with two correct peers, group time stays within about 5 s of true time', () => {
  fc.assert(
    fc.property(
      fc.tuple(fc.integer({ min: -400, max: 400 }), fc.integer({ min: -400, max: 400 })),
      steps,
      (peers, walk) => {
        const fixture = new Fixture(peers)
        const group = new GroupClock(fixture.port, fixture.clock, START)
        let last = 0
        for (const { seconds, ms, shift } of walk) {
          fixture.shift = shift
          fixture.elapsed += ms
          for (let i = 0; i < seconds; i++) {
            fixture.run(1)
            group.observe(last)
          }
          const now = group.now()
          expect(now).toBeGreaterThanOrEqual(last)
          expect(Math.abs(now - fixture.trueTime)).toBeLessThanOrEqual(5_402)
          last = now
        }
      }
    )
  )
})

/** A node with a new disk in a cluster of five. */
function newNode(shift: number): { clock: ClusterClock; report: (...peers: Peer[]) => void } {
  const port = { monotonic: () => 0, wall: () => START + shift }
  const clock = new ClusterClock(port, { time: START + shift, stepMs: 0, isNew: true }, () => 5)
  const report = (...peers: Peer[]): void =>
    peers.forEach(([ahead, isKnown], i) => {
      clock.onReport(`n${i}`, START + HOUR_MS, { time: START + ahead, isKnown })
    })
  return { clock, report }
}
type Peer = readonly [ahead: number, isKnown: boolean]

test('a new node whose clock is a few seconds slow takes the time of a node that knows it', () => {
  const { clock, report } = newNode(-3_451)
  report([0, true])
  clock.tick()
  expect([clock.now(), clock.isKnown]).toEqual([START, true])
})

test('a new node does not set its time back for a delayed status message', () => {
  const { clock, report } = newNode(0)
  report([-3_451, true])
  clock.tick()
  expect([clock.now(), clock.isKnown]).toEqual([START, true])
})

test('new nodes cannot outvote a node that knows the cluster time', () => {
  const { clock, report } = newNode(HOUR_MS)
  report([HOUR_MS, false])
  expect([clock.agreed(), clock.isReliable, clock.isKnown]).toEqual([undefined, false, false])
  report([HOUR_MS, false], [0, true])
  expect([clock.agreed(), clock.isReliable, clock.isPeerInSync('n0')]).toEqual([
    START,
    false,
    false
  ])
  for (let i = 0; i < 3; i++) clock.tick()
  expect([clock.now(), clock.isKnown]).toEqual([START, true])
  const old = new Fixture([])
  old.clock.onReport('n0', START, { time: START + HOUR_MS, isKnown: false })
  old.clock.onReport('n1', START, { time: START + HOUR_MS, isKnown: false })
  expect([old.clock.isReliable, old.error]).toEqual([true, 0])
})

test('if all nodes are new, a majority determines the time', () => {
  const { clock, report } = newNode(0)
  report([0, false])
  clock.tick()
  expect([clock.isReliable, clock.isKnown]).toEqual([false, false])
  report([0, false], [HOUR_MS, false], [0, false])
  expect([clock.isReliable, clock.agreed()]).toEqual([true, START])
  clock.tick()
  expect(clock.isKnown).toBe(true)
})

test('a rebooted node ignores a clock that is before its stored time', () => {
  const start = { time: START, stepMs: 0, beforeReboot: START - HOUR_MS }
  const clock = new ClusterClock({ monotonic: () => 0, wall: () => START }, start, () => 3)
  clock.onReport('n0', 1_000, { time: 1_000, isKnown: false })
  for (let i = 0; i < 4; i++) clock.tick()
  expect([clock.now(), clock.isKnown]).toEqual([START, false])
  clock.onReport('n1', START, { time: START, isKnown: false })
  clock.tick()
  expect([clock.now(), clock.isKnown]).toEqual([START, true])
})

test('an updated node does not adopt the fast clock of one node of version 1', () => {
  const { clock } = newNode(0)
  clock.onReport('old', START + HOUR_MS)
  for (let i = 0; i < 4; i++) clock.tick()
  expect([clock.now(), clock.agreed()]).toEqual([START, START])
})

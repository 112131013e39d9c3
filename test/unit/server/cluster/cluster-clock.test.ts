import fc from 'fast-check'
import { expect, test } from 'vitest'
import { GroupTime } from '../../../../src/replication/group-clock.ts'
import { ClusterClock } from '../../../../src/server/cluster/cluster-clock.ts'

// Goal: cluster time goes on by elapsed time, the same on all nodes, and a group's time stays
// right, or at least goes on, whatever this node's wall clock shows.

const START = 1_700_000_000_000
const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS

/** A node among `peers`, which report times; `shift` is what its wall clock shows too much. */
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

  get true(): number {
    return START + this.elapsed
  }

  /** How far cluster time is ahead of the true one. */
  get error(): number {
    return this.clock.now() - Math.floor(this.true)
  }

  /** Statuses come each second. */
  run(seconds: number): void {
    for (let i = 0; i < seconds; i++) {
      this.elapsed += 1_000
      this.#status()
      this.clock.tick()
    }
  }

  #status(): void {
    this.peers.forEach((shift, i) => void this.clock.hear(`n${i}`, Math.floor(this.true + shift)))
  }
}

test.each([[[]], [[0]], [[0, 0]]])('beside %j a clock that is set moves nothing', (peers) => {
  const on = new Fixture(peers)
  let setMs = 0
  for (const shift of [YEAR_MS, -YEAR_MS, 700, HOUR_MS, 0]) {
    setMs += shift - on.shift
    on.shift = shift
    expect(on.error).toBe(0)
    on.run(20)
    expect([on.error, on.clock.fit]).toEqual([0, true])
  }
  expect(on.clock.takeNews()).toEqual({ setMs, takenMs: 0 })
})

test('that it was set is news once', () => {
  const on = new Fixture([])
  on.shift = HOUR_MS
  on.run(1)
  expect(on.clock.takeNews()).toEqual({ setMs: HOUR_MS, takenMs: 0 })
  on.run(5)
  expect(on.clock.takeNews()).toEqual({ setMs: 0, takenMs: 0 })
})

test('a clock that is disciplined in small steps is followed', () => {
  const on = new Fixture([])
  for (let i = 1; i <= 10; i++) {
    on.shift = i * 100
    on.run(1)
  }
  expect(on.error).toBe(1_000)
})

test('who starts with a wrong clock takes the time of the others after 3 s', () => {
  const on = new Fixture([0, 0], HOUR_MS)
  expect([on.clock.fit, on.error]).toEqual([false, HOUR_MS])
  on.run(2)
  expect([on.clock.fit, on.error]).toEqual([false, HOUR_MS])
  on.run(1)
  expect([on.clock.fit, Math.abs(on.error) <= 1]).toEqual([true, true])
  expect(Math.abs(on.clock.takeNews().takenMs + HOUR_MS)).toBeLessThanOrEqual(1)
})

test.each([
  [4_990, true],
  [5_010, false],
  [-4_990, true],
  [-5_010, false]
])('%i ms off the median: fit is %s', (shift, fit) => {
  expect(new Fixture([0, 0], shift).clock.fit).toBe(fit)
})

test('of two times the one behind is right; among times that all differ none is', () => {
  const ahead = new Fixture([0], HOUR_MS)
  expect([ahead.clock.fit, ahead.clock.isFit('n0')]).toEqual([false, true])
  const behind = new Fixture([0], -HOUR_MS)
  expect([behind.clock.fit, behind.clock.isFit('n0')]).toEqual([true, false])
  const three = new Fixture([HOUR_MS, 2 * HOUR_MS])
  expect([three.clock.fit, three.clock.isFit('n0'), three.error]).toEqual([false, true, 0])
  three.run(30)
  expect(three.error).toBe(0)
})

test('the likely time is what the others agree on, for who is off, and else the own', () => {
  const on = new Fixture([0, 0], 4_000)
  const likely = (): number => Math.abs(on.clock.likely() - on.true)
  expect(likely()).toBe(4_000)
  const off = new Fixture([0, 0], HOUR_MS)
  expect(Math.abs(off.clock.likely() - off.true)).toBeLessThanOrEqual(1)
  const apart = new Fixture([HOUR_MS, 2 * HOUR_MS])
  expect(apart.clock.likely()).toBe(apart.clock.now())
})

test('leadership may go to whoever is near the median or was not heard', () => {
  const on = new Fixture([0, 0, YEAR_MS], -YEAR_MS)
  expect(['n0', 'n1', 'n2', 'n9'].map((node) => on.clock.isFit(node))).toEqual([
    true,
    true,
    false,
    true
  ])
})

test('how far the wall clock is off is told by those of the others', () => {
  const on = new Fixture([0, 0])
  on.shift = HOUR_MS
  expect(Math.round((on.clock.offsetMs ?? 0) / 10) * 10).toBe(HOUR_MS)
  expect(new Fixture([]).clock.offsetMs).toBeUndefined()
})

test('nodes that report no time of the cluster go by their wall clocks', () => {
  const on = new Fixture([])
  on.clock.hear('old', START + HOUR_MS)
  on.clock.hear('new', START + HOUR_MS, { time: START, isKnown: true })
  expect([on.clock.isFit('old'), on.clock.isFit('new')]).toEqual([false, true])
})

test('who is silent for more than 5 s of our own ticks no longer counts', () => {
  const on = new Fixture([0, 0], HOUR_MS)
  on.peers = []
  on.elapsed += 60_000
  expect(on.clock.fit).toBe(false)
  for (let i = 0; i < 2; i++) on.run(1)
  expect(on.clock.fit).toBe(false)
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

test('beside two right clocks, no wall clock moves a group further than 5 s from the truth', () => {
  fc.assert(
    fc.property(
      fc.tuple(fc.integer({ min: -400, max: 400 }), fc.integer({ min: -400, max: 400 })),
      steps,
      (peers, walk) => {
        const on = new Fixture(peers)
        const group = new GroupTime(on.port, on.clock, START)
        let last = 0
        for (const { seconds, ms, shift } of walk) {
          on.shift = shift
          on.elapsed += ms
          for (let i = 0; i < seconds; i++) {
            on.run(1)
            group.heard(last)
          }
          const now = group.now()
          expect(now).toBeGreaterThanOrEqual(last)
          expect(Math.abs(now - on.true)).toBeLessThanOrEqual(5_402)
          last = now
        }
      }
    )
  )
})

/** A node with a new disk in a cluster of five. */
function newNode(shift: number): { clock: ClusterClock; hear: (...peers: Peer[]) => void } {
  const port = { monotonic: () => 0, wall: () => START + shift }
  const clock = new ClusterClock(port, { time: START + shift, setMs: 0, isNew: true }, () => 5)
  const hear = (...peers: Peer[]): void =>
    peers.forEach(([ahead, isKnown], i) => {
      clock.hear(`n${i}`, START + HOUR_MS, { time: START + ahead, isKnown })
    })
  return { clock, hear }
}
type Peer = readonly [ahead: number, isKnown: boolean]

test('nodes that never had the time of the cluster outvote nobody who has', () => {
  const { clock, hear } = newNode(HOUR_MS)
  hear([HOUR_MS, false])
  expect([clock.agreed(), clock.fit, clock.isKnown]).toEqual([undefined, false, false])
  hear([HOUR_MS, false], [0, true])
  expect([clock.agreed(), clock.fit, clock.isFit('n0')]).toEqual([START, false, false])
  for (let i = 0; i < 3; i++) clock.tick()
  expect([clock.now(), clock.isKnown]).toEqual([START, true])
  const old = new Fixture([])
  old.clock.hear('n0', START, { time: START + HOUR_MS, isKnown: false })
  old.clock.hear('n1', START, { time: START + HOUR_MS, isKnown: false })
  expect([old.clock.fit, old.error]).toEqual([true, 0])
})

test('where all nodes are new, a majority of the cluster has the time', () => {
  const { clock, hear } = newNode(0)
  hear([0, false])
  clock.tick()
  expect([clock.fit, clock.isKnown]).toEqual([false, false])
  hear([0, false], [HOUR_MS, false], [0, false])
  expect([clock.fit, clock.agreed()]).toEqual([true, START])
  clock.tick()
  expect(clock.isKnown).toBe(true)
})

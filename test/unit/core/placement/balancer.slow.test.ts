import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { sum } from '../../../../src/base/platform/sum.ts'
import { NO_PROBLEMS } from '../../../../src/base/protocol/health/report.ts'
import type { ClusterHealth } from '../../../../src/core/placement/cluster-health.ts'
import { keyOf } from '../../../../src/core/placement/consistent-hashing/layout.ts'
import { PlacementDriver } from '../../../../src/core/placement/placement-driver.ts'
import { heldBy } from '../../../../src/core/placement/sizes/costs.ts'
import {
  type ClusterPlan,
  computePlan,
  lackOfRoom
} from '../../../../src/core/placement/status/preview.ts'
import { DrivenMap, nodesOf, UNREACHABLE_MS } from './driven-map.ts'

const MIB = 2 ** 20
const GIB = 2 ** 30
const DAY_MINUTES = 24 * 60

const sizesOf = (size: (partition: number) => number): number[] =>
  Array.from({ length: 64 }, (_, p) => size(p))

/** A cluster under one leader, whose time passes in minutes. */
function start(nodes: number) {
  const cluster = new DrivenMap(nodesOf(nodes))
  const driver = new PlacementDriver()
  const first = cluster.layout
  const held = (amounts = cluster.map.balance?.bytes ?? []) => heldBy(cluster.layout, amounts)
  let now = 0
  return {
    cluster,
    held,
    /** `size` for the partitions that began on n0, and `other` for the rest. */
    skewed: (size: number, other = 0) => sizesOf((p) => (first[p]?.includes('n0') ? size : other)),
    /** The fullest node as a multiple of the mean. */
    fullest(amounts?: readonly number[]): number {
      const all = [...held(amounts).values()]
      return (Math.max(...all) * all.length) / sum(all)
    },
    /** Returns the number of copied replicas. */
    pass(minutes: number, health: Partial<ClusterHealth> = {}): number {
      let copies = 0
      for (const end = now + 60_000 * minutes; now < end; now += 60_000)
        copies += cluster.settle({ ...health, now }, driver)
      return copies
    }
  }
}

function tenants(seed: string): number[] {
  const random = seededRandom(seed)
  const homes = Array.from({ length: 200 }, () => random.below(64))
  return sizesOf((p) => sum(homes.map((home, i) => (home === p ? (20 * GIB) / (i + 1) : 0))))
}

test('uneven nodes are evened out after ten minutes, with the fewest copies and no new set', () => {
  const { cluster, skewed, pass, fullest } = start(6)
  cluster.resize(skewed(GIB))
  expect(pass(10)).toBe(0)
  expect(pass(1)).toBe(3 * 16)
  expect([fullest(), cluster.sets]).toEqual([1, 2])
  expect(pass(120)).toBe(0)
})

test('nothing moves for a brief or small imbalance, beside a dead node, or by count', () => {
  const { cluster, skewed, pass } = start(6)
  for (const sizes of [skewed(GIB), skewed(GIB, GIB), skewed(GIB)]) {
    cluster.resize(sizes)
    expect(pass(8)).toBe(0)
  }
  for (const sizes of [skewed(15 * MIB), skewed(1.14 * GIB, 0.86 * GIB)]) {
    cluster.resize(sizes)
    expect(pass(20)).toBe(0)
  }
  cluster.resize(skewed(GIB)).apply({ type: 'set', settings: { replaceAfterMs: 86_400_000 } })
  expect(pass(20, { isWorking: (node) => node !== 'n0' })).toBe(0)
  cluster.apply({ type: 'set', settings: { balance: 'count' } })
  expect(pass(20)).toBe(0)
  expect(() => cluster.apply({ type: 'balance', work: [] })).toThrow('set it to "size" first')
  expect(cluster.apply({ type: 'set', settings: { balance: 'size' } }).settle()).toBe(3 * 16)
})

test('even data that grows for a day does not move', () => {
  const { cluster, pass } = start(7)
  const random = seededRandom('even')
  for (let hour = 1; hour <= 24; hour++) {
    cluster.resize(sizesOf(() => hour * (90 + random.below(20)) * MIB))
    expect(pass(60)).toBe(0)
  }
})

test('while tenants drift for a day, no partition returns to a set that it has left', () => {
  const { cluster, pass, fullest } = start(9)
  const [from, to] = [tenants('morning'), tenants('night')]
  const paths = cluster.layout.map((nodes) => [keyOf(nodes)])
  for (let minute = 0; minute < DAY_MINUTES; minute += 20) {
    cluster.resize(
      sizesOf((p) => (from[p] as number) + (4 * (to[p] as number) * minute) / DAY_MINUTES)
    )
    pass(20)
    expect(fullest()).toBeLessThan(1.2)
    for (const [p, set] of cluster.layout.map(keyOf).entries())
      if (paths[p]?.at(-1) !== set) paths[p]?.push(set)
  }
  expect(paths.flat().length).toBeGreaterThan(paths.length)
  expect(paths.filter((path) => new Set(path).size < path.length)).toEqual([])
})

test('a partition that has moved stays for an hour', () => {
  const { cluster, skewed, pass } = start(6)
  const before = cluster.resize(skewed(GIB)).layout.map(keyOf)
  pass(11)
  cluster.resize(cluster.layout.map((nodes, p) => (keyOf(nodes) === before[p] ? 0 : GIB)))
  expect(pass(59)).toBe(0)
  expect(pass(15)).toBe(3 * 8)
})

test('a node that runs low sheds a quarter at once, and does not get it back', () => {
  const { cluster, skewed, pass, held } = start(6)
  cluster.resize(skewed(GIB, GIB))
  pass(1, { hasDiskSpace: (node) => node !== 'n0' })
  expect(held().get('n0')).toBe(24 * GIB)
  expect(pass(120, { roomBytesOf: (node) => (node === 'n0' ? 8 : 100) * GIB })).toBe(0)
  expect(pass(15), 'until its disk is enlarged').toBe(3 * 8)
})

test('a receiver keeps half of its room', () => {
  const { cluster, skewed, pass } = start(6)
  cluster.resize(skewed(GIB))
  expect(pass(1, { hasDiskSpace: (node) => node !== 'n0', roomBytesOf: () => 5 * GIB })).toBe(3 * 2)
})

test('joins and removals place by size, so that nothing moves afterwards', () => {
  const { cluster, pass, fullest } = start(6)
  cluster.resize(tenants('growing')).join(...nodesOf(9).slice(6))
  for (const [sets, leaving] of [
    [3, []],
    [4, ['n1', 'n2', 'n3', 'n4']]
  ] as const) {
    for (const node of leaving) cluster.apply({ type: 'remove', node })
    pass(1)
    expect(fullest()).toBeLessThan(1.05)
    expect(cluster.sets).toBe(sets)
    expect(pass(30)).toBe(0)
  }
})

test('a partition that is too large gets a set of its own, and the others are even', () => {
  const { cluster, pass, held } = start(12)
  cluster.resize(sizesOf((p) => (p === 5 ? 100 : 1) * GIB))
  pass(11)
  expect(new Set(held().values())).toEqual(new Set([100 * GIB, 21 * GIB]))
})

test('two large partitions of one set are separated in exchange for small ones', () => {
  const { cluster, skewed, pass, fullest } = start(6)
  const sizes = skewed(0, GIB)
  for (const size of [30, 30]) sizes[sizes.indexOf(0)] = size * GIB
  cluster.resize(sizes)
  pass(11)
  expect(fullest()).toBeLessThan(1.05)
})

test('a balance by load holds against the sizes until the next request', () => {
  const { cluster, skewed, pass, fullest } = start(6)
  const work = skewed(9, 1)
  cluster.resize(skewed(GIB, GIB)).apply({ type: 'balance', work })
  pass(1)
  expect(fullest(work)).toBeLessThan(1.15)
  expect(fullest()).toBeGreaterThan(1.3)
  expect(pass(120)).toBe(0)
  cluster.apply({ type: 'balance', work: [] }).settle()
  expect(fullest()).toBe(1)
})

test('work in a single partition moves nothing, now or later', () => {
  const { cluster, skewed, pass } = start(6)
  cluster.resize(skewed(GIB, GIB)).apply({ type: 'balance', work: sizesOf((p) => Number(p === 5)) })
  expect(pass(20)).toBe(0)
})

test('growth outweighs an earlier balance by load', () => {
  const { cluster, skewed, pass, fullest } = start(6)
  cluster
    .resize(skewed(GIB, GIB))
    .apply({ type: 'balance', work: skewed(11, 10) })
    .settle()
  cluster.resize(skewed(20 * GIB, GIB))
  pass(11)
  expect(fullest()).toBeLessThan(1.2)
})

test('a low node sheds its small partitions, however large others are', () => {
  const { cluster, skewed, pass, held } = start(6)
  const low = cluster.resize(skewed(GIB, 100 * GIB)).layout.find((nodes) => nodes.includes('n0'))
  pass(1, { hasDiskSpace: (node) => !low?.includes(node) })
  expect(held().get('n0')).toBe(24 * GIB)
})

test('one disk that stays low leaves its set half of its share', () => {
  const { cluster, skewed, pass, held } = start(6)
  cluster.resize(skewed(GIB, GIB))
  pass(30, { hasDiskSpace: (node) => node !== 'n0' })
  expect(held().get('n0')).toBe(16 * GIB)
})

test('a preview names a node that lacks the room', () => {
  const { cluster, skewed } = start(6)
  const { map } = cluster.resize(skewed(0, GIB))
  const lackWith = (roomBytes: number): string | undefined => {
    const reports = new Map([['n0', { ...NO_PROBLEMS, roomBytes }]])
    const view = {
      map,
      leaders: [],
      moving: [],
      waiting: 0,
      unreachable: [],
      low: [],
      full: [],
      reports
    }
    const plan = computePlan({ view, waiting: [], isSettled: true }, [
      { type: 'balance', work: [] }
    ])
    return lackOfRoom(plan as ClusterPlan, view)
  }
  expect(lackWith(15 * GIB)).toMatch(/^node n0 would receive 16.*, but has room for 15/)
  expect(lackWith(17 * GIB)).toBeUndefined()
})

test.each([
  ['join', 'n6'],
  ['removal', 'n1']
])('a %s gives a node no more than it has room for', (change, small) => {
  const receivedWith = (room: number): number => {
    const { cluster, pass, held } = start(6)
    cluster.resize(sizesOf(() => GIB))
    const before = held().get(small) ?? 0
    const received = (): number => (held().get(small) ?? 0) - before
    if (change === 'join') cluster.join(...nodesOf(7).slice(6))
    else cluster.apply({ type: 'remove', node: 'n0' })
    pass(30, { roomBytesOf: (node) => (node === small ? room - received() : 100 * GIB) })
    return received()
  }
  expect(receivedWith(100 * GIB)).toBeGreaterThan(4 * GIB)
  expect(receivedWith(4 * GIB)).toBeLessThan(4 * GIB)
})

test('a repair that no node has room for waits, and then goes on as usual', () => {
  const layoutWith = (room: number) => {
    const { cluster, pass } = start(6)
    cluster.resize(sizesOf(() => GIB)).lose('n0')
    const before = cluster.layout
    pass(1, { roomBytesOf: () => room })
    if (room < GIB) expect(cluster.layout).toEqual(before)
    pass(1, { roomBytesOf: () => 100 * GIB })
    expect(cluster.loadOf('n0')).toBe(0)
    return cluster.layout
  }
  expect(layoutWith(GIB / 2)).toEqual(layoutWith(100 * GIB))
})

test('a member that is unreachable during the plan gets no more than it had', () => {
  const { cluster } = start(6)
  cluster.resize(sizesOf(() => GIB)).apply({ type: 'remove', node: 'n0' })
  const before = cluster.loadOf('n1')
  cluster.dead.add('n1')
  cluster.step({ roomBytesOf: (node) => (node === 'n1' ? 0 : 100 * GIB) })
  cluster.dead.clear()
  cluster.settle()
  expect(cluster.loadOf('n0')).toBe(0)
  expect(cluster.loadOf('n1')).toBeLessThanOrEqual(before)
})

test('a new leader respects the room, although it has listed its moves before', () => {
  const { cluster } = start(6)
  cluster.resize(sizesOf(() => GIB)).join(...nodesOf(7).slice(6))
  const driver = new PlacementDriver()
  driver.pendingMoves(cluster.map)
  cluster.settle({ roomBytesOf: (node) => (node === 'n6' ? 4 : 100) * GIB }, driver)
  expect(cluster.loadOf('n6')).toBeLessThan(4)
})

test('a plan by size waits for the room of a new node, but not for a dead one', () => {
  const joined = () => {
    const { cluster } = start(6)
    cluster.resize(sizesOf(() => GIB)).join(...nodesOf(7).slice(6))
    cluster.dead.add('n6')
    return cluster
  }
  const withRoom = (bytes: number): Partial<ClusterHealth> => ({
    roomBytesOf: (node) => (node === 'n6' ? bytes : 100 * GIB)
  })
  const [cluster, driver] = [joined(), new PlacementDriver()]
  cluster.settle({ ...withRoom(0), now: 1_000 - UNREACHABLE_MS }, driver)
  cluster.dead.clear()
  cluster.settle(withRoom(4 * GIB), driver)
  expect(cluster.loadOf('n6')).toBe(2)

  const repaired = joined().lose('n0')
  repaired.settle(withRoom(0))
  expect(repaired.loadOf('n0')).toBe(0)
})

test('replicas that are yet to be copied take up room in the next plan', () => {
  const { cluster } = start(6)
  const roomBytesOf = (node: string): number => (node === 'n6' ? 29 : 100) * GIB
  cluster.resize(sizesOf(() => GIB)).join(...nodesOf(7).slice(6))
  cluster.settle({ roomBytesOf })
  const votersInMove = () => nodesOf(6).map(({ id }) => id)
  cluster.apply({ type: 'remove', node: 'n0' }).step({ roomBytesOf, votersInMove })
  cluster.settle()
  expect(cluster.loadOf('n6')).toBeLessThan(29)
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  type PlannedNode,
  sharesOf
} from '../../../../../src/core/placement/consistent-hashing/balancing.ts'
import { initialPlacement } from '../../../../../src/core/placement/target.ts'
import { longTest } from '../../../../long-test.ts'
import { scaled } from '../../../../scale.ts'
import { type Plan, planMoves } from '../planned-moves.ts'

// The rules of `plan` hold for clusters that grow and shrink at random.

interface Cluster {
  readonly zones: readonly string[]
  readonly partitions: number
  readonly replicas: number
}

const anyCluster: fc.Arbitrary<Cluster> = fc.record({
  zones: fc.oneof(
    fc.array(fc.constant(''), { minLength: 1, maxLength: 12 }),
    fc.array(fc.constantFrom('a', 'b', 'c', 'd', ''), { minLength: 1, maxLength: 12 })
  ),
  partitions: fc.constantFrom(1, 2, 4, 16, 64),
  replicas: fc.constantFrom(1, 2, 3, 5)
})

/** Joins, leaves and changes of the replica count. `leave` is an index modulo the node count. */
const anyHistory = fc.array(
  fc.oneof(
    fc.record({ join: fc.constantFrom('a', 'b', 'c', 'd', '') }),
    fc.record({ leave: fc.nat() }),
    fc.record({ replicas: fc.constantFrom(1, 2, 3, 5) })
  ),
  { maxLength: 8 }
)

const nodesIn = (zones: readonly string[]): PlannedNode[] =>
  zones.map((zone, i) => ({ id: `node-${String(i).padStart(3, '0')}`, zone }))

function loadsOf(lists: readonly (readonly string[])[]): Map<string, number> {
  const loads = new Map<string, number>()
  for (const id of lists.flat()) loads.set(id, (loads.get(id) ?? 0) + 1)
  return loads
}

function zoneNames(nodes: readonly PlannedNode[]): Map<string, string> {
  return new Map(nodes.map(({ id, zone }) => [id, zone === '' ? `node ${id}` : zone]))
}

/** Asserts the invariants of every plan. */
function check(nodes: readonly PlannedNode[], result: Plan, cluster: Omit<Cluster, 'zones'>): void {
  const { partitions } = cluster
  const replicas = Math.min(cluster.replicas, nodes.length)
  const sorted = [...nodes].sort((a, b) => (a.id < b.id ? -1 : 1))
  const shares = sharesOf(sorted, partitions, replicas)
  const zones = zoneNames(nodes)
  const zoneCount = new Set(zones.values()).size
  expect(result.desired.length).toBe(partitions)
  const wrong = result.desired.filter((list) => {
    const used = new Set(list.map((id) => zones.get(id)))
    const isSpread = used.size === Math.min(zoneCount, replicas)
    return list.length !== replicas || new Set(list).size !== replicas || !isSpread
  })
  expect(wrong, 'lists of the wrong length, or not in distinct zones').toEqual([])
  expect(result.desired.flat().filter((id) => !zones.has(id))).toEqual([])
  const loads = loadsOf(result.desired)
  const leaders = loadsOf(result.desired.map((list) => list.slice(0, 1)))
  for (const [i, { id }] of sorted.entries()) {
    const load = loads.get(id) ?? 0
    expect(load, `bound of ${id}`).toBeLessThanOrEqual(shares[i]?.bound ?? -1)
    if (zoneCount === nodes.length) {
      const average = (partitions * replicas) / nodes.length
      expect(load).toBeLessThanOrEqual(Math.ceil(Math.round(average * 110) / 100))
    }
    expect(leaders.get(id) ?? 0, `leaders on ${id}`).toBeLessThanOrEqual(Math.ceil(load / replicas))
  }
}

function movedReplicas(result: Plan): number {
  return result.moves.reduce((sum, { add }) => sum + add.length, 0)
}

/** Replans after each event, starting from the previous plan. */
function replay(
  start: Cluster,
  history: readonly ({ join: string } | { leave: number } | { replicas: number })[],
  seen: (nodes: readonly PlannedNode[], result: Plan, cluster: Omit<Cluster, 'zones'>) => void
): { nodes: readonly PlannedNode[]; result: Plan; replicas: number } {
  const { partitions } = start
  let { replicas } = start
  let nodes: readonly PlannedNode[] = nodesIn(start.zones)
  let result = planMoves({ nodes, settings: { partitions, replicas }, current: [] })
  seen(nodes, result, { partitions, replicas })
  let next = nodes.length
  for (const event of history) {
    if ('join' in event) nodes = [...nodes, { id: `later-${next++}`, zone: event.join }]
    else if ('replicas' in event) replicas = event.replicas
    else if (nodes.length > 1) nodes = nodes.toSpliced(event.leave % nodes.length, 1)
    result = planMoves({ nodes, settings: { partitions, replicas }, current: result.desired })
    seen(nodes, result, { partitions, replicas })
  }
  return { nodes, result, replicas }
}

test('every plan respects load bounds and spreads zones and leaders', async () => {
  await fc.assert(
    fc.property(anyCluster, anyHistory, (start, history) => {
      replay(start, history, check)
    }),
    { numRuns: scaled(30, 60) }
  )
})

test('the plan does not depend on the order of the nodes', async () => {
  await fc.assert(
    fc.property(anyCluster, anyHistory, (start, history) => {
      const { nodes, result, replicas } = replay(start, history, () => undefined)
      const settings = { partitions: start.partitions, replicas }
      const current = result.desired.map((list) => list.slice(1))
      const again = planMoves({ nodes, settings, current })
      expect(planMoves({ nodes: nodes.toReversed(), settings, current })).toEqual(again)
    }),
    { numRuns: scaled(50, 100) }
  )
})

test('replanning an executed plan yields no moves', async () => {
  await fc.assert(
    fc.property(anyCluster, (start) => {
      const { nodes, result, replicas } = replay(start, [], () => undefined)
      const settings = { partitions: start.partitions, replicas }
      const again = planMoves({ nodes, settings, current: result.desired })
      expect(again).toEqual({ desired: result.desired, moves: [] })
    }),
    { numRuns: scaled(50, 100) }
  )
})

/** Clusters with equal zones or none, where even load and zone spread never conflict. */
const evenCluster = fc
  .record({
    zoneCount: fc.constantFrom(0, 3, 4),
    perZone: fc.integer({ min: 1, max: 4 }),
    partitions: fc.constantFrom(16, 64, 256),
    replicas: fc.constantFrom(1, 2, 3)
  })
  .map(({ zoneCount, perZone, partitions, replicas }) => {
    const names = zoneCount === 0 ? ['', '', ''] : ['a', 'b', 'c', 'd'].slice(0, zoneCount)
    return { zones: Array.from({ length: perZone }, () => names).flat(), partitions, replicas }
  })

test('a join moves at most 1.2 times the ideal share, and only to the joiner', async () => {
  await fc.assert(
    fc.property(evenCluster, fc.nat(), (start, pick) => {
      const { partitions, replicas, zones } = start
      const settings = { partitions, replicas }
      const before = planMoves({ nodes: nodesIn(zones), settings, current: [] })
      const joiner = { id: 'joiner', zone: zones[pick % zones.length] ?? '' }
      const nodes = [...nodesIn(zones), joiner]
      const after = planMoves({ nodes, settings, current: before.desired })
      check(nodes, after, start)
      expect(after.moves.filter(({ add }) => add.join() !== 'joiner')).toEqual([])
      const ideal = (partitions * replicas) / nodes.length
      expect(movedReplicas(after)).toBeLessThanOrEqual(Math.ceil(1.2 * ideal))
      expect(movedReplicas(after)).toBeGreaterThanOrEqual(Math.floor(0.5 * ideal))
    }),
    { numRuns: scaled(30, 60) }
  )
})

test('removing a node moves only its own replicas', async () => {
  await fc.assert(
    fc.property(evenCluster, fc.nat(), (start, pick) => {
      const { partitions, replicas } = start
      const settings = { partitions, replicas }
      const nodes = nodesIn(start.zones)
      const before = planMoves({ nodes, settings, current: [] })
      const leaver = nodes[pick % nodes.length]?.id ?? ''
      const rest = nodes.filter(({ id }) => id !== leaver)
      const after = planMoves({ nodes: rest, settings, current: before.desired })
      check(rest, after, start)
      expect(after.moves.filter(({ remove }) => remove.join() !== leaver)).toEqual([])
      const held = before.desired.filter((list) => list.includes(leaver)).length
      expect(after.moves.length).toBe(held)
    }),
    { numRuns: scaled(30, 60) }
  )
})

test('a node with a higher weight gets more replicas', () => {
  const nodes = [
    { id: 'a', zone: '', weight: 2 },
    ...['b', 'c', 'd'].map((id) => ({ id, zone: '' }))
  ]
  const result = planMoves({ nodes, settings: { partitions: 100, replicas: 1 }, current: [] })
  const loads = loadsOf(result.desired)
  expect(loads.get('a')).toBeGreaterThanOrEqual(40)
  expect(loads.get('b')).toBeLessThanOrEqual(22)
})

test('a small zone holds every partition, and the other zones share evenly', () => {
  const nodes = nodesIn(['a', 'a', 'a', 'b', 'b', 'b', 'c'])
  const shares = sharesOf(nodes, 64, 3)
  expect(shares.map(({ ideal }) => Math.round(ideal * 100))).toEqual([
    2133, 2133, 2133, 2133, 2133, 2133, 6400
  ])
  expect(shares[6]?.bound).toBe(64)
})

longTest('a thousand nodes are planned within a second', () => {
  const nodes = nodesIn(Array.from({ length: 1_000 }, (_, i) => `zone ${i % 5}`))
  const settings = { partitions: 4_096, replicas: 3 }
  const first = planMoves({ nodes: nodes.slice(0, 100), settings, current: [] })
  // Takes the best CPU time of three runs, since the machine may be busy.
  const took = [1, 2, 3].map(() => {
    const before = process.cpuUsage().user
    planMoves({ nodes, settings, current: [] })
    return (process.cpuUsage().user - before) / 1_000
  })
  expect(Math.min(...took)).toBeLessThan(1_000)
  check(nodes, planMoves({ nodes, settings, current: [] }), settings)
  const joined = nodes.slice(0, 101)
  check(joined, planMoves({ nodes: joined, settings, current: first.desired }), settings)
})

test('the initial placement has 1, 3 or 5 system replicas and unique ids', () => {
  for (const [count, system] of [
    [1, 1],
    [2, 1],
    [3, 3],
    [4, 3],
    [5, 5],
    [8, 5]
  ] as const) {
    const nodes = nodesIn(Array.from({ length: count }, (_, i) => `zone ${i % 5}`))
    const settings = { partitions: 8, replicas: 3 }
    const { placements, nextReplica } = initialPlacement(nodes, settings, 7)
    expect(placements.map(({ group }) => group)).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8])
    expect(placements[0]?.members.length).toBe(system)
    expect(placements[8]?.members.length).toBe(Math.min(3, count))
    const members = placements.flatMap((placement) => placement.members)
    expect(members.every(({ voter }) => voter)).toBe(true)
    expect(members.map(({ replica }) => replica)).toEqual(members.map((_, i) => i + 7))
    expect(nextReplica).toBe(members.length + 7)
    const used = new Set(placements[0]?.members.map(({ node }) => node))
    expect(used.size).toBe(system)
  }
})

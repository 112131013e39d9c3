import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { decodeNodeRecord, encodeNodeRecord } from '../../../../src/base/protocol/cluster/map.ts'
import type { PlannedNode } from '../../../../src/core/placement/consistent-hashing/balancing.ts'
import { plan, planSystem } from '../../../../src/core/placement/consistent-hashing/planner.ts'
import { scaled } from '../../../scale.ts'
import { planMoves } from './planned-moves.ts'

const anyMachines = fc.array(
  fc.record({
    zone: fc.constantFrom('', 'a', 'b', 'c'),
    processes: fc.integer({ min: 1, max: 4 })
  }),
  { minLength: 1, maxLength: 6 }
)

/** A node id is the number of its machine, a dot and the number of its process. */
function nodesOf(machines: readonly { zone: string; processes: number }[]): PlannedNode[] {
  return machines.flatMap(({ zone, processes }, m) =>
    Array.from({ length: processes }, (_, p) => ({
      id: `${m}.${p}`,
      zone,
      ...(p === 0 ? {} : { machine: `${m}.0` })
    }))
  )
}

const machineOf = (id: string): number => Number.parseInt(id, 10)
const distinct = (values: readonly unknown[]): number => new Set(values).size

test('replicas are spread over zones, then over machines, from any earlier placement', async () => {
  await fc.assert(
    fc.property(anyMachines, anyMachines, fc.constantFrom(1, 3, 5), (before, after, replicas) => {
      const settings = { partitions: 16, replicas }
      const current = plan({ nodes: nodesOf(before), settings, current: [] })
      const nodes = nodesOf(after)
      const { desired } = planMoves({ nodes, settings, current })
      const zones = after.map(({ zone }, m) => zone || m)
      for (const ids of desired) {
        const machines = ids.map(machineOf)
        expect(distinct(ids)).toBe(Math.min(replicas, nodes.length))
        expect(distinct(machines)).toBe(Math.min(replicas, after.length))
        expect(distinct(machines.map((m) => zones[m]))).toBe(Math.min(replicas, distinct(zones)))
      }
    }),
    { seed: 1, numRuns: scaled(60, 200) }
  )
})

test('new processes take replicas only from their own machine, and the plan is stable', () => {
  const settings = { partitions: 64, replicas: 3 }
  const machines = (processes: number) => nodesOf(Array(3).fill({ zone: '', processes }))
  const current = plan({ nodes: machines(1), settings, current: [] })
  const nodes = machines(4)
  const { desired, moves } = planMoves({ nodes, settings, current })
  for (const { add, remove } of moves) {
    expect(add.map(machineOf).sort()).toEqual(remove.map(machineOf).sort())
  }
  for (const { id } of nodes) expect(desired.filter((ids) => ids.includes(id))).toHaveLength(16)
  expect(plan({ nodes, settings, current: desired })).toEqual(desired)
})

test('the system group survives the loss of the largest of three machines', () => {
  const nodes = nodesOf([8, 1, 1].map((processes) => ({ zone: '', processes })))
  expect(planSystem(nodes, 3, []).map(machineOf).sort()).toEqual([0, 1, 2])
})

test.each([
  ['aaabc', 1, 3, 3],
  ['aabbc', 1, 3, 5],
  ['aaabc', 1, 5, 5],
  ['abc', 2, 3, 3],
  ['abc', 2, 5, 5],
  ['abcdefgh', 1, 8, 7],
  ['ab', 1, 3, 1]
])(
  'in the zones %s, with %i processes and %i replicas, the system group has %i',
  (zones, processes, replicas, size) => {
    const nodes = nodesOf([...zones].map((zone) => ({ zone, processes })))
    expect(planSystem(nodes, replicas, [])).toHaveLength(size)
  }
)

test('a node record keeps zone and machine apart', () => {
  const node = { id: 'b', storeId: 's', addresses: [], http: '', state: 'up' } as const
  for (const place of [{ zone: 'z' }, { zone: '', machine: 'a' }, { zone: 'z', machine: 'a' }]) {
    expect(decodeNodeRecord(encodeNodeRecord({ ...node, ...place }))).toEqual({ ...node, ...place })
  }
})

test.each([[[4, 4, 4]], [[8, 2, 2]], [[8, 1, 1, 1]]])(
  'no machine of %j has a majority of five replicas',
  (counts) => {
    const nodes = nodesOf(counts.map((processes) => ({ zone: '', processes })))
    const { desired } = planMoves({ nodes, settings: { partitions: 64, replicas: 5 }, current: [] })
    const shares = desired.flatMap((ids) => [...Map.groupBy(ids, machineOf).values()])
    expect(Math.max(...shares.map(({ length }) => length))).toBe(2)
  }
)

import { expect, test } from 'vitest'
import { type Random, seededRandom } from '../../../../../src/base/platform/random.ts'
import type { NodeRecord } from '../../../../../src/base/protocol/cluster/map.ts'
import { countCopies } from '../../../../../src/core/placement/consistent-hashing/layout.ts'
import {
  machineOf,
  type PlanInput,
  plan
} from '../../../../../src/core/placement/consistent-hashing/planner.ts'
import { spareNodes, targetOf } from '../../../../../src/core/placement/target.ts'
import { candidateNodes } from '../../../../../src/core/state/cluster-map/cluster.ts'
import { pick } from '../../../../../src/testing/simulation/draws.ts'
import { scaled, seeds } from '../../../../scale.ts'
import { nodeRecord } from '../../../../support/state/cluster-maps.ts'
import { DrivenMap } from '../driven-map.ts'
import { planMoves } from '../planned-moves.ts'

// Goal: on any topology, sets keep the planner's rules and its limit on copies, and come to rest.

const CHANGES = 6

/** Returns a function that creates the next node. */
function drawTopology(random: Random): () => NodeRecord {
  const zones = pick(random, [0, 0, 2, 3, 3, 5])
  const weights = pick(random, [[1], [1], [1, 2], [0.5, 1, 1.1, 3]])
  const sharesMachines = random.below(3) === 0
  const nodes: NodeRecord[] = []
  return () => {
    const other = sharesMachines && random.below(2) === 0 ? nodes.at(-1) : undefined
    const zone = other?.zone ?? (zones === 0 ? '' : `z${random.below(zones)}`)
    const more = { zone, machine: other && machineOf(other), weight: pick(random, weights) }
    const node = nodeRecord(`${random.below(1_000)}-${nodes.length}`, more)
    nodes.push(node)
    return node
  }
}

function inputOf({ map, layout }: DrivenMap): PlanInput {
  const spares = spareNodes(map)
  const nodes = candidateNodes(map.nodes).filter(({ id }) => !spares.has(id))
  return { nodes, settings: map.settings, current: layout }
}

function expectRulesHold(cluster: DrivenMap): void {
  expect(planMoves(inputOf(cluster)).moves).toEqual([])
  expectSpread(cluster)
}

function expectSpread({ map, layout }: DrivenMap): void {
  const nodes = candidateNodes(map.nodes)
  expect(map.destinations).toBeUndefined()
  for (const domainOf of [machineOf, (node: NodeRecord) => node.zone || machineOf(node)]) {
    const count = (own: readonly NodeRecord[]): number => new Set(own.map(domainOf)).size
    const spreads = layout.map((ids) => count(nodes.filter(({ id }) => ids.includes(id))))
    expect(Math.min(...spreads)).toBe(Math.min(map.settings.replicas, count(nodes)))
  }
}

test.each(seeds(scaled(6, 200)))('random joins, removals and losses: seed %i', (seed) => {
  const random = seededRandom(`sets ${seed}`)
  const nextNode = drawTopology(random)
  const replicas = pick(random, [1, 2, 3, 3, 3, 5])
  const settings = { replicas, partitions: pick(random, [32, 64]), spares: random.below(4) === 0 }
  const cluster = new DrivenMap(Array.from({ length: 1 + random.below(12) }, nextNode), settings)
  expect(cluster.settle()).toBe(0)
  for (let i = 0; i < CHANGES; i++) {
    const nodes = candidateNodes(cluster.map.nodes)
    const node = pick(random, nodes).id
    if (nodes.length <= replicas || random.below(2) === 0) cluster.join(nextNode())
    else if (i % 2 === 0) cluster.apply({ type: 'remove', node })
    else cluster.lose(node)
    const { map, layout: current } = cluster
    expect(targetOf({ ...map, nodes: map.nodes.toReversed() })).toEqual(targetOf(map))
    const copies = cluster.settle()
    expect(copies, 'no replica is copied in vain').toBe(countCopies(current, cluster.layout))
    const minimal = plan({ ...inputOf(cluster), current })
    expect(copies).toBeLessThanOrEqual(2 * countCopies(current, minimal))
    expectRulesHold(cluster)
  }
  cluster.apply({ type: 'regroup' }).settle()
  expectRulesHold(cluster)
  expect(cluster.sets).toBeLessThanOrEqual(candidateNodes(cluster.map.nodes).length)
})

test.each(seeds(scaled(6, 200)))('the same with partitions of uneven sizes: seed %i', (seed) => {
  const random = seededRandom(`sizes ${seed}`)
  const nextNode = drawTopology(random)
  const [replicas, partitions] = [pick(random, [1, 2, 3, 3, 3, 5]), pick(random, [2, 32, 64])]
  const placement = pick(random, ['sets', 'sets', 'partitions'] as const)
  const settings = { replicas, partitions, placement, spares: random.below(4) === 0 }
  const cluster = new DrivenMap(Array.from({ length: 1 + random.below(12) }, nextNode), settings)
  for (let i = 0; i < CHANGES; i++) {
    cluster.resize(Array.from({ length: partitions }, () => 2 ** 36 / (1 + random.below(100))))
    expect(cluster.settle(), 'new sizes move nothing at once').toBe(0)
    const nodes = candidateNodes(cluster.map.nodes)
    const node = pick(random, nodes).id
    if (i % 3 === 2) cluster.apply({ type: 'balance', work: [] })
    else if (nodes.length <= replicas || random.below(2) === 0) cluster.join(nextNode())
    else if (i % 2 === 0) cluster.apply({ type: 'remove', node })
    else cluster.lose(node)
    const { map, layout: current } = cluster
    expect(targetOf({ ...map, nodes: map.nodes.toReversed() })).toEqual(targetOf(map))
    expect(cluster.settle(), 'no replica is copied in vain').toBe(
      countCopies(current, cluster.layout)
    )
    expectSpread(cluster)
  }
  cluster.apply({ type: 'set', settings: { balance: 'count' } }).settle()
  expectRulesHold(cluster)
})

import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/platform/random.ts'
import { pick } from '../../../../src/testing/simulation/draws.ts'
import { scaled, seeds } from '../../../scale.ts'
import { nodeRecord } from '../../../support/state/cluster-maps.ts'
import { DrivenMap } from './driven-map.ts'

// Goal: the bounds of docs/reference/settings.md hold while a cluster grows from 3 nodes to 30 and
// shrinks again. They are computed here from the numbers in the manual, not by the planner.

const REPLICAS = 64 * 3
const FACTORS = { partitions: 1, sets: 2 } as const

const sum = (all: readonly number[]): number => all.reduce((a, b) => a + b, 0)

const cases = (['partitions', 'sets'] as const).flatMap((placement) =>
  seeds(scaled(1, 30)).map((seed) => [placement, seed] as const)
)

test.each(cases)('the placement %s stays within its bounds: seed %i', (placement, seed) => {
  const random = seededRandom(`bounds ${seed}`)
  const newNode = () => nodeRecord(`n${random.below(2 ** 32)}`)
  const cluster = new DrivenMap([newNode(), newNode(), newNode()], { placement })
  const ids = new Set(cluster.map.nodes.map(({ id }) => id))
  const loads = (): number[] => [...ids].map((id) => cluster.loadOf(id))
  /** `held` is what a removed node had. */
  const check = (change: () => DrivenMap, held = 0): void => {
    const share = REPLICAS / ids.size
    const [least, most] = [Math.floor(0.75 * share), Math.ceil(1.1 * share)]
    const excess = sum(loads().map((load) => Math.max(0, load - most)))
    const shortfall = sum(loads().map((load) => (load < least ? Math.ceil(share) - load : 0)))
    const needed = held + Math.max(excess, shortfall)
    expect(change().settle(), `${ids.size} nodes`).toBeLessThanOrEqual(FACTORS[placement] * needed)
    expect(Math.max(...loads()), `${ids.size} nodes`).toBeLessThanOrEqual(most)
    expect(Math.min(...loads()), `${ids.size} nodes`).toBeGreaterThanOrEqual(least)
  }
  while (ids.size < 30) {
    const node = newNode()
    ids.add(node.id)
    check(() => cluster.join(node))
  }
  while (ids.size > 3) {
    const node = pick(random, [...ids])
    ids.delete(node)
    check(() => cluster.apply({ type: 'remove', node }), cluster.loadOf(node))
  }
})

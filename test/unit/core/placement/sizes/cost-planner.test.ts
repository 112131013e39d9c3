import { expect, test } from 'vitest'
import { countCopies } from '../../../../../src/core/placement/consistent-hashing/layout.ts'
import { planByCount, rebalance } from '../../../../../src/core/placement/sizes/cost-planner.ts'
import { costsOf, excessesOf } from '../../../../../src/core/placement/sizes/costs.ts'

/** Evens out partitions of these sizes in GiB on seven nodes. */
function rebalanced(sizes: readonly number[]) {
  const settings = { partitions: sizes.length, replicas: 3, placement: 'sets' } as const
  const nodes = Array.from({ length: 7 }, (_, i) => ({ id: `n${i}`, zone: '' }))
  const current = planByCount({ nodes, settings, current: [], previous: undefined })
  const input = { nodes, settings, current, previous: current }
  const costs = costsOf(input, { bytes: sizes.map((gib) => gib * 2 ** 30) })
  const layout = rebalance(input, current, costs) ?? current
  return { fullest: excessesOf(layout, costs)[0]?.ratio, copies: countCopies(current, layout) }
}

test.each([[[2, 16, 4, 3, 16, 6, 9, 20]], [[14, 6, 4, 19, 9, 4, 11, 16]]])(
  'two partitions are swapped where no single move evens out %j GiB',
  (sizes) => expect(rebalanced(sizes).fullest).toBeLessThan(1.2)
)

test('a swap that gains too little causes no copies', () => {
  const { fullest, copies } = rebalanced([2, 5, 11, 2, 20, 1, 6, 11])
  expect(fullest).toBeLessThan(1.2)
  expect(copies).toBeLessThanOrEqual(7)
})

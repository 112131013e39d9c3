import { expect, test } from 'vitest'
import { planByCount, rebalance } from '../../../../src/core/placement/cost-planner.ts'
import { costsOf, excessesOf } from '../../../../src/core/placement/costs.ts'

test.each([[[2, 16, 4, 3, 16, 6, 9, 20]], [[14, 6, 4, 19, 9, 4, 11, 16]]])(
  'two partitions are swapped where no single move evens out %j GiB',
  (sizes) => {
    const settings = { partitions: sizes.length, replicas: 3, placement: 'sets' } as const
    const nodes = Array.from({ length: 7 }, (_, i) => ({ id: `n${i}`, zone: '' }))
    const current = planByCount({ nodes, settings, current: [], previous: undefined })
    const input = { nodes, settings, current, previous: current }
    const costs = costsOf(input, { bytes: sizes.map((gib) => gib * 2 ** 30) })
    const [fullest] = excessesOf(rebalance(input, current, costs) ?? current, costs)
    expect(fullest?.ratio).toBeLessThan(1.2)
  }
)

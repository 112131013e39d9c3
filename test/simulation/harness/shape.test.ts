import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { drawShape } from './shape.ts'

test('seeds draw every valid cluster size', () => {
  const random = seededRandom('shapes')
  const shapes = Array.from({ length: 2_000 }, () => drawShape(random))
  const seen = (of: (shape: (typeof shapes)[number]) => number): number[] =>
    [...new Set(shapes.map(of))].sort((a, b) => a - b)
  expect(seen(({ nodes, spares }) => nodes - spares)).toEqual([1, 3, 5, 7])
  expect(seen(({ partitions }) => partitions)).toEqual([1, 2, 4, 8, 16, 32, 64])
  expect(seen(({ clients }) => clients)).toEqual([2, 3, 4, 5])
  const fixed = shapes.filter(({ moves }) => moves === undefined)
  expect([...new Set(fixed.map(({ nodes, replicas }) => nodes * 10 + replicas))].sort()).toEqual([
    31, 33, 51, 53, 55, 71, 73, 75
  ])
  expect(fixed.length / shapes.length).toBeCloseTo(0.5, 1)
  const tiny = shapes.filter(({ isTiny }) => isTiny).length
  expect(tiny / shapes.length).toBeCloseTo(0.5, 1)
})

test('shapes with membership changes have spare nodes', () => {
  const random = seededRandom('elastic')
  const shapes = Array.from({ length: 500 }, () => drawShape(random))
  for (const { moves, spares, replicas } of shapes) {
    if (moves === undefined) expect(spares).toBe(0)
    else expect([spares > 0, replicas >= 3]).toEqual([true, true])
  }
})

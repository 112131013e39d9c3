import { expect, test } from 'vitest'
import { HashRing } from '../../../../../src/core/placement/consistent-hashing/hash-ring.ts'

// A ring walk is deterministic, and adding or removing a node does not reorder the others.

const nodes = ['ann', 'bob', 'cid', 'dan', 'eve'].map((id) => ({ id }))
const names = Array.from({ length: 200 }, (_, i) => `partition ${i}`)

test('a walk returns each node once', () => {
  const ring = new HashRing(nodes)
  for (const name of names) {
    expect([...ring.walk(name, 9)].sort()).toEqual([0, 1, 2, 3, 4])
    expect(ring.walk(name, 2)).toEqual(ring.walk(name, 9).slice(0, 2))
  }
})

test('removing a node keeps the order of the others', () => {
  const ring = new HashRing(nodes)
  const without = new HashRing(nodes.filter(({ id }) => id !== 'cid'))
  const ids = ['ann', 'bob', 'dan', 'eve']
  for (const name of names) {
    const all = ring.walk(name, 5).map((index) => nodes[index]?.id)
    const rest = without.walk(name, 5).map((index) => ids[index])
    expect(all.filter((id) => id !== 'cid')).toEqual(rest)
  }
})

test('a node comes first in proportion to its weight', () => {
  const weighed = [...nodes.slice(0, 4), { id: 'eve', weight: 2 }]
  const ring = new HashRing(weighed)
  const first = weighed.map(() => 0)
  for (let i = 0; i < 6_000; i++) {
    const [index = -1] = ring.walk(`name ${i}`, 1)
    first[index] = (first[index] ?? 0) + 1
  }
  for (const [i, count] of first.entries()) {
    const ideal = i === 4 ? 2_000 : 1_000
    expect(count, weighed[i]?.id).toBeGreaterThan(ideal * 0.7)
    expect(count, weighed[i]?.id).toBeLessThan(ideal * 1.35)
  }
})

test('a weight above 8 adds no points', () => {
  const walksAt = (weight: number) => {
    const ring = new HashRing(nodes.map((node) => ({ ...node, weight })))
    return names.map((name) => ring.walk(name, 5))
  }
  expect(walksAt(100)).toEqual(walksAt(8))
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { RecentChanges } from '../../../../../src/core/replication/watches/recent-changes.ts'
import { RecentChangesBudget } from '../../../../../src/core/replication/watches/recent-changes-budget.ts'

const NODE_BYTES = 100_000
const LIMITS = { recentChangesMax: 1e6, recentBytesMax: 1e6, nodeRecentBytesMax: NODE_BYTES }

function changeAt(position: number, bytes: number) {
  const record = new Uint8Array(bytes)
  return {
    position,
    revision: position,
    rowKey: Uint8Array.of(1),
    record,
    expired: false,
    stamp: 0
  }
}

function start(count: number, position = 0) {
  const budget = new RecentChangesBudget(LIMITS)
  const histories = Array.from({ length: count }, () => new RecentChanges(position))
  for (const history of histories) budget.add(history)
  let last = position
  const write = (index: number, bytes: number) => {
    const history = histories[index] as RecentChanges
    history.add(changeAt(++last, bytes), 0)
    const written = { history, position: last, bytes: budget.addedBytes(history) }
    budget.release(history, last)
    budget.evict()
    return written
  }
  return { budget, histories, write }
}

test('the limit holds, and the latest changes that fill half of it are all kept', async () => {
  const writes = fc.array(fc.tuple(fc.nat(7), fc.nat(15_000)), { minLength: 40, maxLength: 80 })
  await fc.assert(
    fc.property(writes, (drawn) => {
      const { budget, histories, write } = start(8)
      const written = drawn.map(([index, bytes]) => write(index, bytes))
      expect(budget.bytes).toBe(histories.reduce((sum, { bytes }) => sum + bytes, 0))
      expect(budget.bytes).toBeLessThanOrEqual(NODE_BYTES)
      let age = 0
      for (const { history, position, bytes } of written.toReversed()) {
        age += bytes
        if (age <= NODE_BYTES / 2) expect(history.compactedUpTo).toBeLessThan(position)
      }
    })
  )
})

test('a quiet partition keeps its few old changes, but not a large one', () => {
  const { histories, write } = start(3)
  for (let i = 0; i < 5; i++) write(0, 10)
  write(1, 30_000)
  for (let i = 0; i < 500; i++) write(2, 1_000)
  expect(histories.slice(0, 2).map(({ count }) => count)).toEqual([5, 0])
})

test('few writes cause an eviction, even if the oldest changes all differ in age', () => {
  const quiet = 60
  const { budget, write } = start(1 + quiet)
  for (let i = 1; i <= quiet; i++) {
    write(i, 10)
    write(0, 2_000)
  }
  for (let i = 0; i < 500; i++) write(0, 10)
  let evictions = 0
  for (let i = 1; i <= quiet; i++) {
    const before = budget.bytes
    if (before + write(i, 10).bytes > budget.bytes) evictions++
  }
  expect(evictions).toBeLessThan(quiet / 4)
})

test('restored changes leave little by little', () => {
  const { budget, histories, write } = start(2, 75)
  const restored = histories[0] as RecentChanges
  const changes = Array.from({ length: 75 }, (_, i) => changeAt(i + 1, 1_000))
  restored.prepend({ after: 0, upTo: 75, changes })
  budget.releaseRestored(restored, 75)
  write(1, 5_000)
  expect(restored.count).toBe(71)
})

test.each([
  [16_000, 10_000, 90_000],
  [1e9, 10_000, 37_500],
  [1e9, 50_000, 50_000]
])('beside %i bytes of locations, groups of %i keep %i in all', (locations, group, kept) => {
  const budget = new RecentChangesBudget({ ...LIMITS, recentBytesMax: group }, () => locations)
  for (let i = 0; i < 200; i++) {
    const history = new RecentChanges(0)
    budget.add(history)
    history.add(changeAt(1, 700), 0)
    budget.release(history, 1)
    budget.evict()
  }
  expect(budget.bytes / kept).toSatisfy((share) => share > 0.95 && share <= 1)
})

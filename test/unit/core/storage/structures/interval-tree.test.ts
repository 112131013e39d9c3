import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { type KeySpan, spanOfPrefix } from '../../../../../src/base/protocol/reads/scan.ts'
import { IntervalTree } from '../../../../../src/core/storage/structures/interval-tree.ts'

test('finds the same items as a linear search while items come and go', () => {
  const random = seededRandom('intervals')
  const items: { id: number; from: number; to: number; span: KeySpan }[] = []
  const tree = new IntervalTree<(typeof items)[number]>()
  for (let id = 0; id < 1_000; id++) {
    const from = random.below(50)
    const to = random.below(20) === 0 ? Number.POSITIVE_INFINITY : from + 1 + random.below(8)
    const end = Number.isFinite(to) ? Uint8Array.of(to) : undefined
    const item = { id, from, to, span: { start: Uint8Array.of(from), end } }
    items.push(item)
    tree.add(item)
    for (const removed of items.splice(random.below(60), 2)) tree.delete(removed)
    const first = random.below(60)
    const last = first + random.below(3)
    const found = tree.overlapping(Uint8Array.of(first), Uint8Array.of(last))
    expect(found.map((one) => one.id).sort((a, b) => a - b)).toEqual(
      items.filter((one) => one.from <= last && first < one.to).map((one) => one.id)
    )
  }
  expect([...tree]).toEqual(items)
})

test('a search among 10,000 prefixes that were added in order examines fewer than 50', () => {
  const tree = new IntervalTree()
  let examined = 0
  for (let i = 10_000; i < 20_000; i++) {
    const span = spanOfPrefix(utf8(`${i}/`))
    tree.add({
      get span() {
        examined++
        return span
      }
    })
  }
  for (let i = 10_000; i < 20_000; i += 99) {
    examined = 0
    expect(tree.overlapping(utf8(`${i}/key`))).toHaveLength(1)
    expect(examined).toBeLessThan(50)
  }
})

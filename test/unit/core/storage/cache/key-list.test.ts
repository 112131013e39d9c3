import { assert, expect, test } from 'vitest'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { KeyList } from '../../../../../src/core/storage/cache/key-list.ts'
import { CacheHarness } from './cache-harness.ts'

test.each([1, 3, 100])('lists of %i keys show the moment of their call', (countMax) => {
  const harness = new CacheHarness(`lists of ${countMax}`)
  const random = seededRandom(`${countMax}`)
  const model = new Set<string>()
  const change = (): void => {
    for (let count = random.below(12); count > 0; count--) {
      const key = `k${10 + random.below(30)}`
      const isPut = random.below(2) === 0
      harness.set(1, key, isPut ? 'v' : undefined)
      model[isPut ? 'add' : 'delete'](key)
    }
  }
  let isFlushing = false
  const flushSometimes = (): void => {
    if (isFlushing || random.below(3) > 0) return
    isFlushing = true
    harness.cache.flush(() => {
      isFlushing = false
    })
  }
  harness.set(2, 'k20', 'of another group')
  for (let step = 0; step < 300; step++) {
    change()
    flushSometimes()
    const [start, end] = [`k${10 + random.below(10)}`, `k${30 + random.below(15)}`]
    const present = [...model].sort()
    const list = harness.wait<KeyList | DiskFault>((done) => {
      harness.cache.listKeys(1, { gte: utf8(start), lt: utf8(end), countMax, bytesMax: 999 }, done)
      change()
      flushSometimes()
    })
    assert(!(list instanceof DiskFault))
    const bound = (list.next && utf8Text(list.next)) ?? end
    const expected = present.filter((key) => key >= start && key < bound)
    expect(list.keys().map(utf8Text)).toEqual(expected)
    expect(list.count).toBe(expected.length)
    expect(bound > start && bound <= end).toBe(true)
  }
})

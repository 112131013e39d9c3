import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { scaled } from '../../scale.ts'
import { checkWatch, type GroupDelivery, type SeenChange } from './watch.ts'

const change = (position: number, key: string, more: Partial<SeenChange> = {}): SeenChange => {
  return { position, ordinal: 0, key, revision: position, value: 'v', expired: false, ...more }
}

const COMMITTED: readonly SeenChange[] = [
  change(2, 'a'),
  change(3, 'b'),
  change(5, 'a', { value: undefined }),
  change(7, 'a', { revision: 6 }),
  change(7, 'b', { revision: 6, ordinal: 1 }),
  change(9, 'a', { value: undefined, expired: true }),
  change(9, 'a', { ordinal: 1, revision: 10 })
]

const violations = (
  shown: Partial<GroupDelivery>,
  watches = (_: string): boolean => true
): string[] => {
  const whole = { group: 1, from: 0, changes: COMMITTED, upTo: 10, partialCount: 0, ...shown }
  return checkWatch({ name: 'w', watches, shown: [whole] }, new Map([[1, COMMITTED]]))
}

const without = (i: number): readonly SeenChange[] => COMMITTED.toSpliced(i, 1)
const twice = (i: number): readonly SeenChange[] =>
  COMMITTED.toSpliced(i, 0, COMMITTED[i] as SeenChange)

test('accepts any range of the committed changes', () => {
  expect(violations({})).toEqual([])
  expect(violations({ from: 3, changes: COMMITTED.slice(2) })).toEqual([])
  expect(violations({ upTo: 6, changes: COMMITTED.slice(0, 3) })).toEqual([])
  expect(violations({ upTo: 6, partialCount: 1, changes: COMMITTED.slice(0, 4) })).toEqual([])
  const ofB = COMMITTED.filter(({ key }) => key === 'b')
  expect(violations({ changes: ofB }, (key) => key === 'b')).toEqual([])
})

test.each([
  ['a change missed in the middle', { changes: without(2) }, 'was next'],
  ['a missed last change', { changes: without(6) }, 'missed'],
  ['a change after the cursor', { upTo: 6, changes: COMMITTED.slice(0, 4) }, 'unexpected change'],
  ['a change before the start', { from: 3 }, 'unexpected change'],
  ['a duplicate change', { changes: twice(1) }, 'delivered twice'],
  ['half of a transaction', { upTo: 7, changes: COMMITTED.slice(0, 4) }, 'missed'],
  [
    'a cursor ahead of the delivered changes',
    { upTo: 10, changes: COMMITTED.slice(0, 5) },
    'missed'
  ],
  [
    'a change that was never committed',
    { changes: [change(2, 'a', { value: 'x' })], upTo: 2 },
    'unexpected change'
  ],
  [
    'an expiry delivered as a delete',
    { changes: COMMITTED.with(5, change(9, 'a', { value: undefined })) },
    'unexpected change'
  ],
  [
    'reordered changes',
    {
      changes: [...COMMITTED.slice(0, 3), ...COMMITTED.slice(3, 5).reverse(), ...COMMITTED.slice(5)]
    },
    'was next'
  ]
])('finds %s', (_, shown, word) => {
  expect(violations(shown).join()).toContain(word)
})

test('finds revisions of a key that do not rise', () => {
  const changes = [change(1, 'a', { revision: 5 }), change(2, 'a', { revision: 5 })]
  const shown = [{ group: 1, from: 0, changes, upTo: 2, partialCount: 0 }]
  const run = { name: 'w', watches: () => true, shown }
  expect(checkWatch(run, new Map([[1, changes]])).join()).toContain('does not rise')
})

test('accepts generated histories, and detects a dropped or repeated change', () => {
  for (let seed = 0; seed < scaled(500, 5_000); seed++) {
    const random = seededRandom(`watch-${seed}`)
    const all: SeenChange[] = []
    let position = 0
    for (let i = 0; i < 1 + random.below(30); i++) {
      position += 1 + random.below(3)
      const count = 1 + random.below(3)
      for (let ordinal = 0; ordinal < count; ordinal++) {
        all.push(change(position, `k${ordinal}`, { ordinal, value: `${seed}-${i}` }))
      }
    }
    const watches = (key: string): boolean => random.fork(key).below(4) > 0
    const from = random.below(position + 1)
    const upTo = from + random.below(position - from + 1)
    const right = all.filter((one) => one.position > from && one.position <= upTo)
    const changes = right.filter(({ key }) => watches(key))
    const check = (shown: readonly SeenChange[]): string[] => {
      const one = { group: 1, from, changes: shown, upTo, partialCount: 0 }
      return checkWatch({ name: 'w', watches, shown: [one] }, new Map([[1, all]]))
    }
    expect(check(changes), `seed ${seed}`).toEqual([])
    if (changes.length === 0) continue
    const at = random.below(changes.length)
    expect(check(changes.toSpliced(at, 1)), `seed ${seed}`).not.toEqual([])
    const again = changes.toSpliced(at, 0, changes[at] as SeenChange)
    expect(check(again), `seed ${seed}`).not.toEqual([])
  }
})

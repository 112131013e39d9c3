import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  chooseCorrections,
  type Difference
} from '../../../../../src/core/integrity/repair/corrections.ts'
import { hashItem, MultisetHash } from '../../../../../src/core/state/rows/multiset-hash.ts'

/** The peer lacks every tenth row. */
function difference(i: number): Difference {
  const key = utf8(`k${1_000 + i}`)
  const change = new MultisetHash(...hashItem(key, key, 0))
  return { key, hash: i % 10 === 0 ? undefined : change, change }
}

const differences = (length: number) => Array.from({ length }, (_, i) => difference(i))
const sumOf = (some: readonly Difference[]) =>
  some.reduce((sum, { change }) => sum.plus(change), new MultisetHash())

test.each([
  ['scattered ones among few', 24, [0, 3, 11, 23]],
  ['adjacent ones among many', 500, [99, 100, 101]],
  ['adjacent ones around a row that the peer has lost', 500, [99, 101]]
])('of the differences, a repair finds %s', (_, count, numbers) => {
  const wanted = numbers.map(difference)
  expect(chooseCorrections(differences(count), [], sumOf(wanted))).toEqual(wanted)
})

test('a row with a damaged key is deleted, and its hash finds the right one', () => {
  const [lost, moved, key] = [difference(7), difference(333), utf8('wrong')]
  const chosen = chooseCorrections(differences(500), [{ ...moved, key }], sumOf([lost, moved]))
  expect(chosen).toEqual([lost, moved, { key, hash: undefined }])
})

test('nothing is corrected unless the whole error is explained', () => {
  expect(chooseCorrections(differences(9), [], sumOf([1, 11].map(difference)))).toBeUndefined()
})

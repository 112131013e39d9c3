import snappy from 'snappyjs'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import { concatBytes } from '../../../../../../src/base/protocol/bytes.ts'
import { hasDeclaredLength } from '../../../../../../src/core/storage/leveldb/formats/snappy-length.ts'

test.each([5, 60, 61, 300, 70_000])('literals and copies of %i bytes are counted', (length) => {
  const random = seededRandom(`${length}`)
  const part = random.bytes(length)
  const compressed = snappy.compress(concatBytes([part, part, random.bytes(30), part]))
  expect(hasDeclaredLength(compressed)).toBe(true)
  expect(hasDeclaredLength(compressed.with(0, (compressed[0] as number) ^ 1))).toBe(false)
})

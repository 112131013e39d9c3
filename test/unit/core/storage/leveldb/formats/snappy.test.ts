import snappy from 'snappyjs'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../../src/base/platform/random.ts'
import { concatBytes, equalBytes, Malformed } from '../../../../../../src/base/protocol/bytes.ts'
import { uncompressSnappy } from '../../../../../../src/core/storage/leveldb/formats/snappy.ts'

test.each([1, 2, 3, 4, 5, 60, 61, 300, 3_000, 70_000])(
  'literals and copies of %i bytes are decompressed',
  (length) => {
    const random = seededRandom(`${length}`)
    const part = random.bytes(length)
    const repeated = Array<Uint8Array>(Math.ceil(200 / length) + 1).fill(part)
    const original = concatBytes([...repeated, random.bytes(30), part])
    const compressed = snappy.compress(original)
    for (const space of [undefined, random.bytes(4_096)])
      expect(equalBytes(uncompressSnappy(compressed, space), original)).toBe(true)
  }
)

test('elements of any length may end anywhere near the end of the output', () => {
  const random = seededRandom('ends')
  const words = Array.from({ length: 8 }, (_, i) => random.bytes(1 + 3 * i))
  for (let count = 1; count < 300; count++) {
    const draw = () => words[random.below(12)] ?? random.bytes(random.below(10))
    const original = concatBytes(Array.from({ length: count % 40 }, draw))
    const space = new Uint8Array(original.length + 8).fill(1)
    expect([...uncompressSnappy(snappy.compress(original), space)]).toEqual([...original])
    expect([...space.subarray(original.length)]).toEqual(Array(8).fill(1))
  }
})

test('a copy may have an offset of four bytes', () => {
  expect([...uncompressSnappy(Uint8Array.of(5, 4, 7, 8, 0b1011, 2, 0, 0, 0))]).toEqual([
    7, 8, 7, 8, 7
  ])
})

test.each([
  ['is shorter than declared', [3, 4, 7, 8]],
  ['is longer than declared', [1, 4, 7, 8]],
  ['declares an impossible length', [0xff, 0xff, 0xff, 0xff, 0x0f, 0, 7]],
  ['ends within a literal', [2, 4, 7]],
  ['ends within an offset', [3, 0, 7, 0b110, 1]],
  ['copies from before its start', [5, 0, 7, 1, 2]],
  ['copies from the offset 0', [5, 0, 7, 1, 0]]
])('data that %s is refused', (_, bytes) => {
  expect(() => uncompressSnappy(Uint8Array.from(bytes))).toThrow(Malformed)
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { packAfter } from '../../../../src/base/protocol/encoding/msgpack.ts'
import { hash64 } from '../../../../src/base/protocol/keys/partitioning.ts'
import { xxh64 } from '../../../../src/base/protocol/keys/xxh64.ts'
import { sliceToByteString, toBytes } from '../../../../src/client/browser/byte-string.ts'
import { Packr, RESERVE_START_SPACE } from '../../../../src/client/browser/msgpack-writer.ts'
import { msgpack } from '../../../../src/client/codecs/msgpack.ts'

test('a browser hashes keys as the nodes do', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 131, maxLength: 131 }), (bytes) => {
      for (let start = 0; start <= bytes.length; start++) {
        const key = bytes.subarray(start)
        expect(xxh64(key, 0n)).toBe(hash64(key))
      }
    }),
    { numRuns: 10 }
  )
})

test('a browser converts every byte to a character and back, as Buffer does', () => {
  const bytes = Uint8Array.from({ length: 10_000 }, (_, i) => i % 256)
  const text = sliceToByteString(bytes, 3, 9_000)
  expect(text).toBe(Buffer.from(bytes).toString('latin1', 3, 9_000))
  expect(toBytes(text)).toEqual(bytes.slice(3, 9_000))
})

test('a browser writes the same MessagePack as other clients', async () => {
  const sizes = [0, 15, 16, 31, 32, 127, 128, 255, 256, 32_768, 65_535, 65_536]
  const numbers = [...sizes, 2 ** 31, 2 ** 32 - 1, 2 ** 32, 2 ** 34 - 1, 2 ** 34, 0.5].flatMap(
    (n) => [n, -n, -n - 1]
  )
  const edges = [
    numbers,
    numbers.flatMap((n) => [new Date(n), new Date(n * 1_000 + 1), new Date(Math.trunc(n) * 1_000)]),
    [null, true, false, -(2n ** 63n), 0n, 2n ** 63n - 1n, 2n ** 63n, 2n ** 64n - 1n],
    ...sizes.map((size) => ['x'.repeat(size), new Uint8Array(size), new Array(size).fill(1)]),
    ...[15, 16, 65_536].map((size) => ({ ...new Array(size).fill(1) }))
  ]
  const expectSame = (value: unknown): void => {
    expect(Buffer.compare(new Packr().pack([value]), msgpack().encode([value]))).toBe(0)
  }
  for (const value of edges) expectSame(value)
  await fc.assert(
    fc.property(
      fc.oneof(fc.jsonValue({ stringUnit: 'grapheme' }), fc.date({ noInvalidDate: true })),
      expectSame
    )
  )
  const head = [1, 'id', Uint8Array.of(7), [2 ** 40]]
  const packed = new Packr().pack(head, RESERVE_START_SPACE | 4)
  expect(packed.subarray(4)).toEqual(packAfter(4, head).subarray(4))
})

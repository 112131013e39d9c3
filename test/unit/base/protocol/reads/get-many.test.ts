import { expect, test } from 'vitest'
import { concatBytes, Malformed } from '../../../../../src/base/protocol/bytes.ts'
import { KEYS, keyCountOf } from '../../../../../src/base/protocol/reads/get-many.ts'

const keysOf = (count: number, bytes = 3): Uint8Array[] =>
  Array.from({ length: count }, (_, i) => new Uint8Array(bytes).fill(i))

test.each([1, 127, 128, 1_024])('%i keys round-trip', (count) => {
  const body = KEYS.encode(keysOf(count))
  expect([KEYS.decode(body), keyCountOf(body)]).toEqual([keysOf(count), count])
})

test.each([
  [0, 1],
  [1, 0],
  [1_025, 1],
  [1, 4_097],
  [33, 4_096]
])('%i keys of %i bytes are malformed', (count, bytes) => {
  expect(() => KEYS.decode(KEYS.encode(keysOf(count, bytes)))).toThrow(Malformed)
})

test('a truncated or extended request is malformed', () => {
  const body = KEYS.encode(keysOf(2))
  for (const length of body.keys())
    expect(() => KEYS.decode(body.subarray(0, length))).toThrow(Malformed)
  expect(() => KEYS.decode(concatBytes([body, Uint8Array.of(0)]))).toThrow(Malformed)
})

import { expect, test } from 'vitest'
import { concatBytes, Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodeReads,
  encodeReads,
  KEYS,
  keyCountOf
} from '../../../../../src/base/protocol/reads/get-many.ts'

const keysOf = (count: number, bytes = 3): Uint8Array[] =>
  Array.from({ length: count }, (_, i) => new Uint8Array(bytes).fill(i))
const READS = [1, 300].map((group) => ({ group, applied: 2 ** 40, read: utf8(`${group}`) }))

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

test('a reply has a read for every key or for none', () => {
  for (const reads of [READS, []]) expect(decodeReads(encodeReads(reads), 2)).toEqual(reads)
  for (const count of [1, 3])
    expect(() => decodeReads(encodeReads(READS), count)).toThrow(Malformed)
})

test.each([
  ['request', KEYS.encode(keysOf(2)), KEYS.decode],
  ['reply', encodeReads(READS), (body: Uint8Array) => decodeReads(body, 2)]
])('a truncated or extended %s is malformed', (_, body, decode) => {
  for (const length of body.keys())
    expect(() => decode(body.subarray(0, length))).toThrow(Malformed)
  expect(() => decode(concatBytes([body, Uint8Array.of(0)]))).toThrow(Malformed)
})

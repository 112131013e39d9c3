import { Buffer } from 'node:buffer'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { encodeTuple, encodeValue, splitTuple } from '../../../../src/client/codecs/tuple.ts'
import { packTuple, unpackTuple } from '../../../../src/layers/tables/tuple-keys.ts'

const encode = (...values: unknown[]): Uint8Array => encodeTuple(values) as Uint8Array

test.each<[string, fc.Arbitrary<number | bigint | string | Date>]>([
  ['numbers', fc.double({ noNaN: true })],
  ['bigints', fc.bigInt({ min: -(2n ** 63n), max: 2n ** 64n - 1n })],
  ['dates', fc.date({ noInvalidDate: true })],
  ['strings', fc.string({ unit: fc.constantFrom('\0', '\x01', '\x02', 'ü'), maxLength: 3 })]
])('pairs of %s sort like their values, and can be split', async (_, value) => {
  const property = fc.property(value, value, value, value, (a, b, c, d) => {
    const expected = Number(a > c) - Number(a < c) || Number(b > d) - Number(b < d)
    expect(Buffer.compare(encode(a, b), encode(c, d))).toBe(expected)
    expect(splitTuple(encode(a, null, b))).toEqual([encode(a), encode(null), encode(b)])
    const parts = [a === 0 ? 0 : a, null, true, Uint8Array.of(1, 0, 2)]
    expect(packTuple(parts)).toEqual(encode(...parts))
    expect(unpackTuple(packTuple(parts))).toEqual(parts)
  })
  await fc.assert(property, { seed: 1 })
})

test('the stored encoding does not change', () => {
  const values = [null, true, -0, -1n, new Date(1), 'a\0', Uint8Array.of(1)]
  expect(values.map((value) => Buffer.from(encode(value)).toString('hex'))).toEqual([
    '01',
    '0201',
    '038000000000000000',
    '0400ffffffffffffffff',
    '05bff0000000000000',
    '0661010100',
    '07010200'
  ])
})

test('values without an order have no encoding', () => {
  for (const value of [Number.NaN, new Date(Number.NaN), [], {}, '\ud800', 2n ** 64n]) {
    expect(encodeValue(value)).toBeUndefined()
  }
})

test('a plain key refuses missing parts, and only a whole tuple is unpacked', () => {
  expect(() => packTuple(['a', undefined as never])).toThrow('part 1 of the tuple (undefined)')
  expect(() => unpackTuple('a')).toThrow('not a tuple')
  const truncated = ['a', 1, 1n, true].map((part) => packTuple([part]).subarray(0, -1))
  for (const key of [
    ...truncated,
    Buffer.from('o/1'),
    Uint8Array.of(2, 2),
    Uint8Array.of(6, 255, 0)
  ])
    expect(() => unpackTuple(key)).toThrow('not a tuple')
})

import { Packr } from 'msgpackr'
import { expect, test } from 'vitest'
import { Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  asArray,
  asBoolean,
  asBytes,
  asChoice,
  asHexId,
  asInteger,
  asPeerId,
  asText,
  asTuple,
  pack,
  packAfter,
  unpack
} from '../../../../../src/base/protocol/encoding/msgpack.ts'

const KIB = 1024
const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values)
const refused = (input: Uint8Array): void => {
  expect(() => unpack(input, 1024 * KIB)).toThrow(Malformed)
}

test('values round-trip', () => {
  const values = [
    [0, 1, 127, 128, 255, 256, 65_535, 65_536, 2 ** 31, 2 ** 32, Number.MAX_SAFE_INTEGER],
    [-1, -32, -33, -128, -129, -32_768, -32_769, -(2 ** 31), -(2 ** 32), Number.MIN_SAFE_INTEGER],
    ['', 'a', 'ü€😀', 'x'.repeat(31), 'x'.repeat(32), 'x'.repeat(300), 'x'.repeat(70_000)],
    [true, false, null, 0.5, []],
    [[[[['deep']]]], Array.from({ length: 70_000 }, (_, i) => i)]
  ]
  for (const value of values) expect(unpack(pack(value), 1024 * KIB)).toEqual(value)
})

test('byte strings of any length are decoded as views into the input', () => {
  for (const length of [0, 1, 255, 256, 65_535, 65_536]) {
    const packed = pack([new Uint8Array(length).fill(7), Buffer.alloc(length, 8)])
    const [first, second] = unpack(packed, 1024 * KIB) as [Uint8Array, Uint8Array]
    expect([first.length, second.length]).toEqual([length, length])
    expect([first.every((byte) => byte === 7), second.every((byte) => byte === 8)]).toEqual([
      true,
      true
    ])
    expect(first.buffer).toBe(packed.buffer)
  }
})

test('a result is never overwritten by a later one', () => {
  const first = pack(['one'])
  const copy = first.slice()
  for (let i = 0; i < 5_000; i++) pack([i, 'another one'])
  expect(Buffer.compare(first, copy)).toBe(0)
})

test('packAfter reserves bytes in front', () => {
  expect(unpack(packAfter(4, [1, 'x']).subarray(4), KIB)).toEqual([1, 'x'])
})

test('input above the size limit is rejected', () => {
  const packed = pack('x'.repeat(100))
  expect(unpack(packed, packed.length)).toBe('x'.repeat(100))
  expect(() => unpack(packed, packed.length - 1)).toThrow(Malformed)
})

test('maps and extension types that msgpackr accepts are rejected', () => {
  const permissive = new Packr({ moreTypes: true, structuredClone: true })
  const cyclic: unknown[] = []
  cyclic.push(cyclic)
  const invalid = [
    new Packr({}).pack({ a: 1, b: 2 }), // a record definition, which msgpackr compiles
    permissive.pack(/(a+)+$/),
    permissive.pack(new Set([1])),
    permissive.pack(new Error('x')),
    permissive.pack(new Date(0)),
    permissive.pack(2n ** 70n),
    permissive.pack(cyclic),
    permissive.pack(undefined),
    new Packr({ useRecords: false }).pack({ __proto__: null, x: 1 }),
    new Packr({ mapsAsObjects: false }).pack(new Map([[1, 2]]))
  ]
  for (const input of invalid) {
    expect(() => permissive.unpack(input)).not.toThrow()
    refused(input)
    refused(Buffer.concat([bytes(0x91), input]))
  }
})

test('every extension, map and unused token is refused', () => {
  const tokens = [0xc1, 0xc7, 0xc8, 0xc9, 0xd4, 0xd5, 0xd6, 0xd7, 0xd8, 0xde, 0xdf, 0x80, 0x8f]
  for (const token of tokens) refused(Buffer.concat([bytes(token), new Uint8Array(64)]))
})

test('truncated input and trailing bytes are rejected', () => {
  const whole = pack([1, 'text', bytes(1, 2, 3), [300, 70_000, -70_000, 0.5, null]])
  for (let end = 0; end < whole.length; end++) refused(whole.subarray(0, end))
  refused(Buffer.concat([whole, bytes(0)]))
  refused(bytes())
})

test('a length that exceeds the input is rejected', () => {
  for (const token of [0xc6, 0xdb, 0xdd]) refused(bytes(token, 0xff, 0xff, 0xff, 0xff))
  refused(bytes(0xdd, 0x00, 0x10, 0x00, 0x00, 0x90, 0x90))
})

test('depth and number of elements are bounded', () => {
  const nested = (depth: number): Uint8Array =>
    Buffer.concat([new Uint8Array(depth).fill(0x91), bytes(0x00)])
  expect(() => unpack(nested(16), KIB)).not.toThrow()
  refused(nested(17))
  refused(new Uint8Array(1024 * KIB).fill(0x91))
  const many = (count: number): Uint8Array => {
    const out = Buffer.alloc(5 + count, 0x90)
    out[0] = 0xdd
    out.writeUInt32BE(count, 1)
    return out
  }
  expect((unpack(many(131_072), 1024 * KIB) as unknown[]).length).toBe(131_072)
  refused(many(131_073))
  // The bound is on all arrays together.
  refused(Buffer.concat([bytes(0x92), many(70_000), many(70_000)]))
})

test('text that is not UTF-8 is refused, short or long', () => {
  for (const length of [2, 31]) refused(bytes(0xa0 + length, ...new Array(length).fill(0xff)))
  refused(bytes(0xd9, 60, ...new Array(60).fill(0xc3)))
  expect(unpack(Buffer.concat([bytes(0xa2), utf8('ok')]), KIB)).toBe('ok')
})

test('floats and 64-bit integers from other encoders are decoded', () => {
  expect(unpack(bytes(0xca, 0x3f, 0xc0, 0, 0), KIB)).toBe(1.5)
  expect(unpack(bytes(0xcb, 0xc0, 0x04, 0, 0, 0, 0, 0, 0), KIB)).toBe(-2.5)
  expect(unpack(bytes(0xcf, 0, 0, 0, 1, 0, 0, 0, 2), KIB)).toBe(2 ** 32 + 2)
  expect(unpack(bytes(0xd3, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe), KIB)).toBe(-2)
  // The result is not a safe integer, so `asInteger` rejects it.
  const huge = unpack(bytes(0xcf, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff), KIB)
  expect(Number.isSafeInteger(huge)).toBe(false)
})

test('decoded bytes are a plain Uint8Array even if the input is a Buffer', () => {
  const [view] = unpack(Buffer.from(pack([bytes(1, 2)])), KIB) as [Uint8Array]
  expect(view.constructor).toBe(Uint8Array)
})

type Check = (value: unknown) => unknown

/** Each row has a name, a validator, valid values and invalid values. */
const CHECKS: readonly (readonly [string, Check, readonly unknown[], readonly unknown[]])[] = [
  ['integer', (v) => asInteger(v), [0, 1, 2 ** 53 - 1], [-1, -0, 1.5, 2 ** 53, '1', null, 1n]],
  ['not a number', (v) => asInteger(v, -5, 5), [-5, 5], [Number.NaN, Infinity, -6, 6, [1]]],
  ['text', (v) => asText(v, 3, 1), ['a', 'abc'], ['', 'abcd', 1, null, ['a'], new Uint8Array(1)]],
  ['hex id', asHexId, ['0123456789abcdef'.repeat(2)], ['', 'A'.repeat(32), 'a'.repeat(33), 1]],
  ['peer id', asPeerId, ['12D3KooWabc', 'n1'], ['', 'a b', 'a/b', 'x'.repeat(129), 5]],
  [
    'bytes',
    (v) => asBytes(v, 2, 1),
    [Buffer.from('ab')],
    [Buffer.alloc(3), new Uint8Array(0), 'a']
  ],
  ['boolean', asBoolean, [true, false], [0, 1, 'true', null]],
  ['choice', (v) => asChoice(v, ['a', 'b']), [0, 1], [2, -1, 'a', 'length', null]],
  ['array', (v) => asArray(v, 2, 1), [[1], [1, 2]], [[], [1, 2, 3], 'ab', new Uint8Array(1), {}]],
  ['tuple', (v) => asTuple(v, 2), [[1, 2]], [[1], [1, 2, 3], null]]
]

test.each(CHECKS)('%s', (_, check, good, bad) => {
  for (const value of good) expect(() => check(value)).not.toThrow()
  for (const value of bad) expect(() => check(value), String(value)).toThrow(Malformed)
})

test('asInteger returns its input, and asChoice the selected value', () => {
  expect(asInteger(7)).toBe(7)
  expect(asChoice(1, ['a', 'b'])).toBe('b')
})

import { expect, expectTypeOf, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  boolean,
  bytes,
  checked,
  choice,
  copied,
  f64,
  figure,
  type Layout,
  list,
  listToEnd,
  mapOf,
  maybe,
  raw,
  rest,
  signed,
  text,
  u8,
  u32,
  type ValueOf,
  varint,
  within
} from '../../../../../src/base/protocol/encoding/layout.ts'
import {
  bit,
  flagsByte,
  ifBit,
  ifFields,
  ifTag,
  mark,
  notEncoded,
  optional,
  orElse,
  rule,
  struct,
  trailing,
  versionByte
} from '../../../../../src/base/protocol/encoding/struct.ts'
import { union, variant, versioned } from '../../../../../src/base/protocol/encoding/union.ts'

function expectBytes<T>(layout: Layout<T>, value: NoInfer<T>, encoded: readonly number[]): void {
  expect([...layout.encode(value)]).toEqual(encoded)
  expect(layout.decode(Uint8Array.from(encoded))).toStrictEqual(value)
  expect(layout.size(value)).toBeGreaterThanOrEqual(encoded.length)
}

function expectProblem<T>(layout: Layout<T>, encoded: readonly number[], message: string): void {
  expect(() => layout.decode(Uint8Array.from(encoded))).toThrow(new Malformed(message))
}

test('single values', () => {
  expectBytes(varint, 300, [0xac, 2])
  expectBytes(signed, -3, [1, 3])
  expectBytes(u32, 258, [0, 0, 1, 2])
  expectBytes(f64, 2, [0x40, 0, 0, 0, 0, 0, 0, 0])
  expectBytes(boolean, true, [1])
  expectBytes(text(), '€'.repeat(9), [27, ...Array(9).fill([0xe2, 0x82, 0xac]).flat()])
  expectBytes(raw(2), Uint8Array.of(7, 8), [7, 8])
  expectBytes(rest, Uint8Array.of(7, 8), [7, 8])
  expectBytes(choice(['a', 'b'], 'unknown letter'), 'b', [1])
  expect([...figure.encode(Number.NaN)]).toEqual([0])
})

test('lists and maps', () => {
  expectBytes(list(2, maybe(u8)), [undefined, 5], [2, 0, 1, 5])
  expectBytes(listToEnd(varint), [1, 2], [1, 2])
  expectBytes(mapOf(1, u8, text()), new Map([[4, 'a']]), [1, 4, 1, 97])
})

test('invalid input is malformed', () => {
  const digit = within(u8, [1, 9], (value) => `${value} is no digit`)
  expectProblem(list(digit, u8), [0], '0 is no digit')
  expectProblem(digit, [10], '10 is no digit')
  expectProblem(list(1, u8), [2, 0, 0], 'a list has 2 items; at most 1 are allowed')
  expectProblem(bytes(1), [2, 0, 0], 'a field has 2 bytes; the maximum is 1')
  expectProblem(choice(['a'], 'unknown letter'), [1], 'unknown letter')
  expectProblem(u8, [1, 2], 'the input has 1 unexpected bytes at its end')
  expectProblem(struct({ a: u8, b: u8 }), [1], 'input ends early')
  expectProblem(struct(versionByte(3, (byte) => `version ${byte}`)), [2], 'version 2')
})

test('a flags byte has the bits of the fields after it', () => {
  const flagged = struct({ id: u8 }, flagsByte(), {
    isOn: bit(1),
    ttl: ifBit(2, varint),
    isRaw: ifBit(4, mark),
    end: orElse(ifBit(8, u8), undefined)
  })
  expectBytes(flagged, { id: 9, isOn: false, end: undefined }, [9, 0])
  expectBytes(flagged, { id: 9, isOn: true, ttl: 0, isRaw: true, end: 7 }, [9, 15, 0, 7])
  expect([...flagged.encode({ id: 9, isOn: false, isRaw: false, end: undefined })]).toEqual([9, 0])
  expectProblem(flagged, [9, 16], 'the flags byte 16 has unknown bits set')
})

test('a struct takes over the fields of other layouts, and may add bits to their flags', () => {
  const name = struct(flagsByte(), { isOn: bit(1) })
  const even = checked(struct({ n: u8 }), ({ n }) => n % 2 === 1 && 'odd')
  const whole = struct(name, even, { ttl: ifBit(2, u8) })
  expectBytes(whole, { isOn: true, n: 4, ttl: 5 }, [3, 4, 5])
  expectProblem(whole, [0, 1], 'odd')
  expectProblem(name, [2], 'the flags byte 2 has unknown bits set')
})

test('conditional fields', () => {
  const sparse = struct({
    a: optional(boolean),
    b: ifFields(({ a }: { a?: boolean }) => a === false, u8),
    local: notEncoded<string>(),
    c: orElse(trailing(u8), Infinity),
    d: trailing(u8)
  })
  expectBytes(sparse, { c: Infinity }, [0])
  expectBytes(sparse, { a: false, b: 2, c: 3, d: 4 }, [1, 0, 2, 3, 4])
  expect([...sparse.encode({ local: 'x', c: Infinity, d: 4 })]).toEqual([0])
})

test('a rule rejects the fields before it', () => {
  const isFalling = ({ low, high }: { low: number; high: number }) => low > high && 'falling'
  const range = struct({ low: u8, high: u8 }, rule(isFalling), { step: u8 })
  expectBytes(range, { low: 1, high: 2, step: 3 }, [1, 2, 3])
  expectProblem(range, [2, 1], 'falling')
})

test('a union selects a variant by its tag', () => {
  const variants = { none: variant(1), some: variant(2, { n: u8, ttl: ifTag(7, u8) }) }
  const either = union('kind', variants, (tag) => `unknown kind ${tag}`)
  expectBytes(either, { kind: 'none' }, [1])
  expectBytes(either, { kind: 'some', n: 5 }, [2, 5])
  expectBytes(either, { kind: 'some', n: 5, ttl: 6 }, [7, 5, 6])
  expectProblem(either, [3], 'unknown kind 3')
  expect(either.nameOf(7)).toBe('some')
  expect(() => union('kind', { ...variants, other: variant(7) }, String)).toThrow('the tag 7')
})

test('the compiler derives the type of a layout, or checks it against a declared one', () => {
  type Point = { readonly x: number; readonly label?: string | undefined }
  const point = struct({ x: u8, label: optional(text()) })
  const partial = struct({ x: u8 })
  expectTypeOf<ValueOf<typeof point>>().toEqualTypeOf<Point>()
  type Fits<L, T> = L extends Layout<T> ? true : false
  expectTypeOf<Fits<typeof point, Point>>().toEqualTypeOf<true>()
  expectTypeOf<Fits<typeof partial, Point>>().toEqualTypeOf<false>()
  const partials = list(1, partial)
  expectTypeOf<Fits<typeof partials, readonly Point[]>>().toEqualTypeOf<false>()
  expectBytes(point, { x: 1 }, [1, 0])
})

test('a versioned layout writes the version that the value needs', () => {
  const record = versioned<{ id: number; name?: string }>(
    { 1: struct({ id: varint }), 2: struct({ id: varint, name: text() }) },
    ({ name }) => (name ? 2 : 1),
    (version) => `unknown version ${version}`,
    'the version is too high'
  )
  expectBytes(record, { id: 7 }, [1, 7])
  expectBytes(record, { id: 7, name: 'a' }, [2, 7, 1, 97])
  expect(() => record.decode(Uint8Array.of(3, 7))).toThrow(new Malformed('unknown version 3'))
  expect(() => record.decode(Uint8Array.of(2, 7, 0))).toThrow('the version is too high')
})

test('copied bytes do not change with the input, even if that is a Buffer', () => {
  const input = Buffer.of(1, 5)
  const [view, copy] = [bytes().decode(input), copied(bytes()).decode(input)]
  input[1] = 6
  expect([view[0], copy[0]]).toEqual([6, 5])
})

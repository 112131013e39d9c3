import { isDeepStrictEqual } from 'node:util'
import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { Packr } from 'msgpackr/pack'
import { expect, test } from 'vitest'
import { canonicalInteger } from '../../../../src/base/protocol/keys/attributes.ts'
import { msgpack } from '../../../../src/client/codecs/msgpack.ts'

const codec = msgpack()

const hex = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'hex'))

/** Replaces -0 with 0, the only change that a round trip may make. */
function unsigned(value: unknown): unknown {
  if (typeof value === 'number') return value + 0
  if (Array.isArray(value)) return value.map(unsigned)
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array || value instanceof Date) return value
  return Object.fromEntries(Object.entries(value).map(([name, part]) => [name, unsigned(part)]))
}

const text = fc.string({ unit: 'grapheme' })
const leaf = fc.oneof(
  fc.constantFrom(null, true, false, Number.NaN, Number.NEGATIVE_INFINITY, 0, -1),
  fc.double(),
  fc.maxSafeInteger(),
  fc.integer(),
  fc.bigInt({ min: -(2n ** 63n), max: 2n ** 64n - 1n }),
  text,
  fc.uint8Array({ maxLength: 300 }),
  fc.date({ noInvalidDate: true })
)
const { value: anything } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 5 },
    leaf,
    fc.array(tie('value'), { maxLength: 20 }),
    fc.dictionary(text, tie('value'), { noNullPrototype: true })
  )
}))

const roundTrips = (value: unknown): boolean =>
  isDeepStrictEqual(codec.decode(codec.encode(value)), unsigned(value))

test('every value of the supported types round-trips', async () => {
  await fc.assert(fc.property(anything, roundTrips))
})

test('values at the size boundaries of the format round-trip', () => {
  for (const size of [15, 16, 31, 32, 48, 49, 255, 256, 65_535, 65_536]) {
    const numbers = Array.from({ length: size }, (_, i) => i)
    const names = Object.fromEntries(numbers.map((i) => [`k${i}`, i]))
    for (const value of ['x'.repeat(size), 'é'.repeat(size), numbers, names]) {
      expect(roundTrips(value)).toBe(true)
    }
    const filled = new Uint8Array(size).fill(7)
    expect(roundTrips(filled)).toBe(true)
  }
  const edges = [2 ** 31, 2 ** 32, 2 ** 53, -(2 ** 31), -(2 ** 31) - 1, -(2 ** 53), 0xff, -0x81]
  expect(codec.decode(codec.encode(edges))).toEqual(edges)
  const times = [0, 1, -1, 8.64e15, -8.64e15, 2 ** 32 * 1_000, 2 ** 34 * 1_000 + 1]
  for (const ms of times) expect(codec.decode(codec.encode(new Date(ms)))).toEqual(new Date(ms))
})

test('property names such as __proto__ round-trip', () => {
  const value = Object.fromEntries(
    ['__proto__', 'constructor', 'toString', 'hasOwnProperty', '0', ''].map((name) => [name, 1])
  )
  const back = codec.decode(codec.encode(value))
  expect(back).toStrictEqual(value)
  expect(Object.getPrototypeOf(back)).toBe(Object.prototype)
})

test('unsupported values are rejected, with their path', () => {
  const cycle: unknown[] = []
  cycle.push(cycle)
  const hidden = Object.defineProperty({ a: 1 }, 'b', { value: 1, enumerable: false })
  const bad = [
    2n ** 64n,
    -(2n ** 63n) - 1n,
    () => 0,
    Symbol('s'),
    new Map(),
    new Set(),
    new Date(Number.NaN),
    /x/,
    new Error('x'),
    new Uint16Array(1),
    new ArrayBuffer(1),
    Object.assign([1], { named: 1 }),
    { [Symbol('s')]: 1 },
    { '\ud800': 1 },
    '\udc00',
    hidden,
    cycle,
    new (class Thing {})(),
    Object.setPrototypeOf([1], Object.create(Array.prototype))
  ]
  for (const value of bad) {
    const refused = expect.objectContaining({ code: 'invalid_argument' })
    expect(() => codec.encode(value), String(typeof value)).toThrow(refused)
    expect(() => codec.encode({ a: [value] })).toThrow('the value.a[0]')
  }
})

test('encoding and decoding have the same nesting limit', () => {
  const nest = (depth: number): unknown => {
    let value: unknown = 1
    for (let i = 0; i < depth; i++) value = [value]
    return value
  }
  expect(codec.decode(codec.encode(nest(1_000)))).toEqual(nest(1_000))
  expect(() => codec.encode(nest(1_001))).toThrow('nested deeper')
  expect(() => codec.decode(new Uint8Array(1_048_576).fill(0x91))).toThrow('nested deeper')
})

test('random or corrupt bytes decode to an encodable value or throw Malformed', async () => {
  let read = 0
  const tryRead = (bytes: Uint8Array): void => {
    let value: unknown
    try {
      value = codec.decode(bytes)
    } catch (error) {
      expect((error as Error).name).toBe('Malformed')
      return
    }
    read++
    expect(roundTrips(value)).toBe(true)
  }
  await fc.assert(fc.property(fc.uint8Array({ maxLength: 40 }), tryRead), { numRuns: 1_000 })
  const changed = fc.tuple(anything, fc.nat(), fc.integer({ min: 0, max: 255 }))
  const corrupt = ([value, at, byte]: [unknown, number, number]): void => {
    const bytes = codec.encode(value).slice()
    bytes[at % bytes.length] = byte
    tryRead(bytes)
  }
  await fc.assert(fc.property(changed, corrupt), { numRuns: 300 })
  expect(read).toBeGreaterThan(50)
})

test('msgpackr extensions and malformed input are rejected', () => {
  const wild = new Packr({ moreTypes: true, useRecords: true })
  const cyclic: unknown[] = [1]
  cyclic.push(cyclic)
  const hostile = [
    wild.pack({ a: 1 }),
    wild.pack(/x/),
    wild.pack(new Set([1])),
    wild.pack(new Error('x')),
    wild.pack(new Float64Array(2)),
    wild.pack(undefined),
    new Packr({ structuredClone: true }).pack(cyclic),
    new Packr({ useBigIntExtension: true, moreTypes: true }).pack(2n ** 80n),
    hex('c1'),
    hex('d6fe00000000'),
    hex('d4ff00'),
    hex('d7ffffffffff00000000'),
    hex('c70cff000000007fffffffffffffff'),
    hex('8101c0'),
    hex('c0c0'),
    hex('ddffffffff'),
    hex('dfffffffff'),
    hex('c6ffffffff'),
    hex('a1ff'),
    hex('')
  ]
  for (const bytes of hostile) {
    expect(() => codec.decode(bytes), Buffer.from(bytes).toString('hex')).toThrow(
      expect.objectContaining({ name: 'Malformed' })
    )
  }
})

test('numbers and timestamps of every width are decoded', () => {
  const read = (text: string): unknown => codec.decode(hex(text))
  expect(read('cc80')).toBe(128)
  expect(read('cd0100')).toBe(256)
  expect(read('ce00010000')).toBe(65_536)
  expect(read('cfffffffffffffffff')).toBe(2n ** 64n - 1n)
  expect(read('d080')).toBe(-128)
  expect(read('d18000')).toBe(-32_768)
  expect(read('d280000000')).toBe(-(2 ** 31))
  expect(read('d3ffffffffffffffff')).toBe(-1n)
  expect(read('ca3fc00000')).toBe(1.5)
  expect(read('d6ff00000001')).toEqual(new Date(1_000))
  expect(read('d7ff0000000400000001')).toEqual(new Date(1_000))
  expect(read('c70cff3b9ac9ffffffffffffffffff')).toEqual(new Date(-1))
  expect(read('c403010203')).toEqual(Uint8Array.of(1, 2, 3))
})

test('encoded and decoded values share no memory with other buffers', () => {
  const first = codec.encode(Uint8Array.of(1, 2, 3))
  const copy = first.slice()
  for (let i = 0; i < 100; i++) codec.encode('x'.repeat(1_000))
  expect(first).toEqual(copy)
  const stored = codec.encode(Uint8Array.of(1, 2, 3))
  const value = codec.decode(stored) as Uint8Array
  stored.fill(0)
  expect(value).toEqual(Uint8Array.of(1, 2, 3))
})

test('undefined parts and parts from another realm are normalized', () => {
  const foreign = runInNewContext('({ bytes: Uint8Array.of(1, 2), at: new Date(5), list: [[]] })')
  const value = { foreign, email: undefined, tags: [undefined, 1n] }
  expect(codec.decode(codec.encode(value))).toEqual({
    foreign: { bytes: Uint8Array.of(1, 2), at: new Date(5), list: [[]] },
    tags: [null, 1n]
  })
  expect(() => codec.encode(undefined)).toThrow('the value is undefined')
  expect(() => codec.encode(runInNewContext('new Date(NaN)'))).toThrow('a Date')
})

test('no number is encoded like a counter, and counters decode as numbers', () => {
  for (let number = 0; number < 300; number++) {
    const bytes = codec.encode(number)
    expect(canonicalInteger(bytes), `${number}`).toBeUndefined()
    expect(codec.decode(bytes)).toBe(number)
  }
  expect([...codec.encode(49)]).toEqual([0xcc, 49])
  // Older versions of the codec wrote this form.
  expect(codec.decode(Uint8Array.of(49))).toBe(49)
  expect(codec.decodeCounter?.(49)).toBe(49)
})

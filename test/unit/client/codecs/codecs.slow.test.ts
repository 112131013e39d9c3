import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { bytes, json, jsonOrText, text } from '../../../../src/client/codecs/codecs.ts'

/** Replaces -0 with 0, the only change that a round trip may make. */
function unsigned(value: unknown): unknown {
  if (typeof value === 'number') return value + 0
  if (Array.isArray(value)) return value.map(unsigned)
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([name, part]) => [name, unsigned(part)]))
}

test('json round-trips every JSON value', async () => {
  const codec = json()
  const same = (value: unknown): void => {
    expect(codec.decode(codec.encode(value))).toEqual(unsigned(value))
  }
  await fc.assert(fc.property(fc.jsonValue({ stringUnit: 'binary' }), same))
  expect(codec.decode(codec.encode({ ['__proto__']: 1 }))).toEqual({ ['__proto__']: 1 })
})

test('json rejects values that it cannot represent, and reports their path', () => {
  const cycle: unknown[] = []
  cycle.push(cycle)
  const bad = [
    1n,
    Number.NaN,
    Number.POSITIVE_INFINITY,
    () => 0,
    Symbol('s'),
    new Map(),
    new Set(),
    new Date(0),
    Uint8Array.of(1),
    { [Symbol('s')]: 1 },
    cycle,
    Object.create({ inherited: 1 }),
    Object.assign([1], { named: 1 }),
    Object.defineProperty({ a: 1 }, 'b', { value: 1, enumerable: false }),
    new (class Thing {})(),
    Object.setPrototypeOf([1], Object.create(Array.prototype)),
    Object('boxed'),
    { toJSON: () => 5 }
  ]
  for (const value of bad) {
    const refused = expect.objectContaining({ code: 'invalid_argument' })
    expect(() => json().encode(value)).toThrow(refused)
    const at = expect.objectContaining({ message: expect.stringContaining('the value.a[1]') })
    expect(() => json().encode({ a: [0, value] })).toThrow(at)
  }
  let deep: unknown = 1
  for (let i = 0; i < 1_001; i++) deep = { deep }
  expect(() => json().encode(deep)).toThrow('nested deeper')
  const shared = { x: 1 }
  expect(json().decode(json().encode([shared, shared]))).toEqual([shared, shared])
})

test('undefined parts are stored as JSON.stringify stores them', () => {
  const value = { name: 'Ada', email: undefined, tags: [undefined, 1], holes: new Array(1) }
  expect(json().decode(json().encode(value))).toEqual({
    name: 'Ada',
    tags: [null, 1],
    holes: [null]
  })
  expect(() => json().encode(undefined)).toThrow('the value is undefined')
})

test('an integer is decoded exactly or rejected', async () => {
  const decode = (source: string): unknown => json().decode(Buffer.from(source))
  for (const source of ['9007199254740993', '{"id":[-9007199254740993]}', '12345678901234567890']) {
    expect(() => decode(source)).toThrow('would be rounded')
    expect(() => jsonOrText().decode(Buffer.from(source))).toThrow('would be rounded')
  }
  await fc.assert(
    fc.property(fc.double({ noNaN: true, noDefaultInfinity: true }), (value) => {
      const whole = Math.trunc(value)
      expect(json().decode(json().encode(whole))).toBe(whole + 0)
    })
  )
  for (const power of [53, 60, 64, 69]) expect(decode(`${2 ** power}`)).toBe(2 ** power)
  expect(decode('10000000000000000000000')).toBe(1e22)
  expect(decode('["9007199254740993",0.12345678901234567890]')).toEqual([
    '9007199254740993',
    0.12345678901234568
  ])
})

test('the default codec reads text that is not JSON as a string', () => {
  const read = (source: string): unknown => jsonOrText().decode(Buffer.from(source))
  expect(['hello', '', '{"a":', '{"a":1}', '5', '"x"'].map(read)).toEqual([
    'hello',
    '',
    '{"a":',
    { a: 1 },
    5,
    'x'
  ])
  expect(['12e4567', '7e12345', '1e400'].map(read)).toEqual(['12e4567', '7e12345', '1e400'])
  expect(() => read('[1e400]')).toThrow('too large for a JavaScript number')
  expect(() => json().decode(Buffer.from('1e400'))).toThrow('too large for a JavaScript number')
  expect(read('1e100')).toBe(1e100)
  expect(read('\ufeff{"a":1}')).toEqual({ a: 1 })
  expect(() => jsonOrText().decode(Uint8Array.of(0xff))).toThrow()
  expect(() => json().decode(Buffer.from('hello'))).toThrow(SyntaxError)
})

test('text and bytes round-trip their own type and reject others', async () => {
  const same = (value: string): void => {
    expect(text.decode(text.encode(value))).toBe(value)
  }
  await fc.assert(fc.property(fc.string({ unit: 'grapheme' }), same))
  same('\ufeffbyte order mark')
  expect(() => text.encode('\udc00')).toThrow('surrogate')
  expect(() => text.encode(Uint8Array.of(1) as unknown as string)).toThrow('a Uint8Array')
  expect(() => text.decode(Uint8Array.of(0xff))).toThrow()
  expect(bytes.encode(Uint8Array.of(1))).toEqual(Uint8Array.of(1))
  expect(() => bytes.encode('a' as unknown as Uint8Array)).toThrow('string')
})

test('arrays and objects from another realm are accepted', () => {
  const foreign: unknown = runInNewContext(
    '({ list: [1, { a: null }], empty: Object.create(null) })'
  )
  expect(json().decode(json().encode(foreign))).toEqual({ list: [1, { a: null }], empty: {} })
  expect(bytes.encode(runInNewContext('Uint8Array.of(65, 66)'))).toEqual(Uint8Array.of(65, 66))
  expect(() => bytes.encode(runInNewContext('Uint16Array.of(65)'))).toThrow('a Uint16Array')
  expect(() => json().encode(runInNewContext('new Map()'))).toThrow('a Map')
  expect(() => json().encode(runInNewContext('new (class A {})()'))).toThrow('an A')
})

test('an exact integer is rejected if writing it back would change its digits', () => {
  const decode = (source: string): unknown => json().decode(Buffer.from(source))
  expect(() => decode('{"id":1234567890123456768}')).toThrow('rounded to 1234567890123456800')
  expect(() => decode(`${2n ** 80n}`)).toThrow('would be rounded')
  expect(decode('[-0,1234567890123456800]')).toEqual([-0, 1234567890123456800])
})

import { Buffer } from 'node:buffer'
import { runInNewContext } from 'node:vm'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed, utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { hex } from '../../../../src/base/protocol/ids.ts'
import { plainBytes } from '../../../../src/cli/output.ts'
import { formatBytes, formatCell } from '../../../../src/cli/table.ts'
import { displayCbor } from '../../../../src/layers/cbor/display.ts'
import { cbor } from '../../../../src/layers/cbor/index.ts'

const { encode, decode } = cbor()
const stored = (digits: string) => Buffer.from(`d9d9f7${digits}`, 'hex')
const nested = (depth: number, wrap: (inner: unknown) => unknown) =>
  Array.from({ length: depth }).reduce(wrap, 1)
const cycle: unknown[] = []
cycle.push(cycle)

test.each<[string, string, unknown]>([
  ['[undefined, null, -0, NaN]', '84f7f6f98000f97e00', [undefined, null, -0, Number.NaN]],
  ['{"b": 1, "a": ""}', 'a2616201616160', { b: 1, a: '' }],
  ['{"__proto__": {}}', 'a1695f5f70726f746f5f5fa0', JSON.parse('{"__proto__":{}}')],
  ['"\ufeff"', '63efbbbf', '\ufeff'],
  ['1n', 'c24101', 1n],
  ['-18446744073709551617n', 'c349010000000000000000', -(2n ** 64n) - 1n],
  ['Date(2013-03-21T20:04:00.500Z)', 'c1fb41d452d9ec200000', new Date(1_363_896_240_500)],
  ['/a/g', 'd9524a8261616167', /a/g],
  ['Map {1: Set [2]}', 'd90103a101d901028102', new Map([[1, new Set([2])]])],
  ['Uint8Array [2]', '4102', Uint8Array.of(1, 2, 3).subarray(1, 2)],
  ['Int16Array [-2]', 'd84d42feff', Int16Array.of(-2)],
  ['&1 [*1]', 'd81c81d81d00', cycle]
])('the stored form of %s does not change', (text, digits, value) => {
  expect(hex(encode(value))).toBe(hex(stored(digits)))
  expect(decode(stored(digits))).toStrictEqual(value)
  expect(displayCbor(stored(digits), 'line')).toBe(text)
})

test('any value reads back unchanged', async () => {
  const kinds = { withBigInt: true, withDate: true, withMap: true, withSet: true }
  const anything = fc.anything({ ...kinds, withTypedArray: true, stringUnit: 'binary' })
  const property = fc.property(fc.tuple(anything, fc.date(), fc.double(), fc.float()), (value) => {
    expect(decode(encode(value))).toEqual(value)
  })
  await fc.assert(property, { seed: 1, numRuns: 100 })
  const foreign = runInNewContext('new Map([[{}, [new Date(1), Uint8Array.of(1)]]])')
  expect(decode(encode(foreign))).toEqual(new Map([[{}, [new Date(1), Uint8Array.of(1)]]]))
})

test('shared objects stay shared, and are stored and shown once', () => {
  const bytes = encode(nested(1_000, (inner) => ({ left: inner, right: inner })))
  const { left, right } = decode(bytes) as Record<string, object>
  expect(left === right).toBe(true)
  expect(displayCbor(bytes, 'indented')?.length).toBeLessThan(40_000)
})

test.each<[string, unknown]>(
  [
    ['the value.a[0] is a function', { a: new Set([() => {}]) }],
    ['a Cart', runInNewContext('new (class Cart extends Map {})()')],
    ['an Error', new Error('e')],
    ['a DataView', new DataView(new ArrayBuffer(1))],
    ['a hole', new Array(1e9)],
    ['named properties', 'a'.match(/a/)],
    ['symbol keys', { [Symbol.iterator]: 1 }],
    ['unpaired surrogate', { '\ud800': 1 }],
    ['nested deeper', nested(1_001, (inner) => [inner])],
    ['missing key', undefined]
  ].map(([message, value]) => [String(message), () => encode(value)])
)('a value that would change is refused: %s', (message, attempt) => {
  expect(attempt).toThrow(message)
})

test('damaged and foreign bytes are refused', () => {
  const references = ['d81d00', '82d81c6161d81d00']
  const damaged = [
    '',
    '0000',
    '9affffffff',
    '61ff',
    'a10101',
    'c400',
    'ff',
    `${'81'.repeat(1_001)}00`
  ]
  for (const bytes of [utf8('1'), ...[...references, ...damaged].map(stored)]) {
    expect(() => decode(bytes)).toThrow(Malformed)
    expect(displayCbor(bytes, 'line')).toBeUndefined()
  }
})

test('the command line shows a value without control characters, and pipes its bytes', () => {
  const bytes = encode(new Set(['\u009b']))
  for (const format of [formatBytes, formatCell]) expect(format(bytes)).toBe('Set ["\\u{9b}"]')
  expect(utf8Text(plainBytes(bytes, true))).toBe('Set ["\\u{9b}"]\n')
  expect(plainBytes(bytes, false)).toBe(bytes)
})

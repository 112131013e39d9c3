import { expect, test } from 'vitest'
import { hex } from '../../../../src/base/protocol/ids.ts'
import { msgpack } from '../../../../src/client/codecs/msgpack.ts'
import { cbor } from '../../../../src/layers/cbor/index.ts'

// A condition on a value compares its bytes. So a codec must write what the releases have stored,
// even if its library has found a shorter form.

test.each([
  ['2030-01-01T00:00:00.000Z', 'd6ff70dbd880'],
  ['2030-01-01T00:00:00.001Z', 'd7ff003d090070dbd880'],
  ['2200-01-01T00:00:00.000Z', 'c70cff0000000000000001b09e1900'],
  ['1969-12-31T23:59:59.000Z', 'c70cff00000000ffffffffffffffff']
])('msgpack writes the date %s as the releases do', (date, bytes) => {
  expect(hex(msgpack().encode(new Date(date)))).toBe(bytes)
})

test.each([
  [1.5, 'f93e00'],
  [3 * 2 ** -24, 'fa34400000'],
  [0.1, 'fb3fb999999999999a']
])('cbor writes the number %d as the releases do', (number, bytes) => {
  expect(hex(cbor().encode(number))).toBe(`d9d9f7${bytes}`)
})

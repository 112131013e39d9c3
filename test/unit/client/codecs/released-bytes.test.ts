import { expect, test } from 'vitest'
import { msgpack } from '../../../../src/client/codecs/msgpack.ts'
import { cbor } from '../../../../src/layers/cbor/index.ts'

// The libraries have since found shorter forms for some of these values.

test.each([
  ['2030-01-01T00:00:00.000Z', 'd6ff70dbd880'],
  ['2030-01-01T00:00:00.001Z', 'd7ff003d090070dbd880'],
  ['2200-01-01T00:00:00.000Z', 'c70cff0000000000000001b09e1900'],
  ['2514-05-30T01:53:03.999Z', 'c70cff3b8b87c000000003ffffffff'],
  ['1969-12-31T23:59:59.000Z', 'c70cff00000000ffffffffffffffff']
])('msgpack reads the date %s as a release has written it, and as it writes it', (text, bytes) => {
  const [codec, date] = [msgpack(), new Date(text)]
  expect(codec.decode(Buffer.from(bytes, 'hex'))).toEqual(date)
  expect(codec.decode(codec.encode(date))).toEqual(date)
})

test.each([
  [1.5, 'f93e00'],
  [3 * 2 ** -24, 'fa34400000'],
  [0.1, 'fb3fb999999999999a']
])('cbor reads the number %d as a release has written it, and as it writes it', (number, bytes) => {
  const codec = cbor()
  expect(codec.decode(Buffer.from(`d9d9f7${bytes}`, 'hex'))).toBe(number)
  expect(codec.decode(codec.encode(number))).toBe(number)
})

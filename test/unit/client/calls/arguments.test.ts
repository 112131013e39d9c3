import { expect, test } from 'vitest'
import { NO_BYTES, utf8, utf8Text } from '../../../../src/base/protocol/bytes.ts'
import { checkKey, checkValue } from '../../../../src/client/calls/arguments.ts'
import { bytes, json } from '../../../../src/client/codecs/codecs.ts'

const TEXTS = ['a', '\n', 'é', 'a😀', 'x'.repeat(64), 'x'.repeat(65), `${'x'.repeat(4_090)}€`]

test('encoded keys and values stay as they are while others are encoded', () => {
  const encoded = TEXTS.map((text) => [checkKey(NO_BYTES, text), checkValue(json(), text)])
  for (let i = 0; i < 20_000; i++) checkValue(json(), i)
  expect(encoded.map((pair) => pair.map(utf8Text))).toEqual(
    TEXTS.map((text) => [text, JSON.stringify(text)])
  )
})

test('the caller may reuse the buffer of a key or value', () => {
  const buffer = utf8('old')
  const encoded = [checkKey(NO_BYTES, buffer), checkValue(bytes, buffer)]
  buffer.fill(0)
  expect(encoded.map(utf8Text)).toEqual(['old', 'old'])
})

test('the JSON codec gives a user bytes with a buffer of their own', () => {
  expect(json().encode('a').buffer.byteLength).toBe(3)
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  decodeText,
  encodeText,
  escapeBytes,
  fromArray,
  HIDDEN,
  unescapeBytes
} from '../../../../src/interfaces/console/text/bytes.ts'
import { duration } from '../../../../src/interfaces/console/text/format.ts'
import { formatJson } from '../../../../src/interfaces/console/text/json.ts'

const RUNS = { seed: 1, numRuns: 300 }
const indent = (json: string): string =>
  formatJson(json)
    .map(({ text }) => text)
    .join('')

test('any bytes survive escaping, which leaves no hidden character', async () => {
  const part = fc.oneof(
    fc.uint8Array().map(fromArray),
    fc.string({ unit: 'binary' }).map(encodeText),
    fc.constantFrom('\\', 'x41', '\xed\xa0\x80', '\xc0\x80', '\xef\xbb\xbf')
  )
  const survives = fc.property(fc.array(part), (parts) => {
    const text = escapeBytes(parts.join(''))
    expect(text).not.toMatch(HIDDEN)
    expect(unescapeBytes(text)).toBe(parts.join(''))
  })
  await fc.assert(survives, RUNS)
})

test('ordinary text is not escaped', () => {
  expect(escapeBytes(encodeText('C:\\Grüße/שלום 😀'))).toBe('C:\\Grüße/שלום 😀')
  expect(decodeText('\xff').isWellFormed()).toBe(false)
})

test('JSON is indented without changing numbers or the order of names', async () => {
  await fc.assert(
    fc.property(
      fc.jsonValue(),
      (value) => indent(JSON.stringify(value)) === JSON.stringify(value, null, 2)
    ),
    RUNS
  )
  expect(indent('{"2":9007199254740993,"1":"cu')).toBe('{\n  "2": 9007199254740993,\n  "1": "cu')
})

test('a duration has at most two units', () => {
  const texts = [-5_000, 59_600, 192_000, 90_061_000].map((ms) => duration(ms).replace(/\s/g, ' '))
  expect(texts).toEqual(['0 s', '1 min', '3 min 12 s', '1 d 1 h'])
})

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { countFields, countParts } from '../../../src/http/json-body.ts'
import { utf8 } from '../../../src/protocol/bytes.ts'

test('the text and the parsed value have the same number of fields', () => {
  fc.assert(
    fc.property(fc.json({ maxDepth: 5 }), fc.boolean(), (text, spaced) => {
      const value: unknown = JSON.parse(text)
      const written = JSON.stringify(value, null, spaced ? 2 : undefined)
      expect(countParts(utf8(written)).fields).toBe(countFields(value))
    })
  )
})

test('a duplicate field counts in the text but not in the parsed value', () => {
  for (const text of ['{"a":1,"a":2}', '[{"a":{"b":1,"\\u0062":[]}}]', '{"\\\\":1,"\\\\":":{"}']) {
    const value: unknown = JSON.parse(text)
    expect(countParts(utf8(text)).fields).toBe(countFields(value) + 1)
  }
})

test('escapes and delimiters inside strings are skipped', () => {
  for (const inside of ['', '\\"', '\\\\', '\\\\\\"', '{[,:', '\\":\\\\', 'ü:']) {
    const text = `{"${inside}":["${inside}"]}`
    expect(countParts(utf8(text))).toEqual({ fields: 1, delimiters: 3 })
  }
  expect(countParts(utf8('{"a'))).toEqual({ fields: 0, delimiters: 1 })
})

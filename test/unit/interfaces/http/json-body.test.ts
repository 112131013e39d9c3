import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { API } from '../../../../src/interfaces/http/api/table.ts'
import { BadRequest } from '../../../../src/interfaces/http/bad-request.ts'
import { countFields, countParts, jsonReader } from '../../../../src/interfaces/http/json-body.ts'

const increment = jsonReader(API.increment.body.schema)

test.each([
  ['', {}],
  ['{}', {}],
  ['{"by":-5}', { by: -5 }],
  ['{"by":9007199254740991}', { by: 9_007_199_254_740_991 }]
])('%j is a valid increment', (text, body) => {
  expect(increment(utf8(text))).toEqual(body)
})

test.each([
  ['{"by":1.5}', 'by must be a safe integer, not 1.5'],
  ['{"by":"1"}', 'by must be a safe integer, not "1"'],
  ['{"by":null}', 'by must be a safe integer, not null'],
  ['{"by":9007199254740992}', 'by must be a safe integer, not 9007199254740992'],
  ['{"by":1e999}', 'by must be a safe integer, not Infinity'],
  ['{"to":1}', 'unknown field "to" in the body'],
  ['{"__proto__":1}', 'unknown field "__proto__" in the body'],
  ['[]', 'the body is not a JSON object'],
  ['null', 'the body is not a JSON object'],
  ['{', 'the body is not JSON: close brace expected at line 1, column 2'],
  [
    '{"by":\n 5,}',
    'the body is not JSON: property name expected at line 2, column 4; remove the trailing comma'
  ],
  ["{'by':5}", 'the body is not JSON: invalid symbol at line 1, column 2'],
  ['by=5', 'the body is not JSON: invalid symbol at line 1, column 1'],
  ['{"by":5,"by":6}', 'the body has "by" a second time at line 1, column 9']
])('%s is rejected: %s', (text, line) => {
  expect(() => increment(utf8(text))).toThrow(new BadRequest(line))
})

test('a byte order mark is accepted and other encodings are refused', () => {
  expect(increment(utf8('\ufeff{"by":5}'))).toEqual({ by: 5 })
  const utf16 = Buffer.from('\ufeff{"by":5}', 'utf16le')
  for (const body of [utf16, gzipSync('{"by":5}'), Buffer.from('{"b\xff":5}', 'latin1')])
    expect(() => increment(body)).toThrow('the body is not UTF-8')
  expect(() => increment(utf16.subarray(2))).toThrow('the body is not JSON')
})

test('errors name the field and its path', () => {
  const entry = {
    type: 'object',
    required: ['key'],
    additionalProperties: false,
    properties: { key: { type: 'string', title: 'text' } }
  } as const
  const read = jsonReader({
    type: 'object',
    required: ['all'],
    properties: { all: { type: 'array', items: entry } }
  } as const)
  expect(() => read(utf8(''))).toThrow('the body lacks the field "all"')
  expect(() => read(utf8('{"all":[{}]}'))).toThrow('all.0 lacks the field "key"')
  expect(() => read(utf8('{"all":[{"key":"a"},{"key":1}]}'))).toThrow('all.1.key must be text')
  expect(() => read(utf8('{"all":[{"key":"a","b":1}]}'))).toThrow('unknown field "b" in all.0')
})

test('any body is either parsed or rejected with BadRequest', async () => {
  const bytes = fc.oneof(fc.uint8Array(), fc.json().map(utf8))
  await fc.assert(
    fc.property(bytes, (body) => {
      try {
        increment(body)
      } catch (error) {
        expect(error).toBeInstanceOf(BadRequest)
      }
    })
  )
})

test('the text and the parsed value have the same number of fields', async () => {
  await fc.assert(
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

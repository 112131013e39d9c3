import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { findJsonError } from '../../../../../src/base/protocol/encoding/json-syntax.ts'

const isJson = (text: string): boolean => {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

test('a syntax error is reported exactly when JSON.parse fails', async () => {
  const parts = ['{', '}', '[', ']', ',', ':', '"a"', '"b"', '1', '-0.5e1', '01', 'null', ' ', '\n']
  const odd = ['"', '\\', "'a'", '//', '\u00a0', '\ufeff', '\t', '\u0001', '-', '1.', '"\\x"', '+1']
  const pieces = fc.array(fc.constantFrom(...parts, ...odd), { maxLength: 12 })
  const corrupted = fc
    .tuple(fc.json(), fc.nat(), fc.constantFrom(...parts, ...odd))
    .map(([text, at, piece]) => {
      const cut = at % (text.length + 1)
      return text.slice(0, cut) + piece + text.slice(cut)
    })
  const texts = fc.oneof(
    pieces.map((all) => all.join('')),
    corrupted,
    fc.json()
  )
  await fc.assert(
    fc.property(texts, (text) => {
      const fault = findJsonError(text)
      if (fault === undefined || fault.includes(' twice: ')) expect(isJson(text)).toBe(true)
      else expect(isJson(text)).toBe(false)
    }),
    { numRuns: 5_000 }
  )
})

test('excessive nesting is reported with its position', () => {
  expect(findJsonError('[\n'.repeat(60_000))).toBe(
    'nests more than 500 levels at line 501, column 1'
  )
})

import { expect, test } from 'vitest'
import { API } from '../../../../src/http/api/table.ts'
import { headerReader } from '../../../../src/http/request.ts'
import { conditionOf, matchesRevision } from '../../../../src/http/routes/keys.ts'

const read = headerReader(API.put.headers, [])

test('a write condition is one strong ETag or the absence of the key', () => {
  expect(conditionOf(read({}))).toEqual({})
  expect(conditionOf(read({ 'if-match': '"17"' }))).toEqual({ ifRevision: 17 })
  expect(conditionOf(read({ 'if-match': '"0"' }))).toEqual({ ifRevision: 0 })
  expect(conditionOf(read({ 'if-none-match': '*' }))).toEqual({ ifRevision: 0 })
})

test.each(['17', '*', '"01"', '"00"', 'W/"17"', '"1", "2"', '"x"', '"9999999999999999"', ''])(
  'If-Match: %s is rejected',
  (header) => {
    expect(() => conditionOf(read({ 'if-match': header }))).toThrow(/If-Match must be/)
  }
)

test.each(['"17"', '', '**', '*, "1"'])('a write rejects If-None-Match: %s', (header) => {
  expect(() => read({ 'if-none-match': header })).toThrow(
    'If-None-Match must be * in a write request'
  )
})

test('a read accepts several ETags, including weak ones', () => {
  expect(matchesRevision('"1", W/"17"', 17)).toBe(true)
  expect(matchesRevision('*', 17)).toBe(true)
  expect(matchesRevision('"1", "7"', 17)).toBe(false)
})

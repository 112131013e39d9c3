import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { BadRequest } from '../../../../src/interfaces/http/bad-request.ts'
import { headerReader, queryReader } from '../../../../src/interfaces/http/request.ts'

const size = {
  type: 'integer',
  minimum: 1,
  maximum: 9,
  title: 'a whole number from 1 to 9'
} as const
const color = { type: 'string', enum: ['red', 'green'] } as const
const tag = { type: 'string', pattern: '^"[0-9]+"$', title: 'one tag' } as const
const open = { type: 'boolean' } as const

const BAD_ENCODING = 'is not percent-encoded UTF-8; send binary keys with encoding=base64url'

const read = queryReader({ size, color, open })

test('query parameters are parsed by their schemas', () => {
  expect(read('/a')).toEqual({})
  expect(read('/a?')).toEqual({})
  expect(read('/a?size=5&open=false')).toEqual({ size: 5, open: false })
  expect(read('/a?color=%72ed')).toEqual({ color: 'red' })
})

test.each([
  ['?sze=5', 'unknown query parameter "sze"; this endpoint accepts: size, color, open'],
  ['?size=5&size=5', 'size is given twice; send it once'],
  ['?size=10', 'size must be a whole number from 1 to 9; 10 is too large'],
  ['?color=blue', "color must be red or green, not 'blue'"],
  ['?color=%zz', `the query 'color=%zz' ${BAD_ENCODING}`],
  ['?color=%ff', `the query 'color=%ff' ${BAD_ENCODING}`],
  ['?open=1', "open must be true or false, not '1'"],
  ['?__proto__=1', 'unknown query parameter "__proto__"; this endpoint accepts: size, color, open']
])('%s is rejected: %s', (url, line) => {
  expect(() => read(url)).toThrow(new BadRequest(line))
})

test.each(['-1', '1.5', '1e0', '', '0x1', ' 1', '99999999999999999999'])(
  '%j is rejected as a size',
  (text) => {
    expect(() => read(`/?size=${encodeURIComponent(text)}`)).toThrow(/whole number/)
  }
)

test('any query is either parsed or rejected with BadRequest', async () => {
  await fc.assert(
    fc.property(fc.string(), (text) => {
      try {
        read(`/a?${text}`)
      } catch (error) {
        expect(error).toBeInstanceOf(BadRequest)
      }
    })
  )
})

test('headers are parsed, and unsupported semantic headers are rejected', () => {
  const headers = headerReader({ 'if-match': tag }, ['if-match', 'if-none-match'])
  expect(headers({ host: 'a' })).toEqual({})
  expect(headers({ 'if-match': '"1"' })).toEqual({ 'if-match': '"1"' })
  expect(() => headers({ 'if-match': '1' })).toThrow('If-Match must be one tag')
  expect(() => headers({ 'if-none-match': '"1"' })).toThrow(
    'this endpoint does not support the header If-None-Match'
  )
})

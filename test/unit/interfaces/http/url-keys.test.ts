import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { BadRequest } from '../../../../src/interfaces/http/bad-request.ts'
import { decodeUrlKey } from '../../../../src/interfaces/http/url-keys.ts'

const nonEmpty = fc.string({ unit: 'binary', minLength: 1, maxLength: 200 })

test('text survives percent-encoding and bytes survive base64url', async () => {
  await fc.assert(
    fc.property(nonEmpty, (text) => {
      fc.pre(text !== '.' && text !== '..')
      expect(decodeUrlKey(encodeURIComponent(text), undefined)).toEqual(utf8(text))
    })
  )
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 300 }), (bytes) => {
      const text = Buffer.from(bytes).toString('base64url')
      expect(decodeUrlKey(text, 'base64url')).toEqual(bytes)
      expect(
        decodeUrlKey(encodeURIComponent(Buffer.from(bytes).toString('base64url')), 'base64url')
      ).toEqual(bytes)
    })
  )
})

test('any path is either decoded or rejected with BadRequest', async () => {
  await fc.assert(
    fc.property(fc.string(), fc.constantFrom(undefined, 'base64url' as const), (text, encoding) => {
      try {
        expect(decodeUrlKey(text, encoding).length).toBeGreaterThan(0)
      } catch (error) {
        expect(error).toBeInstanceOf(BadRequest)
      }
    })
  )
})

test.each([
  ['', undefined, /at least 1 byte/],
  ['%', undefined, /two hex digits/],
  ['%4', undefined, /two hex digits/],
  ['%zz', undefined, /two hex digits/],
  ['%FF', undefined, /not UTF-8/],
  ['%C0%80', undefined, /not UTF-8/],
  ['.', undefined, /base64url/],
  ['%2e%2e', undefined, /base64url/],
  ['a', 'base64url', /not base64url/],
  ['a+b/', 'base64url', /not base64url/],
  ['', 'base64url', /at least 1 byte/],
  ['_w==', 'base64url', /not base64url/],
  ['_x', 'base64url', /not base64url in canonical form/]
] as const)('key %s with encoding %s is rejected', (text, encoding, line) => {
  expect(() => decodeUrlKey(text, encoding)).toThrow(line)
})

test('the limit of 4,096 bytes applies to the decoded key', () => {
  expect(decodeUrlKey('%6b'.repeat(4_096), undefined)).toHaveLength(4_096)
  const long = (): Uint8Array => decodeUrlKey('k'.repeat(4_097), undefined)
  expect(long).toThrow(expect.objectContaining({ code: 'too_large' }))
})

import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Malformed } from '../../../../../src/base/protocol/bytes.ts'
import {
  decodeRead,
  encodeRead,
  isKnownExpired,
  mergeExpiries,
  type ObservedExpiry,
  type ReadRecord
} from '../../../../../src/base/protocol/reads/read.ts'

const number = fc.integer({ min: 1, max: 2 ** 50 })
const value = fc.uint8Array({ maxLength: 40 })
const observedExpiry: fc.Arbitrary<ObservedExpiry> = fc.record({
  revision: number,
  expiresAt: number
})

test('a read returns the remaining TTL, or an observed expiry', async () => {
  await fc.assert(
    fc.property(
      value,
      number,
      number,
      fc.integer({ min: -5, max: 5 }),
      (bytes, revision, ...at) => {
        const [expiresAt, left] = at
        const answer = decodeRead(
          encodeRead({ value: bytes, revision, expiresAt }, expiresAt - left)
        )
        const record = { value: bytes, revision, expiresInMs: left, expiresAt }
        expect(answer).toEqual(left > 0 ? { record } : { observedExpiry: { revision, expiresAt } })
        const permanent = decodeRead(encodeRead({ value: bytes, revision }, expiresAt))
        expect(permanent).toEqual({ record: { value: bytes, revision } })
      }
    )
  )
  expect(decodeRead(encodeRead(undefined, 7))).toEqual({})
})

test('absentSince round-trips', async () => {
  await fc.assert(
    fc.property(fc.nat(), (index) => {
      expect(decodeRead(encodeRead(undefined, 7, index))).toEqual({ absentSince: index })
    })
  )
})

test('random bytes decode or throw Malformed', async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 20 }), (bytes) => {
      try {
        decodeRead(bytes)
      } catch (error) {
        expect(error).toBeInstanceOf(Malformed)
      }
    })
  )
  for (const bytes of [[0, 0, 0], [0, 0x80], [2, 1], [4, 1, 1, 0], [5, 1], [8], []]) {
    expect(() => decodeRead(Uint8Array.from(bytes))).toThrow(Malformed)
  }
})

test('a merged expiry covers both inputs, but no key without a TTL', async () => {
  const small = fc.integer({ min: 1, max: 5 })
  const few = fc.record({ revision: small, expiresAt: small })
  await fc.assert(
    fc.property(few, few, few, observedExpiry, (a, b, key, any) => {
      const record: ReadRecord = { value: new Uint8Array(0), ...key, expiresInMs: 1 }
      const both = mergeExpiries(a, b)
      const isEither = isKnownExpired(record, a) || isKnownExpired(record, b)
      if (isEither) expect(both !== undefined && isKnownExpired(record, both)).toBe(true)
      expect(isKnownExpired({ value: record.value, revision: key.revision }, any)).toBe(false)
      expect(mergeExpiries(a, undefined)).toEqual(a)
      expect(mergeExpiries(undefined, b)).toEqual(b)
    })
  )
  expect(mergeExpiries(undefined, undefined)).toBeUndefined()
})

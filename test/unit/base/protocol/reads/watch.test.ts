import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { compareBytes, Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { keyAfter, spanOfPrefix } from '../../../../../src/base/protocol/reads/scan.ts'
import {
  decodeWatchQuery,
  decodeWatchResponse,
  encodeWatchQuery,
  encodeWatchResponse,
  isWithin,
  POSITION,
  type WatchedChange,
  type WatchPage
} from '../../../../../src/base/protocol/reads/watch.ts'

const key = fc.uint8Array({ minLength: 1, maxLength: 6 })
const small = fc.nat(1_000_000)

test('a query round-trips', async () => {
  const span = fc.record({ start: key, end: fc.option(key, { nil: undefined }) })
  const positions = fc.array(fc.record({ group: fc.nat(5_000), after: fc.maxSafeNat() }))
  const plain = { span, bytesMax: small, holdMs: small, positions }
  const stamped = { ...plain, stamps: fc.constant(true) }
  const stored = {
    ...stamped,
    positions: fc.array(fc.record({ group: small, after: small, block: small })),
    history: fc.record({ since: fc.maxSafeNat(), previous: fc.boolean(), closeUpTo: small })
  }
  const query = fc.oneof(fc.record(plain), fc.record(stamped), fc.record(stored))
  await fc.assert(
    fc.property(query, (one) => {
      expect(decodeWatchQuery(encodeWatchQuery(one))).toEqual(one)
    })
  )
})

const change = (position: number, ordinal: number, more: Partial<WatchedChange> = {}) => {
  const value = utf8('v')
  return { position, ordinal, key: utf8('k'), revision: 7, value, expired: false, ...more }
}

test('a response round-trips', () => {
  const pages: WatchPage[] = [
    {
      group: 3,
      verdict: 'ok',
      upTo: 12,
      applied: 900,
      changes: [
        change(5, 0),
        change(5, 2, { value: undefined }),
        change(9, 1, { value: undefined, expired: true, revision: 2 ** 40 }),
        change(12, 0, { value: new Uint8Array(0) })
      ]
    },
    {
      group: 5,
      verdict: 'ok',
      upTo: 8,
      applied: 900,
      history: { closed: 2 ** 50, latest: 2 ** 52, nextBlock: 6, leader: 'node' },
      changes: [
        change(5, 0, { stamp: 2 ** 51, previous: { value: utf8('old'), revision: 2 } }),
        change(5, 1, { stamp: 2 ** 51 }),
        change(6, 0),
        change(9, 0, {
          value: undefined,
          stamp: 3,
          previous: { value: utf8(''), revision: 3, attributes: { contentEncoding: 'gzip' } }
        })
      ]
    },
    { group: 4, verdict: 'compacted', upTo: 0, applied: 0, changes: [] }
  ]
  expect(decodeWatchResponse(encodeWatchResponse(pages))).toEqual(pages)
  expect(POSITION.decode(POSITION.encode(2 ** 45))).toBe(2 ** 45)
})

test.each([
  ['the same change twice', [change(5, 0), change(5, 0)]],
  ['a position that goes back', [change(5, 0), change(4, 0)]],
  ['a position beyond the page', [change(13, 0)]]
])('%s is refused', (_, changes) => {
  const answer = encodeWatchResponse([{ group: 1, verdict: 'ok', upTo: 12, applied: 0, changes }])
  expect(() => decodeWatchResponse(answer)).toThrow(Malformed)
})

test('a prefix holds the keys that begin with it', async () => {
  const begins = (whole: Uint8Array, prefix: Uint8Array): boolean =>
    compareBytes(whole.subarray(0, prefix.length), prefix) === 0
  const prefix = fc.uint8Array({ maxLength: 4 })
  const ff = fc.uint8Array({ maxLength: 3, min: 0xfe, max: 0xff })
  await fc.assert(
    fc.property(fc.oneof(prefix, ff), fc.oneof(key, ff), (one, other) => {
      expect(isWithin(other, spanOfPrefix(one))).toBe(begins(other, one))
    })
  )
})

test('the span of a key holds that key alone', async () => {
  await fc.assert(
    fc.property(key, key, (one, other) => {
      expect(isWithin(other, { start: one, end: keyAfter(one) })).toBe(
        compareBytes(one, other) === 0
      )
      expect(isWithin(one, { start: one, end: keyAfter(one) })).toBe(true)
    })
  )
})

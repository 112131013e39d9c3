import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { compareBytes, Malformed, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { SCAN_BYTES_MAX, SCAN_ENTRIES_MAX } from '../../../../../src/base/protocol/limits.ts'
import {
  keyAfter,
  SCAN_PAGE,
  SCAN_REQUEST,
  spanOfPrefix
} from '../../../../../src/base/protocol/reads/scan.ts'

const bytes = fc.uint8Array({ maxLength: 40 })
const key = fc.uint8Array({ minLength: 1, maxLength: 40 })
const number = fc.integer({ min: 1, max: 2 ** 40 })

const request = fc.record({
  start: bytes,
  end: fc.option(bytes, { nil: undefined }),
  reverse: fc.boolean(),
  keysOnly: fc.boolean(),
  entriesMax: fc.integer({ min: 1, max: SCAN_ENTRIES_MAX }),
  bytesMax: fc.integer({ min: 0, max: SCAN_BYTES_MAX })
})

const entry = fc.oneof(
  fc.record({ key, value: bytes, revision: number }),
  fc.record({ key, value: bytes, revision: number, expiresInMs: number, expiresAt: number })
)

const page = fc.record({
  entries: fc.array(entry, { maxLength: 5 }),
  next: fc.option(key, { nil: undefined }),
  observedExpiry: fc.option(fc.record({ revision: number, expiresAt: number }), { nil: undefined })
})

test('a request and a page round-trip', async () => {
  await fc.assert(
    fc.property(request, page, (scan, one) => {
      expect(SCAN_REQUEST.decode(SCAN_REQUEST.encode(scan))).toEqual(scan)
      expect(SCAN_PAGE.decode(SCAN_PAGE.encode(one))).toEqual(one)
    })
  )
})

test('corrupted bytes decode or throw Malformed', async () => {
  const invalid = fc.tuple(
    fc.oneof(request.map(SCAN_REQUEST.encode), page.map(SCAN_PAGE.encode)),
    bytes
  )
  await fc.assert(
    fc.property(invalid, fc.nat(), ([valid, noise], at) => {
      const corrupted = valid.slice()
      corrupted.set(noise.subarray(0, valid.length), at % Math.max(1, valid.length - noise.length))
      for (const decode of [SCAN_REQUEST.decode, SCAN_PAGE.decode]) {
        try {
          decode(corrupted)
        } catch (error) {
          expect(error).toBeInstanceOf(Malformed)
        }
      }
    })
  )
})

test('a page size of 0 or above the maximum is rejected', () => {
  const scan = { start: utf8('a'), end: undefined, reverse: false, keysOnly: false }
  for (const [entriesMax, bytesMax] of [
    [0, 1],
    [SCAN_ENTRIES_MAX + 1, 1],
    [1, SCAN_BYTES_MAX + 1]
  ] as const) {
    const bad = SCAN_REQUEST.encode({ ...scan, entriesMax, bytesMax })
    expect(() => SCAN_REQUEST.decode(bad)).toThrow(Malformed)
  }
})

test('the span of a prefix contains exactly the keys with that prefix', async () => {
  const short = fc.uint8Array({ maxLength: 4 }).map((all) => all.map((one) => one | 0xfc))
  await fc.assert(
    fc.property(short, short, (prefix, one) => {
      const { start, end } = spanOfPrefix(prefix)
      const begins = prefix.every((byte, i) => one[i] === byte)
      const isIn =
        compareBytes(one, start) >= 0 && (end === undefined || compareBytes(one, end) < 0)
      expect(isIn).toBe(begins)
    })
  )
})

test('keyAfter returns the immediate successor', () => {
  expect(keyAfter(utf8('a'))).toEqual(utf8('a\0'))
})

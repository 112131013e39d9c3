import { expect, test } from 'vitest'
import { pageDifference } from '../../../../src/base/protocol/redis/pages.ts'
import { pageBefore } from '../../../../src/core/state/redis/page-difference.ts'
import { Pages } from '../../../../src/core/state/redis/pages.ts'
import { MultisetHash } from '../../../../src/core/state/rows/multiset-hash.ts'
import { keyText } from '../../../../src/core/state/rows/row-keys.ts'

// Goal: a change that keeps parts of a page never turns a lost page into one with wrong contents.

const PAGE_SET = '0'.repeat(32)
const OLD = new Uint8Array(100)
const CHANGE = pageDifference(1, OLD, OLD.with(50, 1))

test('a lost page stays absent when a committed entry changes a part of it', () => {
  const rows = new Map<string, Uint8Array | undefined>()
  const pages = new Pages(
    { get: (key) => rows.get(keyText(key)), set: (key, row) => rows.set(keyText(key), row) },
    new MultisetHash()
  )
  pages.change(PAGE_SET, [{ page: 1, bytes: OLD }, CHANGE])
  expect(pages.read(PAGE_SET, 1)).toEqual(OLD.with(50, 1))
  rows.clear()
  pages.change(PAGE_SET, [CHANGE])
  expect(pages.read(PAGE_SET, 1)).toBeUndefined()
})

test('a lost page is absent in the past too', () => {
  const { bytes, kept } = CHANGE
  const change = { rowKey: Uint8Array.of(0x70), before: bytes, after: bytes, kept }
  expect(pageBefore(change, undefined)).toBeUndefined()
})

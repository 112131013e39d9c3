import { isAscii } from 'node:buffer'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { compareBytes } from '../../../../../src/base/protocol/bytes.ts'
import { dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import {
  decodeEntry,
  entryKeyOf,
  entryRange,
  entryValueOf
} from '../../../../../src/core/storage/layout/index-keys.ts'
import { stateKey, statePrefix } from '../../../../../src/core/storage/layout/store-keys.ts'

/** The bytes at which the escaping changes. */
const EDGES = [0, 1, 2, 0x7c, 0x7d, 0x7e, 0x7f, 0x80, 0x81, 0xfd, 0xff]
const ROW_KEYS = EDGES.flatMap((a) => [[a], ...EDGES.map((b) => [a, b])]).map((bytes) =>
  dataKey(Uint8Array.from(bytes))
)

test('an entry has only ASCII bytes, and names its record', async () => {
  const key = fc.uint8Array({ minLength: 1, size: 'medium' })
  await fc.assert(
    fc.property(key, fc.nat(), fc.nat(), (userKey, group, generation) => {
      const rowKey = dataKey(userKey)
      const entryKey = entryKeyOf(stateKey(statePrefix(group, generation), rowKey))
      const value = entryValueOf(entryKey)
      expect([isAscii(entryKey), isAscii(value)]).toEqual([true, true])
      expect(decodeEntry(entryKey, value)).toEqual({ group, generation, rowKey })
    })
  )
})

test('entries and bounds are in the order of their user keys, whatever the group', () => {
  const sequence = ROW_KEYS.flatMap((rowKey) => [
    entryRange({ gte: rowKey, lt: rowKey }).lt,
    ...[0, 2 ** 31 - 1].map((group) => entryKeyOf(stateKey(statePrefix(group, 0), rowKey)))
  ])
  expect(sequence.toReversed().sort(compareBytes)).toEqual(sequence)
})

import { expect, test } from 'vitest'
import { Malformed } from '../../../../../../src/base/protocol/bytes.ts'
import { BlockReader } from '../../../../../../src/core/storage/leveldb/formats/table-reader.ts'

const ONE_RESTART = [0, 0, 0, 0, 1, 0, 0, 0]
/** The key 7 8, without a value. */
const FIRST = [0, 2, 0, 7, 8]

function keysOf(entries: readonly number[], reader = new BlockReader()): number[][] {
  const keys: number[][] = []
  reader.reset(Uint8Array.from([...entries, ...ONE_RESTART]))
  while (reader.next()) keys.push([...reader.key])
  return keys
}

test('a key may share all bytes of the previous one', () => {
  expect(keysOf([...FIRST, 2, 1, 0, 9]).at(-1)).toEqual([7, 8, 9])
})

test.each([
  { excess: 'one byte', shared: [3] },
  { excess: 'terabytes', shared: [0xff, 0xff, 0xff, 0xff, 0xff, 0x7f] }
])('a key that shares $excess more than the previous one has is malformed', ({ shared }) => {
  expect(() => keysOf([...FIRST, ...shared, 1, 0, 9])).toThrow(Malformed)
})

test('the first key of a block shares nothing with the block before', () => {
  const reader = new BlockReader()
  keysOf(FIRST, reader)
  expect(() => keysOf([1, 1, 0, 9], reader)).toThrow(Malformed)
})

import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { blockKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { stateKey, statePrefix } from '../../../../../src/core/storage/layout/store-keys.ts'
import { CacheHarness } from './cache-harness.ts'

const BLOCKS = Array.from({ length: 100 }, (_, block) => blockKey(block))
const ROW = new Uint8Array(1_000).fill(1)

/** Shows whether a later read reaches the store. */
function storeBehindCache({ store }: CacheHarness, key: string): void {
  store.alter([{ key: stateKey(statePrefix(1, 0), utf8(key)), value: utf8('stored') }])
}

test('blocks go to value files, and neither writing nor reading them evicts a key', () => {
  const harness = new CacheHarness('blocks', { cacheBytes: 10_000 })
  const table = harness.cache.table(1)
  harness.set(1, 'hot', 'value')
  for (const key of BLOCKS) table.set(key, ROW)
  harness.flush()
  expect(harness.cache.values.fileBytes).toBe(BLOCKS.length * ROW.length)
  for (const key of BLOCKS) expect(table.get(key)).toHaveLength(ROW.length)
  storeBehindCache(harness, 'hot')
  expect(harness.get(1, 'hot')).toBe('value')
})

test('blocks are read and deleted although the key filter lacks them', () => {
  const harness = new CacheHarness('filter', { keyFilterMisses: 1 })
  const table = harness.cache.table(1)
  for (const key of BLOCKS) table.set(key, ROW)
  harness.flush()
  harness.get(1, 'absent')
  harness.run(1_000)
  storeBehindCache(harness, 'filtered')
  expect(harness.get(1, 'filtered')).toBeUndefined()
  for (const key of BLOCKS) {
    expect(table.get(key)).toHaveLength(ROW.length)
    table.set(key, undefined)
  }
  harness.flush()
  expect(harness.scan(1)).toEqual({ filtered: 'stored' })
})

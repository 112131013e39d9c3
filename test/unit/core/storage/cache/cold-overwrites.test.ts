import { expect, test } from 'vitest'
import { concatBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeRecord } from '../../../../../src/core/state/keys/keys.ts'
import { DATA_PREFIX } from '../../../../../src/core/state/rows/row-keys.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { CacheHarness } from './cache-harness.ts'

const KEYS = Array.from({ length: 400 }, (_, i) => concatBytes([DATA_PREFIX, utf8(`${i}`)]))

const recordOf = (key: Uint8Array, revision: number): Uint8Array =>
  encodeRecord(key, { value: new Uint8Array(1_000).fill(revision), revision, created: 1 }).slice()

const OLD_BYTES = KEYS.length * recordOf(KEYS[0] as Uint8Array, 1).length

/** Overwrites stored records of which memory has nothing, after reading their heads or not. */
function overwritten(readsHeads: boolean): CacheHarness {
  const valueLimits = { ...VALUE_LIMITS, locationCacheBytes: 0 }
  const harness = new CacheHarness('cold overwrites', { valueLimits })
  for (const key of KEYS) harness.cache.table(1).set(key, recordOf(key, 1))
  harness.flush()
  harness.crash()
  const table = harness.cache.table(1)
  for (const key of KEYS) {
    if (readsHeads) table.get(key, 'head')
    table.set(key, recordOf(key, 2))
  }
  harness.store.pageCache.isRecording = true
  return harness
}

test('a flush looks up no row whose head its write has read', () => {
  const harness = overwritten(true)
  expect(harness.flush()).toBeUndefined()
  expect(harness.store.pageCache.blockingReads).toEqual([])
  expect(harness.cache.values.garbageBytes).toBe(OLD_BYTES)
})

test.each([0, 10])('a flush leaves lookups to other threads once %i have made it cold', (count) => {
  const harness = overwritten(false)
  const { pageCache } = harness.store
  harness.store.isCold = () => pageCache.blockingReads.length >= count
  expect(harness.flush()).toBeUndefined()
  expect(pageCache.blockingReads).toHaveLength(count)
  expect(harness.cache.values.garbageBytes).toBe(OLD_BYTES)
})

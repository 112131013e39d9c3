import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { decodeRecord } from '../../../../../src/base/protocol/keys/record.ts'
import { encodeRecord } from '../../../../../src/core/state/keys/keys.ts'
import { subKeyOf } from '../../../../../src/core/storage/layout/store-keys.ts'
import { HeadCache } from '../../../../../src/core/storage/values/head-cache.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { numbers } from './records.ts'
import { keyOf, SeparatedHarness } from './store-harness.ts'

// Goal: a cached head is always that of the key's latest record, and the cache keeps to its memory.

const KIB = 1024
const VALUE = seededRandom('value').bytes(600)

const recordOf = (key: Uint8Array, revision: number, expiresAt?: number): Uint8Array =>
  encodeRecord(subKeyOf(key), {
    value: VALUE,
    revision,
    created: 1,
    ...(expiresAt && { expiresAt })
  }).slice()

const fieldsOf = (head: Uint8Array | undefined) =>
  head && { ...decodeRecord(head), value: undefined, hash: head.slice(0, 8) }

test('random writes and changing limits never give an earlier head', () => {
  const random = seededRandom('heads')
  let bytesMax = 0
  const cache = new HeadCache(7, () => bytesMax)
  const keys = numbers(2_000).map((i) => keyOf(`${i}`.repeat(1 + (i % 80))))
  const latest = new Map<Uint8Array, Uint8Array | undefined>()
  let hits = 0
  for (const step of numbers(12_000)) {
    bytesMax = KIB * ([512, 64, 0, 128, 1_024, 200][Math.floor(step / 2_000)] ?? 0)
    const key = keys[random.below(keys.length)] as Uint8Array
    const found = cache.find(key)
    if (found !== undefined) {
      hits++
      expect(fieldsOf(found.head)).toEqual(fieldsOf(latest.get(key)))
      expect(found.length).toBe(latest.get(key)?.length)
    }
    const expiresAt = random.below(3) === 0 ? 2 ** 41 + step : undefined
    const record = random.below(5) === 0 ? undefined : recordOf(key, step ** 2, expiresAt)
    latest.set(key, record)
    if (record === undefined) cache.delete(key)
    else cache.set(key, record, record.length)
    if (step % 2_000 === 1_999) expect(cache.bytes).toBeLessThanOrEqual(bytesMax)
  }
  expect(hits).toBeGreaterThan(1_500)
})

test('with enough memory, nearly all keys hit, in under 90 bytes each', () => {
  const cache = new HeadCache(7, () => 64 * KIB * KIB)
  const keys = numbers(20_000).map((i) => keyOf(`user${10 ** 15 + i}`))
  const record = recordOf(keyOf('any'), 1_000_000)
  for (const key of keys) cache.set(key, record, record.length)
  expect(keys.filter((key) => cache.find(key)).length).toBeGreaterThan(0.9 * keys.length)
  expect(cache.bytes).toBeLessThan(90 * keys.length)
})

test('a store keeps the head only while the latest record is in a file', () => {
  const harness = new SeparatedHarness('heads', { limits: VALUE_LIMITS })
  const key = keyOf('a')
  const revision = (): number | undefined => fieldsOf(harness.store.heads.find(key)?.head)?.revision
  const small = encodeRecord(subKeyOf(key), { value: VALUE.slice(0, 9), revision: 9, created: 1 })
  const ends = [
    () => harness.write([{ key, value: small.slice() }]),
    () => harness.write([{ key, value: undefined }]),
    () => harness.store.forgetLocations(1)
  ]
  for (const [i, end] of ends.entries()) {
    harness.write([{ key, value: recordOf(key, i + 1) }])
    expect(revision()).toBe(i + 1)
    end()
    expect(revision()).toBeUndefined()
  }
})

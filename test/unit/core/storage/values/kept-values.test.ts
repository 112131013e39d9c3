import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { encodeRecord } from '../../../../../src/core/state/keys/keys.ts'
import { ALL_STATES, subKeyOf } from '../../../../../src/core/storage/layout/store-keys.ts'
import type { RowWrite } from '../../../../../src/core/storage/values/offloaded-row.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { valueFileName } from '../../../../../src/core/storage/values/value-files.ts'
import { numbers } from './records.ts'
import { keyOf, SeparatedHarness } from './store-harness.ts'

// Goal: a record whose head has changed keeps its place, and every reader gets the new head.

const limits = {
  ...VALUE_LIMITS,
  valueFileBytes: 10_000,
  locationCacheBytes: 4_096
}
const KEY = keyOf('session')
const VALUE = seededRandom('value').bytes(1_000)
const EXPIRY = 2 ** 41

const recordOf = (revision: number, expiresAt?: number, value = VALUE, key = KEY): Uint8Array =>
  encodeRecord(subKeyOf(key), {
    value,
    revision,
    created: 1,
    ...(expiresAt && { expiresAt })
  }).slice()

function renew(harness: SeparatedHarness, value: Uint8Array): void {
  const write: RowWrite = { key: KEY, value, replacedBytes: value.length, mayKeepValue: true }
  expect(harness.wait((done) => harness.store.write([write], done))).toBeUndefined()
}

function stored(first: Uint8Array): SeparatedHarness {
  const harness = new SeparatedHarness('kept', { limits })
  harness.write([{ key: KEY, value: first }])
  harness.collect(500)
  return harness
}

describe.each([
  ['as long', recordOf(1, EXPIRY), recordOf(2, EXPIRY + 1)],
  ['longer', recordOf(1), recordOf(2 ** 50, Number.MAX_SAFE_INTEGER)],
  ['shorter', recordOf(2 ** 50, EXPIRY), recordOf(2 ** 50 + 1)]
])('with a head that is %s', (_, first, second) => {
  test.each([true, false])(
    'reads get the new record, also after a crash (power loss: %s)',
    (isPowerLoss) => {
      const harness = stored(first)
      renew(harness, second)
      expect(harness.store.fileBytes).toBe(first.length)
      for (let round = 0; round < 2; round++) {
        const { store } = harness
        for (const _ of numbers(3)) {
          expect(store.get(KEY)).toEqual(second)
          harness.collect(200)
        }
        expect(store.reader.getHead(KEY, () => true)).toMatchObject({
          head: second.subarray(0, 40),
          length: second.length
        })
        expect(store.reader.salvage(KEY)).toEqual({ value: second, condition: 'whole' })
        expect(store.garbageBytes).toBe(0)
        harness.crash(isPowerLoss)
      }
    }
  )

  test('a view keeps the old record, and the collector moves the new one', () => {
    const harness = stored(first)
    const other = keyOf('zzz')
    harness.write([{ key: other, value: recordOf(1, undefined, VALUE, other) }])
    const view = harness.store.view(ALL_STATES)
    renew(harness, second)
    harness.write([{ key: other, value: undefined }])
    expect(harness.page(view, ALL_STATES, 1)).toEqual([[KEY, first, 'record']])
    view.release()
    expect(harness.page(harness.store.view(ALL_STATES), ALL_STATES, 1)).toEqual([
      [KEY, second, 'record']
    ])
    harness.crash()
    harness.store.purge()
    harness.collect()
    expect([harness.store.fileBytes, harness.store.get(KEY)]).toEqual([second.length, second])
  })

  test('a flipped bit is found and corrected', () => {
    const harness = stored(first)
    renew(harness, second)
    harness.disk.flipBit(valueFileName(1), 8 * 500)
    expect(() => harness.store.get(KEY)).toThrow(/checksum/)
    expect(harness.store.reader.salvage(KEY)).toEqual({ value: second, condition: 'unlisted' })
  })
})

test('a value that differs in one byte, or that the disk has damaged, is written again', () => {
  const changed = recordOf(2, EXPIRY, VALUE.with(500, (VALUE[500] as number) ^ 1))
  const harness = stored(recordOf(1, EXPIRY))
  renew(harness, changed)
  expect(harness.store.get(KEY)).toEqual(changed)
  const damaged = stored(recordOf(1, EXPIRY))
  damaged.disk.flipBit(valueFileName(1), 8 * 500)
  renew(damaged, recordOf(2, EXPIRY))
  expect(damaged.store.get(KEY)).toEqual(recordOf(2, EXPIRY))
})

test('a value that changes within the head is written again, so that an erasure finds it', () => {
  const harness = stored(recordOf(1, EXPIRY))
  const changed = recordOf(2, EXPIRY, VALUE.with(0, (VALUE[0] as number) ^ 1))
  renew(harness, changed)
  expect([harness.store.get(KEY), harness.store.garbageBytes]).toEqual([changed, changed.length])
})

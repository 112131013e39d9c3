import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { equalBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { numbers } from './records.ts'
import { filled, keyOf, SeparatedHarness } from './store-harness.ts'

// Goal: values that fitted on a disk with compression do not outgrow it in value files.

const random = seededRandom('values')
const DISK_BYTES = 100_000

/** Overwrites 300 kB that an older version has left in the tables. */
function fileBytesAfterUpgrade(valueAt: (i: number) => Uint8Array, diskBytes: number): number {
  const harness = new SeparatedHarness('upgrade', { limits: VALUE_LIMITS })
  const writes = numbers(300).map((i) => ({
    key: keyOf(`${i}`),
    value: valueAt(i),
    replacedBytes: 1_000
  }))
  harness.rows.alter(writes)
  harness.disk.bytesMax = diskBytes
  for (let i = 0; i < writes.length; i += 10)
    expect(harness.write(writes.slice(i, i + 10))).toBeUndefined()
  const wrong = writes.filter(({ key, value }) => !equalBytes(harness.store.get(key) ?? key, value))
  expect(wrong).toEqual([])
  return harness.store.fileBytes
}

const text = (i: number): Uint8Array => utf8(filled(`{"id":${i},"state":"active"}`))

test('compressible values take at most about half of the spare space in files', () => {
  expect(fileBytesAfterUpgrade(text, DISK_BYTES)).toBeLessThanOrEqual(0.6 * DISK_BYTES)
  expect(fileBytesAfterUpgrade(text, 10 * DISK_BYTES)).toBe(300_000)
})

test('values that LevelDB cannot compress go to files on a tight disk too', () => {
  const noise = (): Uint8Array => utf8(Buffer.from(random.bytes(750)).toString('base64'))
  expect(fileBytesAfterUpgrade(noise, 3.5 * DISK_BYTES)).toBe(300_000)
})

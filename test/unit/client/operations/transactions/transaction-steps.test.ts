import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { KEY_BYTES_MAX } from '../../../../../src/base/protocol/limits.ts'
import { nameOfKey } from '../../../../../src/client/operations/transactions/transaction-steps.ts'

test('key names are equal if and only if the keys are equal', async () => {
  const key = fc.uint8Array({ minLength: 1, maxLength: 3 })
  const property = fc.property(key, key, (a, b) => {
    expect(nameOfKey(a) === nameOfKey(b)).toBe(a.join() === b.join())
  })
  await fc.assert(property)
  const all = Array.from({ length: 256 }, (_, byte) => nameOfKey(Uint8Array.of(byte)))
  expect(new Set(all).size).toBe(256)
})

test('the name of the longest key has one character per byte', () => {
  const key = new Uint8Array(KEY_BYTES_MAX).fill(0xff)
  expect(nameOfKey(key)).toHaveLength(KEY_BYTES_MAX)
})

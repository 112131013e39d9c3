import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { ByteReader, ByteWriter } from '../../../../src/base/protocol/bytes.ts'

test('a signed integer round-trips', async () => {
  await fc.assert(
    fc.property(fc.maxSafeInteger(), (value) => {
      expect(new ByteReader(new ByteWriter().signed(value).finish()).signed()).toBe(value)
    })
  )
})

test('zero with a negative sign reads as zero', () => {
  expect(new ByteReader(Uint8Array.of(1, 0)).signed()).toBe(0)
})

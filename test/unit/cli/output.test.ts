import { expect, test } from 'vitest'
import { plainBytes } from '../../../src/cli/output.ts'

test('a 1 MiB value gets a final newline only on a terminal', () => {
  const value = new Uint8Array(1_048_576).fill(7)
  expect(plainBytes(value, true).subarray(-2)).toEqual(Uint8Array.of(7, 10))
  expect(plainBytes(value, false)).toBe(value)
})

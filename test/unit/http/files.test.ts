import { expect, test } from 'vitest'
import { connectionLimit, openFilesMax } from '../../../src/http/server.ts'

test('connections leave the store its files, whatever the limit is', () => {
  const limits = [Number.POSITIVE_INFINITY, 20_000, 10_000, 4_096, 1_024]
  expect(limits.map(connectionLimit)).toEqual([10_000, 10_000, 6_500, 1_024, 256])
})

test('the system says how many files there may be', () => {
  expect(openFilesMax()).toBeGreaterThan(100)
})

import { expect, test } from 'vitest'
import { connectionLimit, openFilesMax } from '../../../src/http/server.ts'

test('the connection limit leaves file descriptors for the store', () => {
  const limits = [Number.POSITIVE_INFINITY, 20_000, 10_000, 4_096, 1_024]
  expect(limits.map(connectionLimit)).toEqual([10_000, 10_000, 6_500, 1_024, 256])
})

test('the limit on open files is read from the system', () => {
  expect(openFilesMax()).toBeGreaterThan(100)
})

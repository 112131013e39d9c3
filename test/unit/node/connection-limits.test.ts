import { expect, test } from 'vitest'
import {
  extraStorageFiles,
  linkSocketLimit,
  openFilesMax,
  openValueFilesMax,
  socketLimit
} from '../../../src/node/connection-limits.ts'

test('a single listener leaves file descriptors for the store', () => {
  const limits = [20_000, 10_000, 4_096, 1_024].map((max) => socketLimit('http', { http: {} }, max))
  expect(limits).toEqual([16_500, 6_500, 1_024, 256])
})

test('several listeners together take no more than a single one', () => {
  const all = { http: {}, redis: {}, s3: {} }
  const limits = (['http', 'redis', 's3'] as const).map((name) => socketLimit(name, all, 12_500))
  expect(limits).toEqual([4_000, 4_000, 1_000])
})

test.each([256, 1_024, 4_096, 8_192, 20_000])('all sockets leave some of %i descriptors', (max) => {
  const sockets = socketLimit('http', { http: {} }, max) + 2 * linkSocketLimit(max)
  expect(max - sockets).toBeGreaterThanOrEqual(Math.min(500, max / 4))
})

test.each([
  [256, 16, 0],
  [1_024, 64, 0],
  [20_000, 125, 0],
  [65_535, 2_173, 4_095],
  [2 ** 20, 4_221, 8_192]
])('%i descriptors keep %i value files and %i further tables open', (max, values, tables) => {
  expect([openValueFilesMax(max), extraStorageFiles(max)]).toEqual([values, tables])
})

test('the limit on open files is read from the system', () => {
  expect(openFilesMax()).toBeGreaterThan(100)
})

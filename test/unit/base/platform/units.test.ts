import { expect, test } from 'vitest'
import {
  formatDuration,
  formatRoundedDuration,
  formatRoundedSize,
  formatSize,
  parseDuration,
  parseSize
} from '../../../../src/base/platform/units.ts'

test.each([65_536, 33_554_432, 17_179_869_184, 1_610_612_736])(
  '%d bytes survive formatting and parsing',
  (bytes) => {
    expect(parseSize(formatSize(bytes))).toBe(bytes)
  }
)

test.each([1, 10_000, 90_000, 300_000, 2_592_000_000])(
  '%d ms survive formatting and parsing',
  (ms) => {
    expect(parseDuration(formatDuration(ms))).toBe(ms)
  }
)

test('a size needs an unambiguous unit', () => {
  expect(['5MB', '1.5 MiB', '64kB', '2tib', '7B'].map(parseSize)).toEqual([
    5_000_000, 1_572_864, 64_000, 2_199_023_255_552, 7
  ])
  for (const text of ['5', '5M', '5iB', 'MiB', '-1KiB', '1.5B', '9999999999999GiB']) {
    expect(parseSize(text), text).toBeUndefined()
  }
})

test('rounded sizes and durations have about two digits', () => {
  expect([900, 5_000_000, 50_000_000, 3_000_000_000].map(formatRoundedSize)).toEqual([
    '0.9 KiB',
    '4.8 MiB',
    '48 MiB',
    '2.8 GiB'
  ])
  expect([10, 1_400, 119_000, 125_000, 7_300_000].map(formatRoundedDuration)).toEqual([
    '1s',
    '1s',
    '119s',
    '2m',
    '2h'
  ])
})

test('decimal fractions are accepted, and sizes are rounded to whole bytes', () => {
  expect(['1.1h', '2.01s', '1.2341s'].map(parseDuration)).toEqual([3_960_000, 2_010, 1_235])
  expect(['4.1MB', '1.2MiB'].map(parseSize)).toEqual([4_100_000, 1_258_291])
})

test.each([
  ['500ms', 500],
  ['10s', 10_000],
  ['5m', 300_000],
  ['2h', 7_200_000],
  ['1d', 86_400_000],
  ['0s', 0],
  ['010s', 10_000],
  ['1h30m', 5_400_000],
  ['1d 2h', 93_600_000],
  ['1.5h', 5_400_000],
  ['10 s', 10_000]
])('%s is %d ms', (text, ms) => {
  expect(parseDuration(text)).toBe(ms)
})

test.each([
  ...['', '10', 's', '10S', ' 10s', '-1s', '+1s', '1e3ms', '1w', '30m1h', '1m1m', '1h30'],
  '999999999999d'
])('%o is not a duration', (text) => {
  expect(parseDuration(text)).toBeUndefined()
})

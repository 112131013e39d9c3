import { expect, test } from 'vitest'
import { parseDuration } from '../../../src/cli/units.ts'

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
  ...['', '10', 's', '10S', ' 10s', '-1s', '+1s', '1e3ms', '1w', '30m1h', '1m1m', '1h30', '0.5ms'],
  '999999999999d'
])('%o is not a duration', (text) => {
  expect(parseDuration(text)).toBeUndefined()
})

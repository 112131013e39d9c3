import { expect, test } from 'vitest'
import { formatProgress } from '../../../src/cli/progress.ts'

const QUARTER = { keys: 1_234_567, bytes: 3 * 1024 ** 2, fraction: 0.25 }

test('a plain line has the counts and the remaining time', () => {
  expect(formatProgress('saving', QUARTER, 10_000)).toBe(
    'saving: 25%, 1,234,567 keys, 3.0 MiB, 30s left'
  )
  expect(formatProgress('saving', { keys: 1, bytes: 0, fraction: undefined }, 10_000)).toBe(
    'saving: 1 key'
  )
})

test('a terminal gets a bar that fits its width, even if the total was too low', () => {
  expect(formatProgress('saving', QUARTER, 0, 34)).toBe('saving [#####---------------] 25%')
  expect(formatProgress('saving', { keys: 0, bytes: 0, fraction: 1.5 }, 9_000, 80)).toBe(
    'saving [####################] 100%'
  )
})

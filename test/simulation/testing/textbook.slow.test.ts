import { AssertionError } from 'node:assert'
import { expect, test } from 'vitest'
import { simulate } from '../../../src/testing/simulate.ts'
import { IS_LONG, scaled, seeds } from '../../scale.ts'
import { TEXTBOOK } from './textbook.ts'

const SEEDS_TO_FIND_MAX = 20

// The lock takes the most virtual time, so only the long run has it.
test.each(TEXTBOOK.slice(scaled(1, 0)))('the default faults expose $bug', async ({ wrong }) => {
  const search = async (): Promise<void> => {
    for (let seed = 1; seed <= SEEDS_TO_FIND_MAX; seed++) {
      await simulate({ seed, faults: 'all' }, wrong)
    }
  }
  await expect(search()).rejects.toMatchObject({ cause: expect.any(AssertionError) })
})

test.runIf(IS_LONG).each(seeds(500))('the corrected programs pass: seed %i', async (seed) => {
  for (const { correct } of TEXTBOOK) await simulate({ seed, faults: 'all' }, correct)
})

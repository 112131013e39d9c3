import { expect, test } from 'vitest'
import { IS_LONG, seeds } from '../../scale.ts'
import { runRecipeSeed } from './seed.ts'

const SEEDS = seeds(8)
const OPTIONS = { timeout: SEEDS.length * 120_000 }

test.runIf(IS_LONG)('the recipes are correct under random faults', OPTIONS, async () => {
  let splitAndMerged = 0
  for (const seed of SEEDS) {
    const { writes, completed, splits, merges } = await runRecipeSeed(seed).catch((cause) => {
      const variables = `TEST_LONG=1 TEST_FIRST_SEED=${seed} TEST_SEEDS=1`
      throw new Error(`repeat this failure with ${variables}`, { cause })
    })
    expect(Math.min(writes, completed), `seed ${seed}`).toBeGreaterThan(0)
    if (splits > 0 && merges > 0) splitAndMerged++
  }
  // Not every cluster can merge its logs.
  if (SEEDS.length >= 8) expect(splitAndMerged).toBeGreaterThan(0)
})

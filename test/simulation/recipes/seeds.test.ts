import { expect, test } from 'vitest'
import { IS_LONG, seeds } from '../../scale.ts'
import { runRecipeSeed } from './seed.ts'

// Repeat a failure with KEYMESH_LONG=1 TEST_FIRST_SEED=N TEST_SEEDS=1.
for (const seed of seeds(10)) {
  test.runIf(IS_LONG)(`the recipes are correct under random faults: seed ${seed}`, async () => {
    const { writes, completed } = await runRecipeSeed(seed)
    expect(Math.min(writes, completed)).toBeGreaterThan(0)
  })
}

import { expect, test } from 'vitest'
import { scaled, seeds } from '../../scale.ts'
import { runCallbackSeed } from './seed.ts'

const SEEDS = seeds(scaled(1, 40), 3)
const CHAOS_MS = scaled(2_000, 8_000)

test.each(SEEDS)(
  'callbacks that scan are strictly serializable under random faults, with TEST_FIRST_SEED=%i',
  async (seed) => {
    const { writing, readOnly } = await runCallbackSeed(seed, CHAOS_MS)
    expect(Math.min(writing, readOnly)).toBeGreaterThan(0)
  },
  120_000
)

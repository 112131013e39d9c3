import { expect, test } from 'vitest'
import { scaled, seeds } from '../../scale.ts'
import { runStandbySeed } from './seed.ts'

/** In these, a slow copier begins during a switch, and after one. */
const LATE_COPIERS = [9_100, 9_122]

// Repeat one with TEST_FIRST_SEED=N TEST_SEEDS=1.
test.each([...seeds(scaled(2, 20)), ...LATE_COPIERS])(
  'every whole state of a standby is a moment of its source: seed %i',
  { timeout: 300_000 },
  async (seed) => {
    expect(await runStandbySeed(seed)).toBeGreaterThan(0)
  }
)

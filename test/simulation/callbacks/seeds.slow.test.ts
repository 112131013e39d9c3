import { expect, test } from 'vitest'
import { scaled, seeds } from '../../scale.ts'
import { runCallbackSeed } from './seed.ts'
import { TRANSITIONS, type Transition } from './transitions.ts'

const SEEDS = seeds(scaled(2, 100), 3)
/** This many seeds go through every transition. */
const COVERING_SEEDS = 30

const covered = new Set<Transition>()

test.each(SEEDS)(
  'callbacks that scan are strictly serializable under random faults, with TEST_FIRST_SEED=%i',
  async (seed) => {
    const { writing, readOnly, transitions } = await runCallbackSeed(seed)
    expect(Math.min(writing, readOnly)).toBeGreaterThan(0)
    for (const transition of transitions) covered.add(transition)
  },
  120_000
)

test.runIf(SEEDS.length >= COVERING_SEEDS)('the seeds have met every transition', () => {
  expect(covered).toEqual(new Set(TRANSITIONS))
})

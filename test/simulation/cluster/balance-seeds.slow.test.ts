import { test } from 'vitest'
import { seeds } from '../../scale.ts'
import { runBalanceSeed } from '../harness/balance-seed.ts'

// Goal: with skewed and growing data, nodes become even despite random faults, and the moves end.

// The long parts `balance` run more seeds.
test.each(seeds(1))('balance seed %i', (seed) => {
  runBalanceSeed(seed)
})

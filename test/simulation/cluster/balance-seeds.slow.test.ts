import { test } from 'vitest'
import { scaled, seeds } from '../../scale.ts'
import { runBalanceSeed } from '../harness/balance-seed.ts'

// Goal: with skewed and growing data, nodes become even despite random faults, and the moves end.

test.each(seeds(scaled(1, 100)))('balance seed %i', (seed) => {
  runBalanceSeed(seed)
})

import { test } from 'vitest'
import { scaled, seeds } from '../../scale.ts'
import { runMoveSeed } from '../harness/move-seed.ts'

// Goal: moves stay safe and finish under random faults, including the loss of zones and machines.

test.each(seeds(scaled(1, 300)))('move seed %i', (seed) => {
  runMoveSeed(seed)
})

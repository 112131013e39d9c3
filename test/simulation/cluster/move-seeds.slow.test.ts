import { test } from 'vitest'
import { seeds } from '../../scale.ts'
import { runMoveSeed } from '../harness/move-seed.ts'

// Goal: moves stay safe and finish under random faults, including the loss of zones and machines.

// The long parts `moves` run more seeds.
test.each(seeds(1))('move seed %i', (seed) => {
  runMoveSeed(seed)
})

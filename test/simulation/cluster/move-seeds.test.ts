import { test } from 'vitest'
import { scaled } from '../../scale.ts'
import { runMoveSeed } from '../harness/move-seed.ts'

// Goal: moves stay safe and finish under random faults, including the loss of zones and machines.

const FIRST = Number(process.env.MOVE_SEED ?? 1)
const COUNT = Number(process.env.MOVE_SEEDS ?? scaled(1, 300))

test.each(Array.from({ length: COUNT }, (_, i) => FIRST + i))('move seed %i', (seed) => {
  runMoveSeed(seed)
})

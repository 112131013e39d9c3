import { expect, test } from 'vitest'
import { reportFacts } from '../report/facts.ts'
import { spreadOf } from '../report/spread.ts'
import { SHORT_SEEDS } from '../steps.ts'
import { runSeed } from './harness/seed.ts'

// The first seeds of run.ts. They run here because this worker has already loaded and compiled the
// code of the nodes.

test.each(Array.from({ length: SHORT_SEEDS }, (_, i) => String(i + 1)))('seed %s', (seed) => {
  const { simulatedMs, faults, operations, cluster, failure } = runSeed(seed)
  reportFacts({ seeds: 1, simulatedMs, faults, operations, clusters: spreadOf([cluster]) })
  expect(failure, `replay: npm run simulate -- --seed ${seed}`).toBeUndefined()
})

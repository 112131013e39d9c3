import { expect, test } from 'vitest'
import { reportFacts } from '../report/facts.ts'
import { spreadOf } from '../report/spread.ts'
import { SHORT_SEEDS } from '../steps.ts'
import { runSeed } from './harness/seed.ts'

// The first seeds of run.ts. They run here because this worker has already loaded and compiled the
// code of the nodes. The even ones have history, whatever they would draw.

test.each(Array.from({ length: SHORT_SEEDS }, (_, i) => i + 1))('seed %i', (seed) => {
  const hasHistory = seed % 2 === 0
  const report = runSeed(String(seed), undefined, hasHistory ? { history: ['on'] } : {})
  const { simulatedMs, faults, operations, cluster, failure } = report
  reportFacts({ seeds: 1, simulatedMs, faults, operations, clusters: spreadOf([cluster]) })
  const flags = `--seed ${seed}${hasHistory ? ' --history on' : ''}`
  expect(failure, `replay: npm run simulate -- ${flags}`).toBeUndefined()
  if (hasHistory) expect(cluster.history).toBe('on')
})

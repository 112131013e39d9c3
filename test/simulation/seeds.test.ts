import { expect, test } from 'vitest'
import { runSeed } from './harness/seed.ts'

// The first seeds of run.ts. They run here because this worker has already loaded and compiled the
// code of the nodes. The even ones have history, whatever they would draw.

test.each([1, 2])('seed %i', (seed) => {
  const hasHistory = seed % 2 === 0
  const choices = hasHistory ? ({ history: ['on'] } as const) : {}
  const { cluster, failure } = runSeed(String(seed), undefined, choices)
  const flags = `--seed ${seed}${hasHistory ? ' --history on' : ''}`
  expect(failure, `replay: npm run simulate -- ${flags}`).toBeUndefined()
  if (hasHistory) expect(cluster.history).toBe('on')
})

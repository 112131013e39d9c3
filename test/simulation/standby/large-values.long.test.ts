import { expect, test } from 'vitest'
import { presentOf } from '../../../src/layers/moments/cluster.ts'
import { readSteps } from '../../../src/layers/moments/step-reader.ts'
import { startPair } from './fixture.ts'

const VALUES = 200
const VALUE = 'x'.repeat(1_000_000)

test('a copier reads each large value once, although one per partition would not fit', async () => {
  const shape = { partitions: 128, logs: 1, checksInvariants: false }
  const { east, source, run } = await startPair('large values', {}, shape)
  const since = await run(presentOf(source))
  for (let i = 0; i < VALUES; i++) await run(source.kv.put(`large/${i}`, VALUE))
  const steps = readSteps(source, { since })
  for (let count = 0; count < VALUES;) count += (await run(steps.next())).value.writes.length
  await steps.return(undefined)
  const sent = east.cluster.nodes[0]?.server?.nodeReplicas.watches.counts.blockBytes ?? 0
  expect(sent / VALUE.length).toBeCloseTo(VALUES, 0)
})

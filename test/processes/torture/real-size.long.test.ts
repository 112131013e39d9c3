import { expect, test } from 'vitest'
import { longTest } from '../../long-test.ts'
import { expectSuccess } from '../../support/processes/script.ts'

const RUN = 'test/real-size/run.ts'

test('all data equals the model after compactions, a move, a kill and a restore', async () => {
  expect(await expectSuccess([RUN, '--short'])).toMatch(
    /^no anomaly in [1-9]\d{3,} reads of items/m
  )
}, 240_000)

longTest(
  'all data equals the model after gigabytes of writes under faults',
  () => expectSuccess([RUN]),
  25 * 60_000
)

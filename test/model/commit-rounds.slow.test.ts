import { expect, test } from 'vitest'
import { IS_LONG } from '../scale.ts'
import { roundsModel } from './commit-rounds.ts'
import { LARGE } from './commit-rounds-scenarios.ts'
import { RULES } from './commit-rounds-state.ts'
import { explore } from './explore.ts'

const SCENARIOS = Object.entries(LARGE).filter(([, { isLong }]) => IS_LONG || !isLong)

test.each(SCENARIOS)('rounds are safe with %s', (_, scenario) => {
  const { found, probes } = explore(roundsModel(RULES, scenario))
  expect(Object.fromEntries(found)).toEqual({})
  const expected = ['a forgotten record', 'an orphan', ...scenario.reaches]
  expect([...probes.keys()]).toEqual(expect.arrayContaining(expected))
})

import { describe, expect, test } from 'vitest'
import { explore } from './explore.ts'
import { LeaderValidationModel } from './leader-validation.ts'
import { SCENARIOS } from './leader-validation-scenarios.ts'
import { RULES } from './leader-validation-state.ts'

// Model-checks that transactions stay strictly serializable when leaders validate their reads.

describe.each(Object.entries(SCENARIOS))('%s', (_, scenario) => {
  test('is strictly serializable, and can both commit and abort', () => {
    const { found, probes } = explore(new LeaderValidationModel(scenario))
    expect(Object.fromEntries(found)).toEqual({})
    expect([...probes.keys()].sort()).toEqual(['aborted', 'committed', 'pending'])
  })

  test.each(scenario.needs)('needs the rule %s', (without) => {
    const stopAt = RULES[without]
    const { found } = explore(new LeaderValidationModel(scenario, without), { stopAt })
    expect([...found.keys()]).toContain(stopAt)
  })
})

test('some scenario needs each rule', () => {
  const needed = new Set(Object.values(SCENARIOS).flatMap(({ needs }) => needs))
  expect([...needed].sort()).toEqual(Object.keys(RULES).sort())
})

import { expect, test } from 'vitest'
import { IS_LONG } from '../scale.ts'
import { backupModel, PARTIAL, RULES } from './backup.ts'
import type { Scenario } from './commit-state.ts'
import { explore } from './explore.ts'

// Model-checks a backup beside a transaction that may commit in one entry or in two phases.

const CREATE: Scenario = { others: 1, oneEntry: [0], evictions: IS_LONG }
const DECIDE: Scenario = { ...CREATE, lastAgents: [0] }

test.each(Object.entries({ CREATE, DECIDE }))(
  'a backup has all of a transaction or none: one entry beside %s',
  (_, scenario) => {
    const { found, probes } = explore(backupModel(RULES, scenario))
    expect(Object.fromEntries(found)).toEqual({})
    expect([...probes.keys()].sort()).toEqual([
      'with an intent',
      'with the transaction',
      'without the transaction'
    ])
  }
)

test.each(Object.keys(RULES))('the rule %s is needed', (rule) => {
  const model = backupModel({ ...RULES, [rule]: false }, DECIDE)
  expect([...explore(model, { stopAt: PARTIAL }).found.keys()]).toContain(PARTIAL)
})

import { expect, test } from 'vitest'
import { backupModel, PARTIAL, RULES } from './backup.ts'
import type { Scenario } from './commit-rounds-state.ts'
import { explore } from './explore.ts'

// Model-checks a backup beside a transaction that commits in one entry, or after a split in a round.

const SCENARIO: Scenario = {
  layouts: [
    [0, 0],
    [0, 1]
  ],
  transactions: [{ anchor: 0, writes: [0, 1] }],
  rounds: [{ chains: [[0]], layout: 1 }],
  hasOneEntry: true
}

test('a backup has all of a transaction or none', () => {
  const { found, probes } = explore(backupModel(RULES, SCENARIO))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()].sort()).toEqual([
    'with an intent',
    'with the transaction',
    'without the transaction'
  ])
})

test.each(Object.keys(RULES))('the rule %s is needed', (rule) => {
  const model = backupModel({ ...RULES, [rule]: false }, SCENARIO)
  expect([...explore(model, { stopAt: PARTIAL }).found.keys()]).toContain(PARTIAL)
})

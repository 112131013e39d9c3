import { expect, test } from 'vitest'
import { IS_LONG } from '../scale.ts'
import { explore } from './explore.ts'
import {
  followerReadModel,
  RULES,
  type Rules,
  type Scenario,
  STALE,
  UNCOMMITTED
} from './follower-reads.ts'

// Model-checks a strong read at a follower.

const VOTER: Scenario = { voters: 3, isLearner: false, termsMax: 2, entriesMax: 3 }
const LEARNER: Scenario = { ...VOTER, isLearner: true, entriesMax: 2 }
const SPLIT: Scenario = { ...VOTER, splitAt: 3 }
const LONG = {
  THREE_TERMS: { ...VOTER, termsMax: 3 },
  FIVE: { ...VOTER, voters: 5, entriesMax: 2 }
}

test.each(Object.entries({ VOTER, LEARNER, SPLIT, ...(IS_LONG && LONG) }))(
  'a read at a follower sees all committed writes and no others: %s',
  (_, scenario) => {
    const { found, probes } = explore(followerReadModel(RULES, scenario))
    expect(Object.fromEntries(found)).toEqual({})
    expect(probes.size).toBe(scenario.termsMax)
  }
)

const WITHOUT: Record<keyof Rules, readonly [Scenario, string]> = {
  asksAfterArrival: [VOTER, STALE],
  requiresSameTerm: [VOTER, STALE],
  requiresMajority: [LEARNER, STALE],
  requiresCommitInTerm: [VOTER, STALE],
  commitsOnlyMatchingEntry: [LEARNER, UNCOMMITTED],
  appliesFirst: [VOTER, STALE],
  requiresSameLog: [SPLIT, STALE]
}

test.each(Object.entries(WITHOUT))('the rule %s is needed', (rule, [scenario, violation]) => {
  const model = followerReadModel({ ...RULES, [rule]: false }, scenario)
  expect([...explore(model, { stopAt: violation }).found.keys()]).toContain(violation)
})

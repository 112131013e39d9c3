import { expect, test } from 'vitest'
import { RULES, roundsModel, TWICE, WRONG_ABORT, WRONG_REFUSAL } from './commit-rounds.ts'
import { explore } from './explore.ts'

test.each([
  [1, ['a round commits', 'an order is refused']],
  [3, ['a round commits']]
])('with a stock of %i, each member of a round applies at most once', (stock, reached) => {
  const { found, probes } = explore(roundsModel(RULES, stock))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()].sort()).toEqual(reached)
})

const WITHOUT: Record<keyof typeof RULES, readonly [violation: string, stock: number]> = {
  storesResults: [WRONG_ABORT, 3],
  checksResults: [WRONG_ABORT, 3],
  leavesMemos: [TWICE, 3],
  repeatsTentative: [WRONG_REFUSAL, 1],
  logsFailures: [WRONG_ABORT, 3]
}

test.each(Object.entries(WITHOUT))('the rule %s is needed', (rule, [expected, stock]) => {
  const model = roundsModel({ ...RULES, [rule]: false }, stock)
  expect([...explore(model, { stopAt: expected }).found.keys()]).toContain(expected)
})

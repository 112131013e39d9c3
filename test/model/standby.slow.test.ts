// Model-checks sealing, oversized steps, users, promotion and switching, with two copiers.
import { expect, test } from 'vitest'
import { explore } from './explore.ts'
import { RULES, type Scenario, standbyModel, VIOLATIONS } from './standby.ts'

const PROMOTE: Scenario = { command: 'promote', copies: 'keys' }
const SWITCH: Scenario = { command: 'switch', copies: 'keys' }
const USERS: Scenario = { command: 'promote', copies: 'users' }

const NEEDS: Record<keyof typeof RULES, readonly [Scenario, string]> = {
  checksCursor: [PROMOTE, VIOLATIONS.torn],
  returnsToWhole: [PROMOTE, VIOLATIONS.torn],
  epochsRise: [PROMOTE, VIOLATIONS.resealed],
  waitsForPrepared: [SWITCH, VIOLATIONS.lost],
  sealsAllFirst: [SWITCH, VIOLATIONS.lost],
  handsOverFirst: [SWITCH, VIOLATIONS.both],
  checksMapEpoch: [USERS, VIOLATIONS.users],
  fencesUsers: [USERS, VIOLATIONS.users]
}

test.each([PROMOTE, SWITCH, USERS])('$command is safe beside copiers of $copies', (scenario) => {
  const { found, probes } = explore(standbyModel(RULES, scenario))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()]).toEqual(['promoted with all commits'])
})

test.each(Object.entries(NEEDS))('the rule %s is needed', (rule, [scenario, stopAt]) => {
  const model = standbyModel({ ...RULES, [rule]: false }, scenario)
  expect([...explore(model, { stopAt }).found.keys()]).toContain(stopAt)
})

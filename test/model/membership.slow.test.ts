import { expect, test } from 'vitest'
import { scaled } from '../scale.ts'
import { explore } from './explore.ts'
import {
  ENTRY_LOST,
  type Move,
  membershipModel,
  NO_LEADER,
  RULES,
  type Rules
} from './membership.ts'

// Model-checks joint consensus: no reachable state loses a committed entry, and in each of them a
// leader can be elected after any failure that the old and the new voters tolerate. Disabling a
// rule causes the violation that the rule is meant to prevent.

const ONE_OF_THREE: Move = { from: 'abc', to: 'abd', termsMax: 2 }
const ONLY_REPLICA: Move = { from: 'a', to: 'b', termsMax: 4 }
const GROWTH: Move = { from: 'a', to: 'abc', termsMax: 3 }
const SHRINKAGE: Move = { from: 'abc', to: 'a', termsMax: scaled(2, 3) }
const THREE_TERMS: Move = { ...ONE_OF_THREE, termsMax: 3 }
/** Searched only by `npm run test:long`. */
const LARGE: readonly Move[] = [
  THREE_TERMS,
  { from: 'abc', to: 'ade', termsMax: 2 },
  { from: 'abc', to: 'abcde', termsMax: 2 }
]

test.each([ONE_OF_THREE, ONLY_REPLICA, GROWTH, SHRINKAGE, ...scaled([], LARGE)])(
  'a move from $from to $to is safe and live in $termsMax terms',
  (move) => {
    const { found, probes } = explore(membershipModel(RULES, move))
    expect(Object.fromEntries(found)).toEqual({})
    expect([...probes.keys()]).toEqual(
      expect.arrayContaining(['returned', 'moved under another leader'])
    )
  }
)

type Omission = readonly [keyof Rules, Move, string]

const LARGE_OMISSIONS: readonly Omission[] = [
  ['commitsOnIncoming', THREE_TERMS, ENTRY_LOST],
  ['awaitsOwnTerm', THREE_TERMS, ENTRY_LOST]
]

test.each<Omission>([
  ...scaled([], LARGE_OMISSIONS),
  ['changesJointly', ONE_OF_THREE, NO_LEADER],
  ['commitsOnOutgoing', SHRINKAGE, ENTRY_LOST],
  ['electsByOutgoing', GROWTH, ENTRY_LOST],
  ['electsByIncoming', SHRINKAGE, ENTRY_LOST],
  ['awaitsPreviousChange', SHRINKAGE, ENTRY_LOST],
  ['keepsLeader', ONLY_REPLICA, NO_LEADER],
  ['delaysLearners', ONE_OF_THREE, NO_LEADER]
])('the rule %s is needed', (rule, move, violation) => {
  const model = membershipModel({ ...RULES, [rule]: false }, move)
  expect([...explore(model, { stopAt: violation }).found.keys()]).toContain(violation)
})

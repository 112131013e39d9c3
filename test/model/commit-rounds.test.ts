import { expect, test } from 'vitest'
import {
  DIRTY_READ,
  OUT_OF_ORDER,
  PARTIAL,
  PHANTOM,
  REPEATED,
  roundsModel,
  STALE_READ,
  STUCK,
  TWICE,
  WRONG_ABORT,
  WRONG_REFUSAL
} from './commit-rounds.ts'
import { SMALL } from './commit-rounds-scenarios.ts'
import { RULES, type Rules } from './commit-rounds-state.ts'
import { explore } from './explore.ts'

test.each(Object.entries(SMALL))('rounds are safe with %s', (_, scenario) => {
  expect(Object.fromEntries(explore(roundsModel(RULES, scenario)).found)).toEqual({})
})

const WITHOUT: Record<keyof Rules, readonly [violation: string, scenario: keyof typeof SMALL]> = {
  freshIds: [PARTIAL, 'a new leader'],
  preparesOnce: [TWICE, 'a reader and acknowledgements'],
  copyIsNoVote: [PARTIAL, 'a chain that exceeds the stock'],
  refusesStale: [TWICE, 'a reader and acknowledgements'],
  refusesExpired: [TWICE, 'a reader and evictions'],
  respectsIntents: [PARTIAL, 'a new leader'],
  seesEarlierWrites: [PARTIAL, 'a chain in the order of its client'],
  prepareChecksLog: [PARTIAL, 'a split of a participant'],
  scansPrepareAll: [PHANTOM, 'a scanned range'],
  needsVotes: [PARTIAL, 'two independent chains'],
  abortsOnlyUnlisted: [PARTIAL, 'a reader and acknowledgements'],
  sameKnownApplied: [PARTIAL, 'a reader and evictions'],
  checksAborts: [PARTIAL, 'a reader and acknowledgements'],
  decideChecksLog: [PARTIAL, 'a split of the coordinating log'],
  checksResults: [TWICE, 'a new leader'],
  checksEarlierIds: [TWICE, 'a request twice in a chain'],
  checksPredecessors: [OUT_OF_ORDER, 'a chain in the order of its client'],
  checksKey: [REPEATED, 'an idempotency key in two chains'],
  checksEarlierKeys: [REPEATED, 'an idempotency key twice in a chain'],
  wholeChains: [PARTIAL, 'a chain in the order of its client'],
  storesResults: [TWICE, 'a new leader'],
  storesKey: [REPEATED, 'an idempotency key in two chains'],
  logsFailures: [WRONG_ABORT, 'a new leader'],
  declineClaimsKey: [WRONG_REFUSAL, 'a retry that finds the stock taken'],
  repeatsTentative: [WRONG_REFUSAL, 'a chain that exceeds the stock'],
  resolveChecksLog: [PARTIAL, 'a split of a participant'],
  forgetsLast: [PARTIAL, 'two independent chains'],
  recordListsChains: [DIRTY_READ, 'two independent chains'],
  storesAborts: [PARTIAL, 'a reader and acknowledgements'],
  keepsAborts: [PARTIAL, 'a reader and acknowledgements'],
  goneIfDecided: [STALE_READ, 'a reader and acknowledgements'],
  goneIfAcknowledged: [STALE_READ, 'a reader and acknowledgements'],
  goneIfEvicted: [STALE_READ, 'a reader and evictions'],
  goneAborts: [STUCK, 'a reader and evictions'],
  goneWaits: [STALE_READ, 'a reader and acknowledgements'],
  confirmsLeader: [STALE_READ, 'a reader and acknowledgements'],
  prepareEndsVersion6: [TWICE, 'an upgrade and a merge'],
  decideEndsVersion6: [TWICE, 'an upgrade with a local part'],
  checksPendingRecord: [WRONG_ABORT, 'an upgrade with a pending record'],
  checksPendingKey: [REPEATED, 'an upgrade with a pending idempotency key'],
  oneEntryMemos: [TWICE, 'an upgrade and a merge']
}

test.each(Object.entries(WITHOUT))('the rule %s is needed', (rule, [expected, scenario]) => {
  const model = roundsModel({ ...RULES, [rule]: false }, SMALL[scenario])
  expect([...explore(model, { stopAt: expected }).found.keys()]).toContain(expected)
})

import { expect, test } from 'vitest'
import { IS_LONG, scaled } from '../scale.ts'
import { commitModel } from './commit.ts'
import { RULES, type Rules, type Scenario } from './commit-state.ts'
import { type Exploration, explore } from './explore.ts'

// Model-checks the commit protocol: no reachable state violates atomicity, and disabling a rule
// causes the violation that the rule is meant to prevent.

const run = (scenario: Scenario, without: Partial<Rules> = {}, stopAt?: string): Exploration =>
  explore(commitModel({ ...RULES, ...without }, scenario), { stopAt })

const ALONE: Scenario = { others: 1 }
const LEADERS: Scenario = { others: 1, secondLeader: true }
const EVICTIONS: Scenario = { others: 1, evictions: true }
const LATE: Scenario = { others: 1, secondLeader: true, evictions: true }
const REPEAT: Scenario = { others: 1, repeat: true, noGivingUp: true }
const REPEAT_IDLE: Scenario = { ...REPEAT, idleAnchor: true }
const REPEAT_LEADERS: Scenario = { ...REPEAT_IDLE, secondLeader: true }
const WORST: Scenario = { ...LATE, refusals: IS_LONG, full: IS_LONG }
const REPEAT_EVICTIONS: Scenario = { ...REPEAT, evictions: true }
const DECIDE: Scenario = { others: 1, lastAgents: [0, 1, 2] }
const DECIDE_LEADERS: Scenario = { ...DECIDE, secondLeader: true }
const DECIDE_READER: Scenario = { ...DECIDE_LEADERS, reader: true }
const ONE_ENTRY: Scenario = { ...EVICTIONS, oneEntry: [0], refusals: true, full: true }
const ONE_ENTRY_LEADERS: Scenario = { ...LEADERS, oneEntry: [1] }
const ONE_ENTRY_CREATE: Scenario = { ...ONE_ENTRY_LEADERS, evictions: true }
const ONE_ENTRY_DECIDE: Scenario = { ...ONE_ENTRY_CREATE, ...DECIDE, oneEntry: [0, 1] }
const ONE_ENTRY_REPEAT: Scenario = { ...REPEAT_IDLE, oneEntry: [0, 2] }
const AFTER_ONE_ENTRY = ['two phases after one entry']
/** Searched exhaustively only by `npm run test:long`. */
const LARGE = [
  REPEAT_LEADERS,
  REPEAT_EVICTIONS,
  ONE_ENTRY_CREATE,
  ONE_ENTRY_DECIDE,
  ONE_ENTRY_REPEAT
]

const SCENARIOS: readonly (readonly [string, Scenario, readonly string[]])[] = [
  ['one coordinator', ALONE, ['commit reported', 'abort reported', 'a tombstone', 'forgotten']],
  ['two leaders', LEADERS, ['the second leader', 'unreported commit']],
  [
    'a concurrent reader',
    { ...scaled(ALONE, LEADERS), reader: true },
    ['read after the reply', 'absent']
  ],
  ['failed checks and full tables', { ...ALONE, refusals: true, full: true }, ['forgotten']],
  ['three groups', { others: 2 }, ['commit reported', 'forgotten']],
  [
    'a retry after an abort',
    { others: 1, retriesAfterAbort: true, evictions: IS_LONG },
    ['retry committed']
  ],
  [
    'a repeat through another node',
    REPEAT_LEADERS,
    ['repeat deduplicated', 'original deduplicated', 'both conditions failed']
  ],
  ['a repeat whose anchor has no writes', REPEAT_IDLE, ['repeat deduplicated']],
  ['a repeat whose idempotency key expires', { ...REPEAT, keyExpires: true }, ['key expired']],
  ['a repeat with session evictions', REPEAT_EVICTIONS, ['repeat deduplicated']],
  ['DECIDE with three groups', { ...DECIDE, others: 2 }, ['commit reported', 'forgotten']],
  ['DECIDE with a retry', { ...DECIDE, retriesAfterAbort: true }, ['retry committed']],
  [
    'DECIDE with a reader',
    scaled({ ...DECIDE, reader: true }, { ...DECIDE_READER, evictions: true }),
    ['read after the reply', 'absent']
  ],
  [
    'DECIDE with combined faults',
    { ...scaled(LEADERS, WORST), ...DECIDE, refusals: true },
    ['unreported commit', 'a tombstone']
  ],
  [
    'CREATE with a reader, beside DECIDE',
    { ...scaled(ALONE, LEADERS), lastAgents: [1], reader: true },
    ['absent']
  ],
  ['DECIDE beside CREATE', { ...scaled(LEADERS, WORST), lastAgents: [0] }, ['the second leader']],
  ['one entry beside CREATE', ONE_ENTRY, AFTER_ONE_ENTRY],
  ['one entry beside DECIDE', { ...ONE_ENTRY, ...DECIDE }, AFTER_ONE_ENTRY],
  ['one entry with a reader', { ...DECIDE, oneEntry: [0], reader: true }, ['read after the reply']],
  ['one entry beside the CREATE of another leader', ONE_ENTRY_CREATE, AFTER_ONE_ENTRY],
  ['one entry beside the DECIDE of another leader', ONE_ENTRY_DECIDE, AFTER_ONE_ENTRY],
  ['one entry with a repeat', ONE_ENTRY_REPEAT, ['one entry', 'repeat deduplicated']],
  ['combined faults', WORST, ['a late copy', 'unreported commit', 'the second leader']]
]

for (const [name, scenario, probes] of SCENARIOS) {
  if (!IS_LONG && LARGE.includes(scenario)) continue
  test(`commits are atomic and recoverable: ${name}`, () => {
    const explored = run(scenario)
    expect([...explored.found]).toEqual([])
    for (const probe of probes) expect(explored.probes.get(probe), probe).toBeGreaterThan(0)
  })
}

const DISABLED_RULES: readonly (readonly [Partial<Rules>, Scenario, string])[] = [
  [{ tombstone: false }, ALONE, 'an intent is never resolved'],
  [{ tombstoneFence: false }, LATE, 'a commit is reported as aborted'],
  [{ memo: false }, ALONE, 'a write is applied twice'],
  [{ createRefusedIsAborted: false }, { ...LEADERS, refusals: true }, 'a commit is partial'],
  [{ ackFence: false }, ALONE, 'a write is applied twice'],
  [{ knownAppliedFence: false }, EVICTIONS, 'a write is applied twice'],
  [{ sameKnownApplied: false }, LATE, 'a write is applied twice'],
  [{ goneAborts: false }, ALONE, 'an intent is never resolved'],
  [{ resolveDecided: false }, LEADERS, 'a commit is partial'],
  [{ commitIsCas: false }, ALONE, 'a commit is partial'],
  [{ replyAfterAbort: false }, LEADERS, 'a commit is reported as aborted'],
  [{ forgetLast: false }, ALONE, 'a commit is partial'],
  [{ namesDiffer: false }, { others: 1, retriesAfterAbort: true }, 'a commit is partial'],
  [{ rereadAbsent: false }, { others: 1, reader: true }, 'a read misses a reported commit'],
  [{ memoSlotReserved: false }, { others: 1, full: true }, 'a write is applied twice'],
  [{ fullIsNoAnswer: false }, { others: 1, full: true }, 'a commit is partial'],
  [{ decideNeedsVotes: false }, DECIDE, 'a commit is partial'],
  [{ decideLeavesRecord: false }, DECIDE, 'a commit is partial'],
  [{ pendingFence: false }, DECIDE_READER, 'a read misses a reported commit'],
  [{ oneEntryMemos: false }, ONE_ENTRY, 'a write is applied twice'],
  [{ oneEntryYields: false }, ONE_ENTRY_LEADERS, 'a commit is reported as aborted'],
  [{ checksStoredOutcome: false }, REPEAT, 'a repeated request commits twice'],
  [{ checksInProgress: false }, REPEAT_IDLE, 'a repeated request commits twice'],
  [{ answerWithCommit: false }, REPEAT, 'a repeated request commits twice'],
  [{ keyRefusedIsAborted: false }, REPEAT_LEADERS, 'a commit is partial'],
  [{ lateRefused: false }, { ...REPEAT, keyExpires: true }, 'a repeated request commits twice'],
  [{ otherwiseChecksKey: false }, REPEAT, 'a commit is reported as a failed condition'],
  [{ otherwiseIsStored: false }, REPEAT, 'a commit is reported as a failed condition']
]

for (const [without, scenario, violation] of DISABLED_RULES) {
  test(`without ${Object.keys(without).join(' and ')}: ${violation}`, () => {
    expect([...run(scenario, without, violation).found.keys()]).toContain(violation)
  })
}

// These rules only save work or duplicate the protection of another rule.
const REDUNDANT_RULES: Partial<Rules> = {
  earlyMemo: false,
  refusalMemo: false,
  termCas: false,
  pinned: false
}

test('the protocol is safe without the redundant rules', () => {
  expect([...run(scaled(EVICTIONS, LATE), REDUNDANT_RULES).found]).toEqual([])
})

test('every rule is disabled by some test', () => {
  const left = [REDUNDANT_RULES, ...DISABLED_RULES.map(([without]) => without)].flatMap(Object.keys)
  expect(Object.keys(RULES).filter((rule) => !left.includes(rule))).toEqual([])
})

test('a violation is reported with a shortest trace', () => {
  expect(run(ALONE, { tombstone: false }).found.get('an intent is never resolved')).toEqual([
    'begin 0',
    'prepare 0 1'
  ])
  // A late ABORT leaves a tombstone after the commit was forgotten and the session evicted.
  const violation = 'a commit is reported as aborted'
  expect(run(LATE, { tombstoneFence: false }, violation).found.get(violation)).toEqual([
    'begin 0',
    'time-out 0',
    'begin 1',
    'create 1',
    'prepare 1 1',
    'count votes 1',
    'crash 1',
    'commit 1',
    'recover 0',
    'resolve 0 C at 1',
    'forget 0',
    'evict 0',
    'abort 0'
  ])
})

test('a search throws if it exceeds its state limit', () => {
  expect(() => explore(commitModel(RULES, ALONE), { statesMax: 100 })).toThrow(
    'more than 100 states'
  )
})

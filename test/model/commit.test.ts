import { expect, test } from 'vitest'
import { IS_LONG, scaled } from '../scale.ts'
import { commitModel } from './commit.ts'
import { RULES, type Rules, type Scenario } from './commit-state.ts'
import { type Exploration, explore } from './explore.ts'

// Goal: the commit protocol is right as a whole, and it is known of each rule what goes wrong
// without it. Method: all states it can reach, with each rule and without, under the weather that
// shows what it is for.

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
/** Searched exhaustively only by `npm run test:long`. */
const LARGE = [REPEAT_LEADERS, REPEAT_EVICTIONS]

const SCENARIOS: readonly (readonly [string, Scenario, readonly string[]])[] = [
  ['one coordinator', ALONE, ['told committed', 'told aborted', 'a tombstone', 'forgotten']],
  ['two leaders', LEADERS, ['the second leader', 'committed, and nobody knows']],
  ['a reader beside them', { ...LEADERS, reader: true }, ['read after the answer', 'absent']],
  ['failed checks and full tables', { ...ALONE, refusals: true, full: true }, ['forgotten']],
  ['three groups', { others: 2 }, ['told committed', 'forgotten']],
  ['the next try', { others: 1, retriesAfterAbort: true, evictions: IS_LONG }, ['the second committed']],
  [
    'a repeat through another node',
    REPEAT_LEADERS,
    ['a repeat is told', 'the first is told what its repeat did', 'both are told otherwise']
  ],
  ['a repeat, its anchor without work', REPEAT_IDLE, ['a repeat is told']],
  ['a repeat, and its key is forgotten', { ...REPEAT, keyExpires: true }, ['the key is forgotten']],
  ['a repeat, and sessions are', REPEAT_EVICTIONS, ['a repeat is told']],
  ['all at once', WORST, ['a late copy', 'committed, and nobody knows', 'the second leader']]
]

for (const [name, scenario, probes] of SCENARIOS) {
  if (!IS_LONG && LARGE.includes(scenario)) continue
  test(`all or nothing, and never unknown for ever: ${name}`, () => {
    const explored = run(scenario)
    expect([...explored.found]).toEqual([])
    for (const probe of probes) expect(explored.probes.get(probe), probe).toBeGreaterThan(0)
  })
}

const DISABLED_RULES: readonly (readonly [Partial<Rules>, Scenario, string])[] = [
  [{ tombstone: false }, ALONE, 'an intent for ever'],
  [{ tombstoneFence: false }, LATE, 'told aborted, and committed'],
  [{ memo: false }, ALONE, 'applied twice'],
  [{ createRefusedIsAborted: false }, { ...LEADERS, refusals: true }, 'torn'],
  [{ ackFence: false }, ALONE, 'applied twice'],
  [{ knownAppliedFence: false }, EVICTIONS, 'applied twice'],
  [{ sameKnownApplied: false }, LATE, 'applied twice'],
  [{ goneAborts: false }, ALONE, 'an intent for ever'],
  [{ resolveDecided: false }, LEADERS, 'torn'],
  [{ commitIsCas: false }, ALONE, 'torn'],
  [{ replyAfterAbort: false }, LEADERS, 'told aborted, and committed'],
  [{ forgetLast: false }, ALONE, 'torn'],
  [{ namesDiffer: false }, { others: 1, retriesAfterAbort: true }, 'torn'],
  [{ rereadAbsent: false }, { others: 1, reader: true }, 'read old after the answer'],
  [{ memoSlotReserved: false }, { others: 1, full: true }, 'applied twice'],
  [{ fullIsNoAnswer: false }, { others: 1, full: true }, 'torn'],
  [{ checksStoredOutcome: false }, REPEAT, 'done twice'],
  [{ checksInProgress: false }, REPEAT_IDLE, 'done twice'],
  [{ answerWithCommit: false }, REPEAT, 'done twice'],
  [{ keyRefusedIsAborted: false }, REPEAT_LEADERS, 'torn'],
  [{ lateRefused: false }, { ...REPEAT, keyExpires: true }, 'done twice'],
  [{ otherwiseChecksKey: false }, REPEAT, 'told otherwise, and committed'],
  [{ otherwiseIsStored: false }, REPEAT, 'told otherwise, and committed']
]

for (const [without, scenario, violation] of DISABLED_RULES) {
  test(`without ${Object.keys(without).join(' and ')}: ${violation}`, () => {
    expect([...run(scenario, without, violation).found.keys()]).toContain(violation)
  })
}

// These make less work, or guard against what another rule guards against, too.
const REDUNDANT_RULES: Partial<Rules> = {
  earlyMemo: false,
  refusalMemo: false,
  termCas: false,
  pinned: false
}

test('without all spare rules nothing goes wrong', () => {
  expect([...run(scaled(EVICTIONS, LATE), REDUNDANT_RULES).found]).toEqual([])
})

test('every rule is left out once', () => {
  const left = [REDUNDANT_RULES, ...DISABLED_RULES.map(([without]) => without)].flatMap(Object.keys)
  expect(Object.keys(RULES).filter((rule) => !left.includes(rule))).toEqual([])
})

test('what is wrong comes with a shortest way there', () => {
  expect(run(ALONE, { tombstone: false }).found.get('an intent for ever')).toEqual([
    'begin 0',
    'prepare 0 1'
  ])
  // Who is told "aborted" by a tombstone that was left long after all of it was forgotten.
  const violation = 'told aborted, and committed'
  expect(run(LATE, { tombstoneFence: false }, violation).found.get(violation)).toEqual([
    'begin 0',
    'time-out 0',
    'begin 1',
    'create 1',
    'prepare 1 1',
    'decide 1',
    'die 1',
    'commit 1',
    'recover 0',
    'resolve 0 C at 1',
    'forget 0',
    'evict 0',
    'abort 0'
  ])
})

test('a search that cannot be finished proves nothing', () => {
  expect(() => explore(commitModel(RULES, ALONE), { statesMax: 100 })).toThrow(
    'more than 100 states'
  )
})

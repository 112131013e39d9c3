import { expect, test } from 'vitest'
import { IS_LONG, scaled } from '../scale.ts'
import { explore } from './explore.ts'
import { sharedLogsModel } from './shared-logs.ts'
import {
  CANNOT_APPLY,
  NODE_NEEDED,
  RULES,
  type Rules,
  type Scenario,
  STALE_READ,
  TWO_HOLDERS,
  TWO_WRITERS
} from './shared-logs-state.ts'

// Model-checks splits and merges of logs: at most one log writes a partition, and one eventually
// does, with every acknowledged write, even if a node is lost. Disabling a rule causes the
// violation that the rule is meant to prevent.

const SPLIT: Scenario = { first: 'split', changes: 1, writes: 0 }
const MERGE: Scenario = { first: 'merge', changes: 1, writes: 0 }
const FAULTS = { crashes: true, snapshots: true }
const ALL_FAULTS = { ...FAULTS, lostAppends: true }
const MERGE_AND_SPLIT: Scenario = { ...MERGE, ...FAULTS, changes: 2, noRetry: true }
const MERGE_ENDS = ['merged in epoch 1', 'resumed in epoch 1']
const SECOND_MERGE_ENDS = ['merged in epoch 2', 'resumed in epoch 2']

type Search = readonly [name: string, Scenario, probes: readonly string[]]

/** Searched only by `npm run test:long`. */
const LARGE: readonly Search[] = [
  [
    'a merge with a write and reads',
    { ...MERGE, ...FAULTS, writes: 1, reads: true },
    [...MERGE_ENDS, 'a write moves', 'a read waits in the old log']
  ],
  ['a merge with a new member', { ...MERGE, ...ALL_FAULTS, newMember: true }, ['new member']],
  [
    'a split, a merge and a write',
    { ...SPLIT, ...FAULTS, changes: 2, writes: 1 },
    SECOND_MERGE_ENDS
  ],
  ['a merge and a split', MERGE_AND_SPLIT, ['split in epoch 2']]
]

test.each<Search>([
  [
    'a split',
    {
      ...SPLIT,
      ...ALL_FAULTS,
      writes: 1,
      otherEntry: IS_LONG,
      reads: true,
      newMember: true
    },
    ['split in epoch 1', 'empty replica', 'a write moves', 'a read waits in the old log']
  ],
  ['a merge', { ...MERGE, ...FAULTS, cancels: true }, MERGE_ENDS],
  [
    'a split and a merge',
    { ...SPLIT, ...scaled(FAULTS, ALL_FAULTS), changes: 2 },
    SECOND_MERGE_ENDS
  ],
  ...scaled([], LARGE)
])('the partition is safe and recovers: %s', (_, scenario, expected) => {
  const { found, probes } = explore(sharedLogsModel(RULES, scenario))
  expect(Object.fromEntries(found)).toEqual({})
  expect([...probes.keys()]).toEqual(expect.arrayContaining([...expected]))
})

const OMISSIONS: Readonly<Record<keyof Rules, readonly [Scenario, string]>> = {
  checksEpoch: [{ ...MERGE, changes: 2, noRetry: true }, CANNOT_APPLY],
  releaseStopsWrites: [MERGE, TWO_WRITERS],
  flushesBeforeOffer: [{ ...MERGE, crashes: true }, CANNOT_APPLY],
  needsAllOffers: [MERGE, CANNOT_APPLY],
  resumeNeedsRefusal: [MERGE, TWO_WRITERS],
  refusalIsFinal: [MERGE, TWO_WRITERS],
  adoptionIsFinal: [MERGE, TWO_WRITERS],
  mergeTimesOut: [MERGE, NODE_NEEDED],
  keepsSource: [MERGE, CANNOT_APPLY],
  staysDormant: [{ ...SPLIT, writes: 1, lostAppends: true, crashes: true }, NODE_NEEDED],
  joinsLast: [SPLIT, TWO_HOLDERS],
  sendsLatestLayout: [{ ...SPLIT, newMember: true }, CANNOT_APPLY],
  appliesSplitFirst: [{ ...SPLIT, ...ALL_FAULTS }, NODE_NEEDED],
  flushesBeforeSnapshot: [{ ...SPLIT, ...ALL_FAULTS, otherEntry: true }, NODE_NEEDED],
  releaseStopsReads: [{ ...MERGE, writes: 1, reads: true }, STALE_READ],
  moveEndsReads: [{ ...SPLIT, writes: 1, reads: true }, STALE_READ],
  snapshotEndsReads: [{ ...SPLIT, ...ALL_FAULTS, writes: 1, reads: true }, STALE_READ]
}

const LARGE_OMISSIONS = ['checksEpoch', 'releaseStopsReads']

test.each(Object.entries(OMISSIONS).filter(([rule]) => IS_LONG || !LARGE_OMISSIONS.includes(rule)))(
  'the rule %s is needed',
  (rule, [scenario, violation]) => {
    const model = sharedLogsModel({ ...RULES, [rule]: false }, scenario)
    expect([...explore(model, { stopAt: violation }).found.keys()]).toContain(violation)
  }
)

import type { Rule, Scenario } from './leader-validation-state.ts'

interface Case extends Scenario {
  /** The rules without which this scenario has a violation. */
  readonly needs: readonly Rule[]
}

const ONE_LOG = [['a', 'b', 'c'], []] as const
const C_APART = [['a', 'b'], ['c']] as const
const B_APART = [['a', 'c'], ['b']] as const

export const SCENARIOS: Readonly<Record<string, Case>> = {
  'a scan beside writers that overflow the ring': {
    logs: ONE_LOG,
    plans: [{ scan: ['a', 'b'], puts: ['c'] }, { puts: ['a'] }, { puts: ['c'] }],
    needs: [
      'checksRing',
      'raisesFloorAtStart',
      'raisesFloorAtOverflow',
      'rangeFailsOnUnappliedWrite'
    ]
  },
  'a scan that is repeated across an overflow and a split': {
    logs: ONE_LOG,
    plans: [{ scan: ['a', 'b'], puts: ['c'] }, { puts: ['b', 'c'] }],
    events: ['split'],
    splitsOff: ['b'],
    remedy: 'rescan',
    needs: ['comparesRescan']
  },
  'a followed scan beside writers that overflow the ring': {
    logs: ONE_LOG,
    plans: [{ scan: ['a'], puts: ['c'] }, { puts: ['a'] }, { puts: ['b'] }],
    remedy: 'follow',
    needs: ['followsOnlyLaterScans', 'writeEndsFollowing']
  },
  'a followed scan across a flush': {
    logs: ONE_LOG,
    present: ['a'],
    plans: [{ scan: ['a'], puts: ['c'] }],
    events: ['flush'],
    remedy: 'follow',
    needs: ['floorEndsFollowing']
  },
  'write skew within one log': {
    logs: ONE_LOG,
    plans: [
      { gets: ['a'], puts: ['b'] },
      { scan: ['b'], puts: ['a'] }
    ],
    needs: ['keepsCheckOfOtherRevision', 'keepsCheckOnUnappliedWrite']
  },
  'write skew across logs': {
    logs: C_APART,
    plans: [
      { scan: ['a', 'b'], puts: ['c'] },
      { scan: ['c'], puts: ['b'] }
    ],
    needs: ['rangeIntentCoversLog']
  },
  'a scan beside a prepared writer': {
    logs: C_APART,
    plans: [{ scan: ['a'], puts: ['b'] }, { puts: ['c', 'a'] }],
    needs: ['rangeFailsOnIntent', 'recordsResolves']
  },
  'a get beside a prepared writer': {
    logs: C_APART,
    plans: [{ gets: ['a'], puts: ['b'] }, { puts: ['c', 'a'] }],
    needs: ['keepsCheckOnIntent']
  },
  'a commit that waits for an intent': {
    logs: C_APART,
    plans: [{ gets: ['a'], puts: ['b'] }, { puts: ['c', 'b'] }, { puts: ['a'] }],
    needs: ['validatesAgain']
  },
  'a scan across an election': {
    logs: ONE_LOG,
    plans: [{ scan: ['a'], puts: ['b'] }, { puts: ['a'] }],
    events: ['election'],
    needs: ['waitsUntilCurrent', 'appendsInSameTerm', 'forgetsRing', 'refusesThroughLog']
  },
  'a get across an election': {
    logs: ONE_LOG,
    plans: [{ gets: ['a'], puts: ['b'] }, { puts: ['a'] }],
    events: ['election'],
    needs: ['waitsUntilCurrent', 'appendsInSameTerm']
  },
  'a range intent across a restart': {
    logs: C_APART,
    plans: [{ scan: ['a', 'b'], puts: ['c'] }, { puts: ['b'] }],
    events: ['restart'],
    needs: ['rangeIntentSurvivesRestart']
  },
  'a scan of keys that expire': {
    logs: C_APART,
    expiring: ['a', 'c'],
    plans: [{ scan: ['a', 'c'], puts: ['b'] }],
    needs: ['checksExpiringKeys']
  },
  'reads across an expiry and a flush': {
    logs: ONE_LOG,
    present: ['b'],
    expiring: ['a'],
    plans: [{ gets: ['a'], scan: ['b'], puts: ['c'] }],
    events: ['flush'],
    needs: ['keepsCheckOfExpiringKey', 'raisesFloorAtFlush', 'rangeFailsOnUnknownKeys']
  },
  'a scan across a split and a merge': {
    logs: ONE_LOG,
    plans: [{ scan: ['a', 'b'], puts: ['c'] }, { puts: ['b'] }],
    events: ['split', 'merge'],
    splitsOff: ['b'],
    needs: ['rangeNeedsItsPartitions', 'rangeFailsOnUnknownKeys', 'raisesFloorAtMerge']
  },
  'a scan whose partition splits off': {
    logs: ONE_LOG,
    stamps: [2, 0],
    plans: [{ scan: ['b'], puts: ['c'] }, { puts: ['b'] }],
    events: ['split'],
    splitsOff: ['b'],
    needs: ['splitInheritsStamp']
  },
  'a get across a split': {
    logs: ONE_LOG,
    plans: [{ gets: ['b'], puts: ['c'] }, { puts: ['b'] }],
    events: ['split'],
    splitsOff: ['b'],
    needs: ['keepsCheckOnUnknownKeys']
  },
  'a scan in a log that is ahead and merges': {
    logs: B_APART,
    stamps: [0, 2],
    plans: [{ scan: ['b'], puts: ['c'] }, { puts: ['b'] }],
    events: ['merge'],
    needs: ['mergeAdoptsStamp']
  },
  'a range intent across a merge and a split': {
    logs: [['c'], ['a', 'b']],
    plans: [{ scan: ['a', 'b'], puts: ['c'] }, { puts: ['b'] }],
    events: ['merge', 'split'],
    splitsOff: ['b'],
    needs: ['rangeIntentStopsSplit']
  },
  'read-only gets beside a writer in two logs': {
    logs: C_APART,
    stamps: [2, 0],
    present: ['a', 'c'],
    plans: [{ gets: ['a', 'c'] }, { puts: ['c', 'a'] }],
    needs: ['asksAnchor', 'distrustsForgottenRecord', 'exemptsOnlyWithinLog']
  },
  'read-only gets of which one meets an obstacle': {
    logs: ONE_LOG,
    present: ['a'],
    expiring: ['b'],
    plans: [{ gets: ['a', 'b'] }, { puts: ['a', 'b'] }],
    needs: ['exemptsOnlyIfAllAtomic']
  },
  'a read-only scan beside a writer in two logs': {
    logs: C_APART,
    plans: [{ scan: ['a', 'b'] }, { puts: ['c', 'a', 'b'] }],
    needs: ['atomicReplyKeepsStamp', 'atomicReplyHasNoIntent']
  },
  'read-only gets in two logs that merge': {
    logs: B_APART,
    stamps: [0, 2],
    present: ['a'],
    plans: [{ gets: ['a', 'b'] }, { puts: ['a', 'b'] }],
    events: ['merge'],
    needs: []
  },
  'a read-only scan across a split': {
    logs: ONE_LOG,
    plans: [{ scan: ['a', 'b'] }, { puts: ['a', 'b'] }],
    events: ['split'],
    splitsOff: ['b'],
    needs: []
  },
  'a read-only scan of partitions that leave its log': {
    logs: ONE_LOG,
    plans: [{ scan: ['a', 'b'] }, { puts: ['a', 'b'] }],
    events: ['split'],
    splitsOff: ['a', 'b'],
    needs: ['atomicReplyKeepsPartitions']
  },
  'a read-only scan of a key that expires': {
    logs: ONE_LOG,
    present: ['b'],
    expiring: ['a'],
    plans: [
      { scan: ['a'], gets: ['b'] },
      { gets: ['a'], puts: ['b'] }
    ],
    needs: ['exemptsOnlyIfAllAtomic']
  },
  'read-only gets of a key that comes and goes': {
    logs: ONE_LOG,
    plans: [{ gets: ['a', 'b'] }, { puts: ['a', 'b'] }, { deletes: ['a', 'b'] }],
    needs: ['checksAbsentKeyAsRange']
  },
  'read-only gets across an election': {
    logs: ONE_LOG,
    present: ['a', 'b'],
    plans: [{ gets: ['a', 'b'] }, { puts: ['a', 'b'] }],
    events: ['election'],
    needs: ['confirmsLeadership']
  }
}

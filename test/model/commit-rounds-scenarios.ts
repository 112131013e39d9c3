import type { Scenario, Transaction } from './commit-rounds-state.ts'

const TWO_LOGS = [[0, 1]]
const ORDER: Transaction = { anchor: 0, writes: [0, 1] }
const KEYED: Transaction = { ...ORDER, hasKey: true }
const WIDE: Transaction = { anchor: 0, writes: [0, 1, 2] }
const ONE_ROUND = [{ chains: [[0]] }]
const TWO_LEADERS = [{ chains: [[0]] }, { chains: [[0]] }]
const ALONE = { layouts: TWO_LOGS, transactions: [ORDER], rounds: ONE_ROUND }

/** Small scenarios, each for one case. Every rule is needed in one of them. */
export const SMALL = {
  'a reader and acknowledgements': { ...ALONE, hasReader: true, roundSessions: 'acknowledged' },
  'a reader and evictions': { ...ALONE, hasReader: true, roundSessions: 'evicted' },
  'a new leader': { ...ALONE, rounds: TWO_LEADERS },
  'two independent chains': {
    layouts: [[0, 1, 1]],
    transactions: [ORDER, { anchor: 0, writes: [0, 2] }],
    rounds: [{ chains: [[0], [1]] }],
    hasReader: true
  },
  'a chain in the order of its client': {
    layouts: TWO_LOGS,
    transactions: [ORDER, { ...ORDER, predecessor: 0 }],
    rounds: [{ chains: [[0, 1]] }, { chains: [[1]] }]
  },
  'a chain that exceeds the stock': {
    layouts: TWO_LOGS,
    transactions: [ORDER, ORDER],
    rounds: [{ chains: [[0, 1]] }],
    stock: 1
  },
  'a request twice in a chain': { ...ALONE, rounds: [{ chains: [[0, 0]] }] },
  'an idempotency key twice in a chain': {
    layouts: TWO_LOGS,
    transactions: [KEYED, KEYED],
    rounds: [{ chains: [[0, 1]] }]
  },
  'an idempotency key in two chains': {
    layouts: [[0, 1, 1]],
    transactions: [KEYED, { ...KEYED, writes: [0, 2] }],
    rounds: [{ chains: [[0], [1]] }]
  },
  'a retry that finds the stock taken': {
    layouts: TWO_LOGS,
    transactions: [KEYED, KEYED],
    rounds: [{ chains: [[0]] }, { chains: [[1]] }],
    stock: 1
  },
  'a scanned range': {
    layouts: TWO_LOGS,
    transactions: [
      { ...ORDER, hasScanned: true },
      { anchor: 0, writes: [0] }
    ],
    rounds: ONE_ROUND,
    hasOneEntry: true
  },
  'a split of a participant': {
    layouts: [
      [0, 1, 1],
      [0, 1, 2]
    ],
    transactions: [WIDE],
    rounds: ONE_ROUND
  },
  'a split of the coordinating log': {
    layouts: [
      [0, 0, 1],
      [0, 2, 1]
    ],
    transactions: [WIDE],
    rounds: ONE_ROUND
  },
  'an upgrade and a merge': {
    ...ALONE,
    layouts: [
      [0, 1],
      [0, 0]
    ],
    hasOneEntry: true,
    version6: 'decide'
  },
  'an upgrade with a local part': {
    layouts: [[0, 0, 1]],
    transactions: [WIDE],
    rounds: ONE_ROUND,
    version6: 'decide'
  },
  'an upgrade with a pending record': {
    ...ALONE,
    transactions: [{ anchor: 0, writes: [1] }],
    version6: 'create'
  },
  'an upgrade with a pending idempotency key': {
    layouts: [[0, 1, 1]],
    transactions: [
      { anchor: 0, writes: [1], hasKey: true },
      { anchor: 0, writes: [2], hasKey: true }
    ],
    rounds: [{ chains: [[1]] }],
    version6: 'create'
  }
} as const satisfies Record<string, Scenario>

const OTHERWISE = 'a part of a transaction that has committed otherwise'
const MOVED = 'a record after a change of logs'
const HEARS = ['committed', 'aborted', 'gone', 'undecided'].map((one) => `a reader hears ${one}`)
const SPLIT_AND_MERGE = [
  [0, 0, 1],
  [0, 2, 1],
  [0, 1, 1],
  [0, 0, 0]
]

interface LargeScenario extends Scenario {
  /** The probes that the search must reach. */
  readonly reaches: readonly string[]
  /** Set if it has too many states for the slow tests. */
  readonly isLong?: true
}

/** Scenarios that combine the cases. */
export const LARGE: Record<string, LargeScenario> = {
  'two leaders, a reader, and sessions that are evicted': {
    ...ALONE,
    rounds: TWO_LEADERS,
    roundSessions: 'evicted',
    clientSessions: 'evicted',
    hasReader: true,
    reaches: [OTHERWISE, ...HEARS]
  },
  'members that are repeated in other chains': {
    layouts: TWO_LOGS,
    transactions: [ORDER, { ...ORDER, predecessor: 0 }, ORDER],
    rounds: [{ chains: [[0, 1, 2]] }, { chains: [[2, 0]] }, { chains: [[1]] }],
    stock: 2,
    reaches: ['several commits', 'a refusal']
  },
  'independent chains in three logs, and a new leader': {
    isLong: true,
    layouts: [[0, 1, 1, 2]],
    transactions: [
      { anchor: 0, writes: [0, 1, 3] },
      { anchor: 0, writes: [0, 2] }
    ],
    rounds: [{ chains: [[0], [1]] }, { chains: [[0]] }],
    hasReader: true,
    reaches: ['several commits', OTHERWISE, ...HEARS]
  },
  'two coordinating logs that write to each other': {
    layouts: TWO_LOGS,
    transactions: [ORDER, { ...ORDER, anchor: 1 }],
    rounds: [{ chains: [[0]] }, { chains: [[1]], anchor: 1 }],
    roundSessions: 'acknowledged',
    hasReader: true,
    reaches: ['several commits', ...HEARS]
  },
  "a member's anchor that leaves the round's log, and coordinates again": {
    layouts: SPLIT_AND_MERGE,
    transactions: [{ ...WIDE, anchor: 1 }],
    rounds: [{ chains: [[0]] }, { chains: [[0]], anchor: 1, layout: 1 }],
    hasOneEntry: true,
    reaches: [MOVED, OTHERWISE, 'a commit in one entry']
  },
  'a participant that splits and merges under two leaders': {
    isLong: true,
    layouts: [
      [0, 1, 1],
      [0, 1, 2],
      [0, 1, 1]
    ],
    transactions: [WIDE],
    rounds: [{ chains: [[0]] }, { chains: [[0]], layout: 1 }],
    roundSessions: 'evicted',
    reaches: [MOVED, OTHERWISE]
  },
  'retries with an idempotency key, and a merge': {
    isLong: true,
    layouts: [
      [0, 1],
      [0, 0]
    ],
    transactions: [KEYED, KEYED, ORDER],
    rounds: [{ chains: [[0, 2]] }, { chains: [[1]] }],
    stock: 2,
    clientSessions: 'acknowledged',
    hasOneEntry: true,
    reaches: ['several commits', 'a retry beyond the stock', 'a commit in one entry']
  },
  'a scanned range, a reader and a split': {
    layouts: SPLIT_AND_MERGE.slice(0, 2),
    transactions: [
      { ...WIDE, hasScanned: true },
      { anchor: 0, writes: [0, 2] }
    ],
    rounds: [{ chains: [[0]] }, { chains: [[1]] }],
    hasReader: true,
    reaches: ['several commits', MOVED, ...HEARS]
  },
  'a DECIDE of version 6, splits, merges and evictions': {
    layouts: SPLIT_AND_MERGE,
    transactions: [WIDE],
    rounds: ONE_ROUND,
    roundSessions: 'evicted',
    clientSessions: 'evicted',
    hasOneEntry: true,
    version6: 'decide',
    reaches: ['a commit of version 6', 'a commit in one entry', MOVED, OTHERWISE]
  },
  'a CREATE of version 6, and a retry with its idempotency key': {
    layouts: [
      [0, 0, 1],
      [0, 0, 0]
    ],
    transactions: [
      { anchor: 0, writes: [1, 2], hasKey: true },
      { anchor: 0, writes: [0, 2], hasKey: true }
    ],
    rounds: [{ chains: [[0]] }, { chains: [[1]] }],
    hasOneEntry: true,
    version6: 'create',
    reaches: ['a commit of version 6', 'a commit in one entry', OTHERWISE]
  }
}

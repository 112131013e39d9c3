import { expect, test } from 'vitest'
import { IS_LONG } from '../scale.ts'
import { type Exploration, explore } from './explore.ts'
import { IsolationModel } from './isolation.ts'
import { type Key, type Plan, RULES, type Rules } from './isolation-state.ts'

// Model-checks that concurrent transactions and plain reads and writes are strictly serializable,
// and that every rule is necessary.

/**
 * `xy>y-z` reads x and y, puts y and deletes z. Prefix `!`: plain operation; `~`: expiry; `*`: the
 * reads are a scan.
 */
function plan(text: string): Plan {
  const [, prefix, reads = '', puts = '', deletes = ''] =
    /^([!~*]?)(\w*)>?(\w*)-?(\w*)$/.exec(text) ?? []
  const kind = prefix === '!' ? 'plain' : prefix === '~' ? 'expiry' : 'transaction'
  const keys = (names: string): readonly Key[] => [...names] as Key[]
  return {
    reads: keys(reads),
    puts: keys(puts),
    deletes: keys(deletes),
    kind,
    isScan: prefix === '*'
  }
}

interface Scenario {
  readonly name: string
  readonly plans: string
  /** Keys that are initially absent. */
  readonly absent?: string
  /** Keys that share a group. */
  readonly colocated?: string
  /** The number of plans that must commit in some execution. Defaults to all. */
  readonly commitsMax?: number
  /** Searched only by `npm run test:long`. */
  readonly isLarge?: boolean
}

function run(
  { plans, absent = '', colocated = '' }: Scenario,
  without: Partial<Rules> = {},
  stopAt?: string
): Exploration {
  const workload = {
    plans: plans.split(' ').map(plan),
    absent: [...absent] as Key[],
    colocated: [...colocated] as Key[]
  }
  return explore(new IsolationModel({ ...RULES, ...without }, workload), { stopAt })
}

const SKEW = { name: 'write skew', plans: 'x>y y>x' }
const UPDATES = { name: 'lost updates', plans: 'x>x x>x' }
const PLAIN_READS = { name: 'plain reads', plans: '>xy !x !y' }
const SNAPSHOT = { name: 'a snapshot', plans: '>xy xy' }
const LONG_FORK = { name: 'a long fork', plans: '!>x !>y xy yx' }
const WRITE_UNDER_INTENT = { name: 'a plain write during a snapshot', plans: '>xy !>x xy' }
const WRITE_UNDER_LOCK = { name: 'a plain write to a read-locked key', plans: 'x>y !>x !y' }
const ONE_STEP = { name: 'single-group and multi-group transactions', plans: 'x>y >x !y' }
const SWAPS = {
  name: 'swaps that keep exactly one of two keys',
  plans: 'xy >x-y >y-x',
  absent: 'x'
}
const RECREATED = { name: 'a recreated key', plans: 'x>x !-x !>x' }
const EXPIRY = { name: 'a key that expires', plans: 'x>y ~-x xy' }
const PHANTOM = { name: 'inserts into two scanned ranges', plans: '*x>y *y>x', absent: 'xy' }
const SCANNED_EXPIRY = { name: 'a scanned key that expires', plans: '*x>y ~-x xy' }
const SCANNED_SWAPS = { name: 'a scan during swaps', plans: '*xy >x-y >y-x', absent: 'x' }
const SCAN = { name: 'a read-only scan', plans: '>xy *xy', absent: 'x' }

const SCENARIOS: readonly Scenario[] = [
  SKEW,
  UPDATES,
  PLAIN_READS,
  SNAPSHOT,
  LONG_FORK,
  WRITE_UNDER_INTENT,
  WRITE_UNDER_LOCK,
  ONE_STEP,
  SWAPS,
  RECREATED,
  EXPIRY,
  PHANTOM,
  SCANNED_EXPIRY,
  { name: 'two inserts into an empty range', plans: '*xy>x *xy>y', absent: 'xy', colocated: 'xy' },
  { name: 'a plain insert into a scanned range', plans: '*x>y !>x !y', absent: 'x' },
  SCAN,
  SCANNED_SWAPS,
  { name: 'a scan of keys that appear and expire', plans: '*xy !>x ~-x ~-y', absent: 'x' },
  { name: 'a key that appears and expires', plans: '*x>y !>x ~-x xy', absent: 'x', isLarge: true },
  { name: 'three scans of two groups', plans: '*xy>x *xy-y *xy', absent: 'x', isLarge: true },
  { name: 'write skew during a snapshot', plans: 'x>y y>x xy' },
  { name: 'writers of both keys during a snapshot', plans: 'xy>xy x>xy yx', isLarge: true },
  { name: 'keys that are created and deleted', plans: '!>x !-x >xy xy', absent: 'xy' },
  { name: 'swaps in one group', plans: 'xy >x-y >y-x', absent: 'x', colocated: 'xy' },
  { name: 'swaps and a plain write', plans: 'xy >x-y >y-x !>x', absent: 'x', isLarge: true },
  { name: 'two keys of one group', plans: 'x>y yz>x xz', colocated: 'yz' },
  { name: 'a cycle of three transactions', plans: 'x>y y>z z>x' },
  { name: 'three keys in a snapshot', plans: 'xyz >xy >yz', isLarge: true },
  { name: 'three keys and a plain write', plans: 'xyz >xyz !>y' },
  {
    name: 'write skew of three transactions',
    plans: 'xyz>x xyz>y xyz>z',
    commitsMax: 3,
    isLarge: true
  }
]

for (const scenario of SCENARIOS) {
  if (!IS_LONG && scenario.isLarge) continue
  const { name, plans, commitsMax = plans.split(' ').length } = scenario
  test(`strictly serializable: ${name}`, () => {
    const explored = run(scenario)
    expect([...explored.found]).toEqual([])
    expect(explored.probes.get(`${commitsMax} committed`), 'all committed').toBeGreaterThan(0)
  })
}

test('a plain read needs no second read', () => {
  expect([...run(PLAIN_READS, { secondCollect: false }).found]).toEqual([])
})

const UNORDERED = 'not serializable'
const LATE = 'real-time order is violated'
const DISABLED_RULES: readonly (readonly [Scenario, Partial<Rules>, string])[] = [
  [SKEW, { readLocks: false }, UNORDERED],
  [UPDATES, { checkRevisions: false }, UNORDERED],
  [RECREATED, { revisionsNeverRepeat: false }, UNORDERED],
  [PLAIN_READS, { queryRecord: false }, LATE],
  [PLAIN_READS, { rereadAbsent: false }, LATE],
  [SNAPSHOT, { rereadAbsent: false }, UNORDERED],
  [SNAPSHOT, { secondCollect: false }, UNORDERED],
  [LONG_FORK, { secondCollect: false }, UNORDERED],
  [SNAPSHOT, { collectQueriesRecord: false }, UNORDERED],
  [SWAPS, { absentSince: false }, UNORDERED],
  [SWAPS, { createdAtResolve: false }, UNORDERED],
  [WRITE_UNDER_INTENT, { writesWaitForIntents: false }, LATE],
  [WRITE_UNDER_LOCK, { writesWaitForLocks: false }, LATE],
  [ONE_STEP, { oneStepChecks: false }, LATE],
  [EXPIRY, { heldKeysStay: false }, UNORDERED],
  [PHANTOM, { locksCoverGaps: false }, UNORDERED],
  [PHANTOM, { rangesRefuseIntents: false }, UNORDERED],
  [PHANTOM, { verifyRanges: false }, UNORDERED],
  [PHANTOM, { verifyAfterLocking: false }, UNORDERED],
  [SCANNED_EXPIRY, { lockExpiringKeys: false }, UNORDERED],
  [SCAN, { secondCollect: false }, UNORDERED],
  [SCAN, { collectQueriesRecord: false }, UNORDERED],
  [SCANNED_SWAPS, { rangeCreations: false }, UNORDERED],
  [SCANNED_SWAPS, { createdAtResolve: false }, UNORDERED]
]

for (const [scenario, without, violation] of DISABLED_RULES) {
  test(`without ${Object.keys(without).join(' and ')}, ${scenario.name}: ${violation}`, () => {
    expect([...run(scenario, without, violation).found.keys()]).toContain(violation)
  })
}

test('every rule is disabled by some test', () => {
  const left = DISABLED_RULES.flatMap(([, without]) => Object.keys(without))
  expect(Object.keys(RULES).filter((rule) => !left.includes(rule))).toEqual([])
})

test('a second read that ignores intents sees a partly resolved commit', () => {
  expect(run(SNAPSHOT, { collectQueriesRecord: false }).found.get(UNORDERED)).toEqual([
    'prepare 0 x',
    'read 1 y',
    'prepare 0 y',
    'commit 0',
    'resolve 0 x',
    'read 1 x',
    'reread 1 x',
    'reread 1 y',
    'resolve 0 y'
  ])
})

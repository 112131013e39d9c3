/** The rules of the protocol. Tests disable each rule to show which violation it prevents. */
export interface Rules {
  /** A prepare is refused if a key has changed its revision since it was read. */
  readonly checkRevisions: boolean
  /** Keys that were read stay locked against writers until the decision. */
  readonly readLocks: boolean
  /** A read that finds an intent queries the record, and takes the new value if committed. */
  readonly queryRecord: boolean
  /** A read is retried if the intent's record no longer exists. */
  readonly rereadAbsent: boolean
  /** A read-only transaction reads every key twice, and the revisions must match. */
  readonly secondCollect: boolean
  /** The second read also queries records instead of ignoring intents. */
  readonly collectQueriesRecord: boolean
  /** A key absent in both reads is unchanged only if its bucket had no creation in between. */
  readonly absentSince: boolean
  /** A transaction's keys are created when it is resolved, not when it is prepared. */
  readonly createdAtResolve: boolean
  /** Revisions come from one counter per group and do not restart when a key is recreated. */
  readonly revisionsNeverRepeat: boolean
  /** A plain write waits for intents. */
  readonly writesWaitForIntents: boolean
  /** A plain write waits for read intents. */
  readonly writesWaitForLocks: boolean
  /** A single-group transaction, which has no record, also respects intents and read intents. */
  readonly oneStepChecks: boolean
  /** A key does not expire while it has an intent or a read intent. */
  readonly heldKeysStay: boolean
  /** A range intent also blocks writes to the keys that the scan did not find. */
  readonly locksCoverGaps: boolean
  /** A range cannot be locked while it contains an intent. */
  readonly rangesRefuseIntents: boolean
  /** The coordinator scans the ranges again, and commits only if the revisions match. */
  readonly verifyRanges: boolean
  /** That second scan starts only when the ranges are locked. */
  readonly verifyAfterLocking: boolean
  /**
   * A scanned key with a TTL gets a read intent, because a range intent does not stop its expiry.
   */
  readonly lockExpiringKeys: boolean
  /** A read-only scan is not validated by its second scan if its range has had a creation since. */
  readonly rangeCreations: boolean
}

export const RULES: Rules = {
  checkRevisions: true,
  readLocks: true,
  queryRecord: true,
  rereadAbsent: true,
  secondCollect: true,
  collectQueriesRecord: true,
  absentSince: true,
  createdAtResolve: true,
  revisionsNeverRepeat: true,
  writesWaitForIntents: true,
  writesWaitForLocks: true,
  oneStepChecks: true,
  heldKeysStay: true,
  locksCoverGaps: true,
  rangesRefuseIntents: true,
  verifyRanges: true,
  verifyAfterLocking: true,
  lockExpiringKeys: true,
  rangeCreations: true
}

export type Key = 'x' | 'y' | 'z'
export const KEYS: readonly Key[] = ['x', 'y', 'z']

/**
 * A transaction reads `reads` concurrently, then writes its own index to `puts` and deletes
 * `deletes`.
 */
export interface Plan {
  readonly reads: readonly Key[]
  /** Whether `reads` are all possible keys of a range, which the transaction scans. */
  readonly isScan: boolean
  readonly puts: readonly Key[]
  readonly deletes: readonly Key[]
  /** `plain` is a single-key read or write; `expiry` is a deletion by TTL. */
  readonly kind: 'transaction' | 'plain' | 'expiry'
}

export interface Workload {
  readonly plans: readonly Plan[]
  /** Keys that are absent at first. */
  readonly absent: readonly Key[]
  /** Keys that share a group and a bucket. Every other key has its own. */
  readonly colocated: readonly Key[]
}

export const ABSENT = -2
const INITIAL_VALUE = -1

export interface Cell {
  /** The index of the last writer, INITIAL_VALUE, or ABSENT. */
  readonly value: number
  /** 0 if the key is absent. */
  readonly revision: number
  /** The transaction that has an intent on the key, or -1. */
  readonly intent: number
  /** The transactions that hold a read intent on the key. */
  readonly lockedBy: readonly number[]
  /** The transactions that hold a lock on a range that contains the key. */
  readonly scannedBy: readonly number[]
}

export interface Observation {
  readonly value: number
  readonly revision: number
  /** The number of keys created so far in the key's bucket. */
  readonly created: number
}

/** A read has not started, is querying the record of an intent, or is complete. */
export type ReadProgress =
  | undefined
  | { readonly by: number; readonly before: Observation; readonly after: Observation }
  | Observation

export interface TransactionState {
  /** Reading, preparing, reading again (`l`), or done. */
  readonly phase: 'r' | 'p' | 'l' | '.'
  readonly hasBegun: boolean
  /** Indexed like the plan's `reads`. */
  readonly first: readonly ReadProgress[]
  readonly second: readonly ReadProgress[]
  /** The groups in which the transaction is prepared. */
  readonly prepared: readonly Key[]
  readonly resolved: readonly Key[]
  /** The keys of the scanned range that the coordinator has found unchanged. */
  readonly verified: readonly Key[]
  readonly record: 'P' | 'C' | 'A'
}

export interface State {
  readonly cells: Readonly<Record<Key, Cell>>
  /** The number of keys created in each group. */
  readonly created: Readonly<Record<Key, number>>
  readonly running: readonly TransactionState[]
  /** `a<b` means that a committed before b began. */
  readonly order: readonly string[]
}

export function initialState({ plans, absent }: Workload): State {
  const cell = (key: Key): Cell =>
    absent.includes(key)
      ? { value: ABSENT, revision: 0, intent: -1, lockedBy: [], scannedBy: [] }
      : { value: INITIAL_VALUE, revision: 1, intent: -1, lockedBy: [], scannedBy: [] }
  const fresh = { hasBegun: false, second: [], prepared: [], resolved: [], record: 'P' } as const
  return {
    cells: { x: cell('x'), y: cell('y'), z: cell('z') },
    created: { x: 0, y: 0, z: 0 },
    running: plans.map(({ reads }) => ({
      ...fresh,
      verified: [],
      first: reads.map(() => undefined),
      phase: reads.length > 0 ? 'r' : 'p'
    })),
    order: []
  }
}

/** A group is named after its first key. */
export function groupOf({ colocated }: Workload, key: Key): Key {
  return colocated.includes(key) ? (colocated[0] as Key) : key
}

export function keysOf({ plans }: Workload, t: number): readonly Key[] {
  const { reads, puts, deletes } = plans[t] as Plan
  return KEYS.filter((key) => reads.includes(key) || puts.includes(key) || deletes.includes(key))
}

export function withTransaction(state: State, t: number, change: Partial<TransactionState>): State {
  const one = { ...(state.running[t] as TransactionState), ...change }
  return { ...state, running: state.running.with(t, one) }
}

export function finish(state: State, t: number, record: 'C' | 'A'): State {
  const { first } = state.running[t] as TransactionState
  // Only the values read by committed transactions are checked. Dropping the rest merges states.
  const observations = first.map((progress) => ({
    value: valueSeen(progress),
    revision: 0,
    created: 0
  }))
  return withTransaction(state, t, {
    record,
    phase: '.',
    first: record === 'C' ? observations : [],
    second: [],
    verified: []
  })
}

export function valueSeen(progress: ReadProgress): number {
  return progress !== undefined && 'value' in progress ? progress.value : ABSENT
}

/** Records that all transactions committed so far precede `t` in real time. */
export function begin(state: State, t: number): State {
  if (state.running[t]?.hasBegun === true) return state
  const before = [...state.running.keys()].filter((u) => state.running[u]?.record === 'C')
  const order = new Set([...state.order, ...before.map((u) => `${u}<${t}`)])
  return withTransaction({ ...state, order: [...order].sort() }, t, { hasBegun: true })
}

/** Whether serial execution in `order` yields the same reads and the same final values. */
export function explains(workload: Workload, state: State, order: readonly number[]): boolean {
  const { cells } = initialState(workload)
  const values = { x: cells.x.value, y: cells.y.value, z: cells.z.value }
  for (const t of order) {
    const { reads, puts, deletes } = workload.plans[t] as Plan
    const { first } = state.running[t] as TransactionState
    if (reads.some((key, i) => valueSeen(first[i]) !== values[key])) return false
    for (const key of puts) values[key] = t
    for (const key of deletes) values[key] = ABSENT
  }
  return KEYS.every((key) => state.cells[key].value === values[key])
}

export function permutations(items: readonly number[]): readonly (readonly number[])[] {
  if (items.length < 2) return [items]
  return items.flatMap((item, i) =>
    permutations(items.toSpliced(i, 1)).map((rest) => [item, ...rest])
  )
}

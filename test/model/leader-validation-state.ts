export const STALE_COMMIT = 'a transaction commits although its reads no longer hold'
export const NO_MOMENT = 'a read-only transaction returns what never was at one moment'
export const FALSE_ABORT = 'a transaction commits although it was reported as aborted'

/** The safety rules, each with the violation that follows without it. */
export const RULES = {
  /** A range fails on a later write in the ring. */
  checksRing: STALE_COMMIT,
  /** The floor begins at the log's stamp. */
  raisesFloorAtStart: STALE_COMMIT,
  raisesFloorAtOverflow: STALE_COMMIT,
  raisesFloorAtFlush: STALE_COMMIT,
  raisesFloorAtMerge: STALE_COMMIT,
  /** The writes of a prepared part count under the stamp of its RESOLVE, not an earlier one. */
  recordsResolves: STALE_COMMIT,
  /** A node that leads again begins a new ring. */
  forgetsRing: STALE_COMMIT,
  splitInheritsStamp: STALE_COMMIT,
  mergeAdoptsStamp: STALE_COMMIT,

  /** A second scan lends its stamp only if it finds what the callback has seen. */
  comparesRescan: STALE_COMMIT,
  /** A followed span vouches below the floor, but only for the scans since it was followed. */
  followsOnlyLaterScans: STALE_COMMIT,
  writeEndsFollowing: STALE_COMMIT,
  /** So do a flush and a merge, which change keys without a write in the ring. */
  floorEndsFollowing: STALE_COMMIT,

  /** A leader validates only after it has applied the entries of earlier terms. */
  waitsUntilCurrent: STALE_COMMIT,
  /** A command is appended only in the term in which it was validated. */
  appendsInSameTerm: STALE_COMMIT,
  /** A command that was blocked or skipped is validated again. */
  validatesAgain: STALE_COMMIT,
  /** A leader refuses with an entry, because another leader may have a copy of the command. */
  refusesThroughLog: FALSE_ABORT,

  rangeNeedsItsPartitions: STALE_COMMIT,
  rangeFailsOnIntent: STALE_COMMIT,
  rangeFailsOnUnappliedWrite: STALE_COMMIT,
  /** The keys of a split, a merge and a FLUSHDB are unknown. */
  rangeFailsOnUnknownKeys: STALE_COMMIT,
  /** Expiries are not in the ring, so a scanned key with a TTL or lease gets a revision check. */
  checksExpiringKeys: STALE_COMMIT,

  keepsCheckOfOtherRevision: STALE_COMMIT,
  keepsCheckOfExpiringKey: STALE_COMMIT,
  keepsCheckOnIntent: STALE_COMMIT,
  keepsCheckOnUnappliedWrite: STALE_COMMIT,
  keepsCheckOnUnknownKeys: STALE_COMMIT,

  /** A range intent keeps writers out of all partitions of its carrier's log. */
  rangeIntentCoversLog: STALE_COMMIT,
  rangeIntentStopsSplit: STALE_COMMIT,
  rangeIntentSurvivesRestart: STALE_COMMIT,

  /** Only a leader that a majority has confirmed answers a read-only check. */
  confirmsLeadership: NO_MOMENT,
  /** An absent key is also a range, so that its creation shows after it is deleted again. */
  checksAbsentKeyAsRange: NO_MOMENT,
  /** An intent is a change, unless its anchor says that it is pending or aborted. */
  asksAnchor: NO_MOMENT,
  /** An anchor that has forgotten the transaction does not say so. */
  distrustsForgottenRecord: NO_MOMENT,
  /** A reply is atomic only if its log has applied nothing while the pages were read. */
  atomicReplyKeepsStamp: NO_MOMENT,
  /** A split or a release moves partitions without raising the stamp. */
  atomicReplyKeepsPartitions: NO_MOMENT,
  atomicReplyHasNoIntent: NO_MOMENT,
  /**
   * The reads with the highest stamp need no check, provided that all replies are atomic. A plain
   * get or any other page may show a later state than the stamp of its request.
   */
  exemptsOnlyIfAllAtomic: NO_MOMENT,
  /** They must also come from logs with the same partitions. */
  exemptsOnlyWithinLog: NO_MOMENT
} as const

export type Rule = keyof typeof RULES
export type Rules = Readonly<Record<Rule, boolean>>

/** Each key has a partition of its own. */
export type Key = 'a' | 'b' | 'c'
export type Keys = readonly Key[]
export type LogId = 0 | 1

export interface Plan {
  /** Gets and scans run concurrently. Each key is read at most once. */
  readonly gets?: Keys
  readonly scan?: Keys
  /** The first written key is the anchor. */
  readonly puts?: Keys
  readonly deletes?: Keys
}

/** Elections and restarts concern log 0. Log 1 splits off from it, and merges into it. */
export type Event = 'election' | 'restart' | 'split' | 'merge' | 'flush'

export interface Scenario {
  readonly logs: readonly [Keys, Keys]
  readonly stamps?: readonly [number, number]
  readonly present?: Keys
  /** These keys are present, and may expire at any time. */
  readonly expiring?: Keys
  readonly plans: readonly Plan[]
  /** They begin in this order, each at any time. */
  readonly events?: readonly Event[]
  readonly splitsOff?: Keys
  /** What may help the first transaction, at any time, if it is older than the ring. */
  readonly remedy?: 'rescan' | 'follow'
}

export const ABSENT = 0
/** The revision of a key that is present at first. Only such a version can have a TTL. */
export const INITIAL = 1

export type Revisions = Readonly<Record<Key, number>>

/** A `commit` is either a whole transaction within one log, or its DECIDE. */
export interface Step {
  readonly type: 'prepare' | 'commit'
  readonly t: number
  /** The partitions that the state machine needs. */
  readonly parts: Keys
  /** The keys whose revision checks the leader has left in the entry. */
  readonly checks: Keys
}

export type Entry =
  | Step
  | { readonly type: 'decline'; readonly t: number }
  | { readonly type: 'split' | 'release' | 'adopt' | 'flush' }

/** Has every write with a stamp above `floor`. */
export interface Ring {
  readonly floor: number
  readonly writes: readonly { readonly key: Key; readonly stamp: number }[]
  /** The stamp since which the first transaction's scan has had no write. */
  readonly followedSince?: number | undefined
}

export interface Log {
  readonly keys: Keys
  readonly stamp: number
  readonly isReleased: boolean
  /** The unapplied entries of earlier terms, which the leader does not know as proposals. */
  readonly inherited: readonly Entry[]
  readonly proposals: readonly Entry[]
  readonly ring: Ring | undefined
}

/** One read request to one log. */
export interface Read {
  readonly keys: Keys
  readonly isScan: boolean
  readonly log: LogId
  /** Those that the log had at `stamp`. */
  readonly partitions: string
  readonly stamp: number
  /** The revisions of the first of `keys`. The read has returned when it has all. */
  readonly seen: readonly number[]
  readonly isAtomic: boolean
}

export interface Transaction {
  readonly reads: readonly Read[]
  /** The scans of the callback, once `reads` has their repetitions. */
  readonly replaced: readonly Read[]
  readonly outcome: 'pending' | 'committed' | 'aborted'
  /** The partitions that have a prepared part. */
  readonly held: Keys
  readonly isReportedAborted: boolean
  /** If read-only: the keys that have passed their check, and the intents that it has met. */
  readonly checked: Keys
  readonly met: readonly number[]
  /** If read-only: what the store has contained since the first request. Only for the verdict. */
  readonly moments: readonly Revisions[]
}

/** What a node knows. */
export interface View {
  readonly stored: Revisions
  readonly logs: readonly [Log, Log]
  readonly transactions: readonly Transaction[]
}

export interface State extends View {
  /** The former leader of log 0, which does not know that it is deposed. */
  readonly deposed: View | undefined
  /** The carriers whose range intents a faulty restart has lost. */
  readonly unguarded: Keys
  readonly eventsBegun: number
  readonly violation: string | undefined
}

export const newLog = (keys: Keys, stamp: number): Log => ({
  keys,
  stamp,
  isReleased: false,
  inherited: [],
  proposals: [],
  ring: undefined
})

export const NEW_TRANSACTION: Transaction = {
  reads: [],
  replaced: [],
  outcome: 'pending',
  held: [],
  isReportedAborted: false,
  checked: [],
  met: [],
  moments: []
}

export function initialState(scenario: Scenario): State {
  const { logs, stamps = [0, 0], present = [], expiring = [], plans } = scenario
  const revisionOf = (key: Key): number =>
    present.includes(key) || expiring.includes(key) ? INITIAL : ABSENT
  return {
    stored: { a: revisionOf('a'), b: revisionOf('b'), c: revisionOf('c') },
    logs: [newLog(logs[0], stamps[0]), newLog(logs[1], stamps[1])],
    transactions: plans.map(() => NEW_TRANSACTION),
    deposed: undefined,
    unguarded: [],
    eventsBegun: 0,
    violation: undefined
  }
}

export function withLog<V extends View>(view: V, id: LogId, change: Partial<Log>): V {
  return { ...view, logs: view.logs.with(id, { ...view.logs[id], ...change }) }
}

export function withTransaction(state: State, t: number, change: Partial<Transaction>): State {
  const changed = { ...transactionOf(state, t), ...change }
  return { ...state, transactions: state.transactions.with(t, changed) }
}

export function withProposal<V extends View>(view: V, id: LogId, entry: Entry): V {
  return withLog(view, id, { proposals: [...view.logs[id].proposals, entry] })
}

export const transactionOf = ({ transactions }: View, t: number): Transaction =>
  transactions[t] as Transaction

export const logOf = ({ logs }: View, key: Key): LogId => (logs[0].keys.includes(key) ? 0 : 1)

export const serves = ({ keys, isReleased }: Log, key: Key): boolean =>
  !isReleased && keys.includes(key)

export const hasReturned = ({ keys, seen }: Read): boolean => seen.length === keys.length

export function revisionSeen({ reads }: Transaction, key: Key): number | undefined {
  const read = reads.find(({ keys }) => keys.includes(key))
  return read?.seen[read.keys.indexOf(key)]
}

export const hasSeen = ({ reads, replaced }: Transaction, revisions: Revisions): boolean =>
  [...reads, ...replaced].every(({ keys, seen }) =>
    keys.every((key, i) => revisions[key] === seen[i])
  )

/** The partition that gets a range's check, and stores its intent. */
export const carrierOf = ({ keys }: Read): Key => keys[0] as Key

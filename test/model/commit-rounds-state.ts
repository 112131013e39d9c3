/** The rules of the protocol. Tests disable each rule to show which violation it prevents. */
export const RULES = {
  /** No two chains have the same id, even in different terms. */
  freshIds: true,
  /** The target's session answers a copy of PREPARE-ROUND, which therefore runs only once. */
  preparesOnce: true,
  /** That answer does not count as a vote. */
  copyIsNoVote: true,
  /** A session refuses a command that has been acknowledged. */
  refusesStale: true,
  /** A session refuses a command whose result it may have evicted. */
  refusesExpired: true,
  /** A chain fails if one of its keys has an intent. */
  respectsIntents: true,
  /** Each member is evaluated on the writes of the earlier ones. */
  seesEarlierWrites: true,
  /** PREPARE-ROUND fails a chain with a partition that has left the log. */
  prepareChecksLog: true,
  /** A chain that has scanned a range prepares its local parts too. */
  scansPrepareAll: true,

  /** DECIDE-ROUND lists only chains with all their votes. */
  needsVotes: true,
  /** The coordinator aborts a chain without an entry only if no DECIDE-ROUND lists it. */
  abortsOnlyUnlisted: true,
  /** DECIDE-ROUND carries the same known applied index as the parts do. */
  sameKnownApplied: true,
  /** DECIDE-ROUND fails a chain with a stored abort. */
  checksAborts: true,
  /** DECIDE-ROUND fails a chain with a local partition that has left the log. */
  decideChecksLog: true,
  /** A member fails if its session has a result for it, or refuses it. */
  checksResults: true,
  /** A member fails if its id occurs earlier in the chain. */
  checksEarlierIds: true,
  /** A member fails unless its predecessor has committed, or is earlier in the chain. */
  checksPredecessors: true,
  /** A member fails if its idempotency key has a result. */
  checksKey: true,
  /** A member fails if an earlier one in the chain has the same idempotency key. */
  checksEarlierKeys: true,
  /** A chain commits all its members or none. */
  wholeChains: true,
  /** DECIDE-ROUND stores each member's result in that member's session. */
  storesResults: true,
  /** DECIDE-ROUND stores a member's result under its idempotency key. */
  storesKey: true,

  /** A client learns of a failure only from a DECLINE under the member's own id. */
  logsFailures: true,
  /** DECLINE first claims the idempotency key, and returns the key's result if it has one. */
  declineClaimsKey: true,
  /** A member that fails on the writes of an earlier one is repeated, and not refused. */
  repeatsTentative: true,

  /** RESOLVE-ROUND does not confirm a partition that has left the log. */
  resolveChecksLog: true,
  /** The record is forgotten only after all its chains are resolved in all partitions. */
  forgetsLast: true,
  /** A record proves the commit only of the chains that it lists. */
  recordListsChains: true,
  /** ABORT of an undecided chain is stored. */
  storesAborts: true,
  /** An acknowledgement drops a stored abort only if it covers the round's DECIDE too. */
  keepsAborts: true,
  /** The anchor answers "gone" if the round's DECIDE is stored. */
  goneIfDecided: true,
  /** The anchor answers "gone" if the round's DECIDE is acknowledged. */
  goneIfAcknowledged: true,
  /** The anchor answers "gone" if the round's session may have been evicted. */
  goneIfEvicted: true,
  /** The answer "gone" allows a remaining part to be discarded. */
  goneAborts: true,
  /** A reader waits after "gone", even if the leader remembers the chain as undecided. */
  goneWaits: true,
  /** Only a confirmed leader answers a reader. */
  confirmsLeader: true,

  /** A partition that has prepared a chain refuses every new PREPARE of version 6. */
  prepareEndsVersion6: true,
  /** So does a partition in which DECIDE-ROUND has applied a local part. */
  decideEndsVersion6: true,
  /** A member fails if its anchor has a pending record of version 6 under its id. */
  checksPendingRecord: true,
  /** A member fails if a pending record of version 6 holds its idempotency key. */
  checksPendingKey: true,
  /** A commit in one entry stores a result in every partition, and not only in the anchor. */
  oneEntryMemos: true
}

export type Rules = typeof RULES

/** Each partition has one key, to which a transaction appends its own number. */
export interface Transaction {
  readonly anchor: number
  readonly writes: readonly number[]
  readonly predecessor?: number
  /** All transactions that have an idempotency key have the same one. */
  readonly hasKey?: boolean
  /** Whether it has scanned a range with the key of its round's anchor. */
  readonly hasScanned?: boolean
}

/** The transactions, rounds, faults and concurrent activity that a search includes. */
export interface Scenario {
  /** The log of each partition: at first, and after each split or merge. */
  readonly layouts: readonly (readonly number[])[]
  readonly transactions: readonly Transaction[]
  readonly rounds: readonly {
    readonly chains: readonly (readonly number[])[]
    /** By default 0. */
    readonly anchor?: number
    /** The layout in which its coordinator believes, by default the first. */
    readonly layout?: number
  }[]
  /** A member is refused if a key that it prepares already has this many writes. */
  readonly stock?: number
  /** How the sessions of rounds lose their results, if they do. */
  readonly roundSessions?: Loss
  readonly clientSessions?: Loss
  readonly hasReader?: boolean
  /** Whether a transaction may also commit in one entry while its partitions share a log. */
  readonly hasOneEntry?: boolean
  /** The command with which a leader of version 6 runs transaction 0 in its anchor. */
  readonly version6?: 'decide' | 'create'
}

/** An intent's owner is the number of a chain, or this for transaction 0 under its own id. */
export const OWN_ID = -1

export type Outcome = 'committed' | 'aborted'
export type Loss = 'acknowledged' | 'evicted'
/** What a session knows of one command. After a loss, it cannot tell whether the command ran. */
export type Slot = '-' | 'done' | Outcome | Loss

export interface Intent {
  readonly owner: number
  readonly next: string
}

export interface Partition {
  readonly value: string
  readonly intent: Intent | undefined
  readonly refusesVersion6: boolean
  /** By round: its PREPARE-ROUND, if this partition is a target. */
  readonly prepares: readonly Slot[]
  /** By transaction. */
  readonly results: readonly Slot[]
}

/** A chain, or the attempt of version 6. */
export interface Attempt {
  /** The partitions that have voted. Undefined once the coordinator can no longer commit it. */
  readonly votes: readonly number[] | undefined
  /** The value that the coordinator saw when it scanned the range again. */
  readonly scanned: string | undefined
  readonly stored: '-' | 'pending' | 'record' | 'abort'
  /** The partitions that have not confirmed the RESOLVE of its record. */
  readonly unresolved: readonly number[]
  /** The outcomes for which a RESOLVE may be in flight. */
  readonly sent: readonly Outcome[]
}

export interface State {
  readonly layout: number
  readonly partitions: readonly Partition[]
  /** By round: its DECIDE-ROUND. */
  readonly decisions: readonly Slot[]
  readonly chains: readonly Attempt[]
  readonly version6: Attempt
  readonly keyHasResult: boolean
  /** The transactions that a participant has refused for lack of stock. */
  readonly soldOut: readonly number[]
  /** By transaction: the failure that its client was told. */
  readonly answers: readonly ('-' | 'aborted' | 'sold out')[]
  /** A read that has found an intent. `least` is the committed value at that time. */
  readonly reader: (Intent & { at: number; old: string; least: string }) | undefined
  /** Only for the invariants: the transactions in the order of their commits. */
  readonly commits: readonly number[]
  readonly hasPhantom: boolean
}

export type To = (label: string, next: State) => void

export const partitionOf = (state: State, at: number): Partition =>
  state.partitions[at] as Partition

export const transactionOf = ({ transactions }: Scenario, id: number): Transaction =>
  transactions[id] as Transaction

export const resultOf = (state: State, at: number, id: number): Slot =>
  partitionOf(state, at).results[id] as Slot

export const isLost = (slot: Slot): slot is Loss => slot === 'acknowledged' || slot === 'evicted'

/** Whether a session lets the command run. */
export const admits = (rules: Rules, slot: Slot): boolean =>
  slot === '-' ||
  (slot === 'acknowledged' && !rules.refusesStale) ||
  (slot === 'evicted' && !rules.refusesExpired)

export const union = <T>(a: readonly T[], b: readonly T[]): readonly T[] =>
  b.every((one) => a.includes(one)) ? a : [...new Set([...a, ...b])].sort()

export function sharesLog(scenario: Scenario, layout: number, a: number, b: number): boolean {
  const logs = scenario.layouts[layout]
  return logs?.[a] === logs?.[b]
}

/** The value that a partition's key must have once its intent is resolved. */
export function committedValue(scenario: Scenario, { commits }: State, at: number): string {
  return commits.filter((id) => transactionOf(scenario, id).writes.includes(at)).join('')
}

/** Returns `old` itself if nothing changes, which spares the search a comparison. */
export function changed<T extends object>(old: T, change: Partial<T>): T {
  for (const name in change) if (change[name] !== old[name]) return { ...old, ...change }
  return old
}

export function replaced<T>(list: readonly T[], index: number, item: T): readonly T[] {
  return list[index] === item ? list : list.with(index, item)
}

export function withPartition(state: State, at: number, change: Partial<Partition>): State {
  const partition = changed(partitionOf(state, at), change)
  return changed(state, { partitions: replaced(state.partitions, at, partition) })
}

/** Never overwrites a result. */
export function withResult(state: State, at: number, id: number, result: Slot): State {
  const { results } = partitionOf(state, at)
  return results[id] === '-'
    ? withPartition(state, at, { results: results.with(id, result) })
    : state
}

/** Applies or discards the partition's intent. */
export function resolveIntent(state: State, at: number, outcome: Outcome): State {
  const { value, intent } = partitionOf(state, at)
  const next = outcome === 'committed' ? (intent?.next ?? value) : value
  return withPartition(state, at, { value: next, intent: undefined })
}

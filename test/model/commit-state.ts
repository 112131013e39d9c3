/**
 * The rules of the protocol. Tests disable each rule to show which violation it prevents. A memo is
 * a decision stored in the client's session; a part is a group's share of a transaction.
 */
export interface Rules {
  /** ABORT of an unknown transaction leaves an ABORTED memo. */
  readonly tombstone: boolean
  /** If the session may have been evicted, ABORT answers "gone" and leaves no memo. */
  readonly tombstoneFence: boolean
  /** Groups remember decisions until the client acknowledges them. */
  readonly memo: boolean
  /** RESOLVE leaves a memo even if nothing is prepared. */
  readonly earlyMemo: boolean
  /** A refused PREPARE is refused again when it is resent. */
  readonly refusalMemo: boolean
  /** CREATE whose own part is refused leaves an ABORTED memo. */
  readonly createRefusedIsAborted: boolean
  /** CREATE and PREPARE of an acknowledged request are refused. */
  readonly ackFence: boolean
  /** A group that may have evicted the session refuses CREATE and PREPARE. */
  readonly knownAppliedFence: boolean
  /** All copies of a request carry the same known applied indexes. */
  readonly sameKnownApplied: boolean
  /** A session is not evicted while it has a part or a record. */
  readonly pinned: boolean
  /** The answer "gone" allows a remaining intent to be removed. */
  readonly goneAborts: boolean
  /** RESOLVE follows only a decision. A CREATE refused by the session rules is not a decision. */
  readonly resolveDecided: boolean
  /** COMMIT changes a PENDING record only. */
  readonly commitIsCas: boolean
  /** COMMIT changes only a record created in the coordinator's own term. */
  readonly termCas: boolean
  /** The client receives "aborted" only after ABORT was applied. */
  readonly replyAfterAbort: boolean
  /** A committed record is forgotten only after every RESOLVE was applied. */
  readonly forgetLast: boolean
  /** RESOLVE affects only the part of its own transaction. */
  readonly namesDiffer: boolean
  /** A read is retried if it finds an intent whose record is absent. */
  readonly rereadAbsent: boolean
  /** A group with a part or a record reserves a slot for its memo. */
  readonly memoSlotReserved: boolean
  /** ABORT returns no decision if it cannot store its memo. */
  readonly fullIsNoAnswer: boolean
  /** CREATE checks whether its idempotency key has a stored outcome. */
  readonly checksStoredOutcome: boolean
  /** CREATE checks whether another transaction with its idempotency key is pending. */
  readonly checksInProgress: boolean
  /** COMMIT stores the outcome under the idempotency key atomically. */
  readonly answerWithCommit: boolean
  /** CREATE that is refused because of its key leaves an ABORTED memo. */
  readonly keyRefusedIsAborted: boolean
  /** CREATE is refused once its idempotency key may have expired. */
  readonly lateRefused: boolean
  /** An outcome without writes is stored only if the key has no outcome and is not in use. */
  readonly otherwiseChecksKey: boolean
  /** An outcome without writes is stored under the key before the client receives it. */
  readonly otherwiseIsStored: boolean
  /** DECIDE commits only with the votes of all other participants. */
  readonly decideNeedsVotes: boolean
  /** DECIDE leaves a committed record, and not only a memo. */
  readonly decideLeavesRecord: boolean
  /** An anchor without a record reports "pending" only if it cannot have forgotten a commit. */
  readonly pendingFence: boolean
  /** A commit in one entry leaves a memo in every group, and not only in the anchor. */
  readonly oneEntryMemos: boolean
  /** A commit in one entry does not run if the transaction has a prepared part or a record. */
  readonly oneEntryYields: boolean
}

export const RULES: Rules = {
  tombstone: true,
  tombstoneFence: true,
  memo: true,
  earlyMemo: true,
  refusalMemo: true,
  createRefusedIsAborted: true,
  ackFence: true,
  knownAppliedFence: true,
  sameKnownApplied: true,
  pinned: true,
  goneAborts: true,
  resolveDecided: true,
  commitIsCas: true,
  termCas: true,
  replyAfterAbort: true,
  forgetLast: true,
  namesDiffer: true,
  rereadAbsent: true,
  memoSlotReserved: true,
  fullIsNoAnswer: true,
  checksStoredOutcome: true,
  checksInProgress: true,
  answerWithCommit: true,
  keyRefusedIsAborted: true,
  lateRefused: true,
  otherwiseChecksKey: true,
  otherwiseIsStored: true,
  decideNeedsVotes: true,
  decideLeavesRecord: true,
  pendingFence: true,
  oneEntryMemos: true,
  oneEntryYields: true
}

/** The participants, faults and concurrent activity that a search includes. */
export interface Scenario {
  /** The number of participants other than the anchor. */
  readonly others: number
  /**
   * The coordinators that prepare the other participants first and then send DECIDE. The rest send
   * CREATE and COMMIT, as a leader does that has not learned of a cluster upgrade yet.
   */
  readonly lastAgents?: readonly number[]
  /**
   * The leaders that find all groups in one log, and first propose the transaction as one entry.
   * Groups keep their state when they change their log, so a split or a merge only decides whether
   * that entry is skipped. The leader may therefore turn to two phases at any time.
   */
  readonly oneEntry?: readonly number[]
  /** The request reaches two leaders of the anchor, in either order, early or late. */
  readonly secondLeader?: boolean
  /** After an abort, the client retries with the next sequence number. */
  readonly retriesAfterAbort?: boolean
  /** Sessions are evicted, once in each group. */
  readonly evictions?: boolean
  /** A part can be refused because a check fails. */
  readonly refusals?: boolean
  /** Session tables can be full at any time. */
  readonly full?: boolean
  /**
   * Another session repeats the request at any time, with the same idempotency key. The key's group
   * is the anchor. Either request may also end without a write.
   */
  readonly repeat?: boolean
  /**
   * Clients neither give up nor acknowledge, and coordinators stall instead of crashing. This
   * shrinks the state space; other scenarios cover those steps.
   */
  readonly noGivingUp?: boolean
  /** The anchor holds the record but no key of the transaction, so its part blocks nothing. */
  readonly idleAnchor?: boolean
  /** The idempotency key can expire. */
  readonly keyExpires?: boolean
  /** A client reads the other participant's key, then the anchor's key. */
  readonly reader?: boolean
}

export type Outcome = 'C' | 'A'

/** The name of the committed transaction, OTHERWISE if nothing was written, or NO_ANSWER. */
export type StoredOutcome = number
export const OTHERWISE: StoredOutcome = 2
export const NO_ANSWER: StoredOutcome = -1

/** The state of a group. Arrays are indexed by transaction name (FIRST or SECOND). */
export interface Group {
  /** The transaction whose part is prepared here, or -1. */
  readonly part: number
  readonly memos: readonly (Outcome | '-')[]
  /** Whether a RESOLVE was applied here. */
  readonly resolved: readonly boolean[]
  readonly acked: readonly boolean[]
  /**
   * How often the session was evicted. The model represents a known applied index by the era in
   * which it was read: an index from an earlier era predates every current session.
   */
  readonly era: number
  /** How often the write took effect. */
  readonly applied: readonly number[]
}

/** `o`: prepared; `r`: refused, which is not a decision; `-`: no reply yet. */
export type Reply = 'o' | 'r' | '-'

export interface Coordinator {
  /** Idle, in one entry, preparing, committing, aborting, or (`.`) finished or crashed. */
  readonly phase: 'i' | 'o' | 'p' | 'c' | 'a' | '.'
  /** Indexed by group. The anchor's entry is the reply to CREATE. */
  readonly replies: readonly Reply[]
  /** Indexed by group: the era that the coordinator's messages carry. */
  readonly knownEras: readonly number[]
}

export interface Reader {
  readonly step: number
  /** Whether the read began after the client learned of the commit. */
  readonly late: boolean
  /** The intent whose record the reader is querying, with the key's old value. */
  readonly intent: { readonly name: number; readonly applied: number } | undefined
  readonly values: readonly number[]
}

export interface TransactionRecord {
  readonly state: '-' | 'P' | Outcome
  /** The coordinator that created the record, which represents the term; -1 if none. */
  readonly term: number
}

export interface State {
  readonly groups: readonly Group[]
  /** The anchor's records, indexed by transaction name. */
  readonly records: readonly TransactionRecord[]
  readonly coordinators: readonly Coordinator[]
  /** All messages sent so far, sorted. Each can be delivered again at any time. */
  readonly sent: readonly string[]
  /**
   * The client's view of each transaction: not sent (-), waiting (w), committed (C), aborted (A),
   * unknown (U), committed by the other request (K), or ended without a write (E).
   */
  readonly results: readonly ('-' | 'w' | Outcome | 'U' | 'K' | 'E')[]
  readonly reader: Reader
  /** The outcome stored under the idempotency key. */
  readonly storedOutcome: StoredOutcome
  /** Whether the idempotency key has expired. */
  readonly late: boolean
}

export const FIRST = 0
export const SECOND = 1
export const NAMES: readonly number[] = [FIRST, SECOND]
export const NO_RECORD: TransactionRecord = { state: '-', term: -1 }
/** Coordinators 0 and 1 are two leaders that run the first request; 2 runs the second. */
export const nameOf = (c: number): number => (c === 2 ? SECOND : FIRST)

/** Returns the first coordinator of a transaction, whose known eras all copies share. */
export const firstOf = (name: number): number => (name === SECOND ? 2 : 0)

export function send(state: State, ...messages: readonly string[]): State {
  const fresh = messages.filter((message) => !state.sent.includes(message))
  return fresh.length === 0 ? state : { ...state, sent: [...state.sent, ...fresh].sort() }
}

export function withGroup(state: State, at: number, change: Partial<Group>): State {
  return { ...state, groups: state.groups.with(at, { ...(state.groups[at] as Group), ...change }) }
}

export function withRecord(state: State, name: number, record: TransactionRecord): State {
  return { ...state, records: state.records.with(name, record) }
}

export function withPhase(state: State, c: number, phase: Coordinator['phase']): State {
  const before = state.coordinators[c] as Coordinator
  // Replies matter only while preparing. Clearing them merges equivalent states.
  const replies = phase === 'p' ? before.replies : before.replies.map(() => '-' as const)
  return { ...state, coordinators: state.coordinators.with(c, { ...before, phase, replies }) }
}

export function withReply(state: State, c: number, at: number, reply: Reply): State {
  const before = state.coordinators[c] as Coordinator
  if (before.phase !== 'p' || before.replies[at] !== '-') return state
  const coordinator = { ...before, replies: before.replies.with(at, reply) }
  return { ...state, coordinators: state.coordinators.with(c, coordinator) }
}

/** Has no effect if the client is no longer waiting. */
export function notifyClient(
  state: State,
  name: number,
  outcome: Outcome | 'U' | 'K' | 'E'
): State {
  return state.results[name] === 'w'
    ? { ...state, results: state.results.with(name, outcome) }
    : state
}

/** The coordinator sends the decision to the client and the participants, and finishes. */
export function announceDecision(state: State, c: number, outcome: Outcome): State {
  const name = nameOf(c)
  return send(notifyClient(withPhase(state, c, '.'), name, outcome), `resolve ${name} ${outcome}`)
}

/** Returns the result that request `name` receives for a stored outcome. */
export function resultFor(storedOutcome: StoredOutcome, name: number): Outcome | 'K' | 'E' {
  if (storedOutcome === OTHERWISE) return 'E'
  return storedOutcome === name ? 'C' : 'K'
}

/** The coordinator returns the key's stored outcome and aborts its own transaction. */
export function returnStoredOutcome(state: State, c: number, storedOutcome: StoredOutcome): State {
  const name = nameOf(c)
  return send(
    notifyClient(withPhase(state, c, '.'), name, resultFor(storedOutcome, name)),
    `resolve ${name} A`
  )
}

export function withValueRead(reader: Reader, value: number): Reader {
  return { ...reader, step: reader.step + 1, intent: undefined, values: [...reader.values, value] }
}

export function keyOf(state: State): string {
  const { groups, records, coordinators, sent, results: known, reader } = state
  let key = `${sent.join()}|${known.join('')}|${state.storedOutcome}${state.late ? 'l' : ''}|`
  for (const { part, memos, resolved, acked, era, applied } of groups) {
    key += `${part} ${memos.join('')}${resolved.map(Number).join('')}`
    key += `${acked.map(Number).join('')}${era}`
    key += `${applied.join('')},`
  }
  for (const { state, term } of records) key += `${state}${term}`
  for (const { phase, replies, knownEras } of coordinators) {
    key += `|${phase}${replies.join('')}${knownEras.join('')}`
  }
  const { step, late, intent, values } = reader
  return `${key}|${step}${late}${intent?.name}${intent?.applied}${values.join('')}`
}

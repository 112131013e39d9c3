import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { Holdings } from '../../../base/protocol/access/holdings.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import type { EvictSessions } from '../../../base/protocol/commands/internal-operations.ts'
import { RESULT, type Result } from '../../../base/protocol/commands/result.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { hex, type SessionId, writeSession } from '../../../base/protocol/ids.ts'
import { SESSION_INDEX_WINDOW } from '../../../base/protocol/limits.ts'
import type { CommandPosition } from '../keys/keys.ts'
import { hashItem, type ItemHash, MultisetHash } from '../rows/multiset-hash.ts'
import { SESSION_PREFIX } from '../rows/row-keys.ts'
import type { Table } from '../rows/rows.ts'

/** All replicas must use the same limits; see StateLimits. */
export interface SessionLimits {
  /** At this limit, a new session is refused unless an idle session can be evicted. */
  readonly sessionsMax: number
  /** The maximum number of unacknowledged results per session. */
  readonly sessionResultsMax: number
  /**
   * The maximum number of keys in a session's stored results, so that its row fits into a frame.
   */
  readonly sessionKeysMax: number
  /** The maximum number of unacknowledged results in all sessions together. */
  readonly resultsMax: number
  /** A session expires once it has been idle for this many entries and for `unusedMsMin`. */
  readonly indexWindow: number
  readonly unusedMsMin: number
}

export const SESSION_LIMITS: SessionLimits = {
  sessionsMax: 10_000,
  sessionResultsMax: 10_000,
  sessionKeysMax: 250_000,
  resultsMax: 100_000,
  indexWindow: SESSION_INDEX_WINDOW,
  unusedMsMin: 10 * 60_000
}

/** Why this attempt of a command did not run. No result is stored for it. */
export type Rejection = 'session_expired' | 'stale_request' | 'overloaded'

const SHARE_RESERVED_FOR_NODES = 0.1

/** The size of the table without the share that is reserved for nodes. */
export const clientSessionsMax = ({ sessionsMax }: SessionLimits): number =>
  Math.ceil(sessionsMax * (1 - SHARE_RESERVED_FOR_NODES))

/**
 * A closed session is kept this long after its last use. Evicting it raises the group's
 * `minKnownApplied`, which rejects the first commands that other clients prepared before that use,
 * and those have usually finished by then.
 */
export const CLOSED_MS_MIN = 10_000

export interface Session {
  readonly id: SessionId
  /** Commands with a lower `knownApplied` are refused, as their results may have been evicted. */
  readonly minKnownApplied: number
  ackedUpTo: number
  lastUsed: CommandPosition
  /** 0 while the session is open. Otherwise it orders the closed sessions by their closing. */
  closedRank: number
  /** Unacknowledged results by seq, in apply order. */
  results: Map<number, Result>
  /** The approximate number of keys in `results`, as a measure of their size. */
  keys: number
  /** The session's current contribution to the hash. */
  recordHash: ItemHash | undefined
  /**
   * The number of this session's prepared parts and transaction records. The session cannot be
   * evicted while it has any.
   */
  pins: number
  /**
   * The user or visitor whose session this is. Only a node that has admitted one of its commands
   * knows that, so no result may depend on it.
   */
  principal: string | undefined
}

/** Up to this many results, rebuilding a session's result map is cheaper than deleting from it. */
const REBUILT_RESULTS_MAX = 8
const SESSION_VERSION = 1
/** The row format of a closed session, which also has its `closedRank`. */
const CLOSED_SESSION_VERSION = 2
/** This many bytes of stored Redis replies count as one key towards `sessionKeysMax`. */
const REPLY_BYTES_PER_KEY = 16

/**
 * Deduplicates commands by storing their results per client session (Ongaro's thesis 6.3).
 *
 * A command cannot run twice, even after its session is evicted. Suppose it ran at index u, so that
 * knownApplied < u. Its result is stored until it is acknowledged, after which duplicates are
 * stale, or until eviction. After eviction, a duplicate needs a session whose minKnownApplied is at
 * most its knownApplied, but a reopened session has a minimum of at least u:
 * - Expiry happens after u + indexWindow, and the minimum is at least index - indexWindow.
 * - Eviction for space permanently raises the group's minimum to the session's last use.
 *
 * `close-session` and `evict-sessions` only let the second kind of eviction happen sooner.
 */
export class Sessions {
  /** Counts the sessions whose principal is known, and their results. */
  readonly byPrincipal = { sessions: new Holdings(), results: new Holdings() } as const
  readonly #limits: SessionLimits
  /** Least recently used first. */
  readonly #sessions = new Map<SessionId, Session>()
  readonly #byAge: Set<Session>
  /** The closed ones of `#sessions`, by rank. */
  readonly #closed: Set<Session>
  /**
   * The highest rank in `#closed`, or 0. Ranks are replicated, so it must equal what a restart
   * computes from the rows.
   */
  #closedRankMax: number
  /** The last entry of `#sessions`, if known. Saves reordering the map on consecutive uses. */
  #mostRecent: Session | undefined
  readonly #hash = new MultisetHash()
  #results = 0
  /** The highest log index at which a session was last used, among those evicted to free space. */
  #minKnownApplied: number
  /** The sessions that have changed since they were last encoded. */
  readonly #changed = new Set<Session>()
  /** Encoded sessions that are not in the table yet. Undefined marks a deletion. */
  readonly #unwritten = new Map<SessionId, Uint8Array | undefined>()

  /** `saved` must be in the order that `loadSessions` returns. */
  constructor(limits: SessionLimits, saved: readonly Session[], minKnownApplied: number) {
    this.#limits = limits
    this.#minKnownApplied = minKnownApplied
    this.#byAge = new Set(saved.toSorted((a, b) => a.minKnownApplied - b.minKnownApplied))
    const closed = saved.filter(({ closedRank }) => closedRank > 0)
    this.#closed = new Set(closed.sort((a, b) => a.closedRank - b.closedRank))
    this.#closedRankMax = closed.at(-1)?.closedRank ?? 0
    for (const session of saved) {
      this.#sessions.set(session.id, session)
      this.#results += session.results.size
      if (session.recordHash !== undefined) this.#hash.add(session.recordHash)
    }
  }

  get count(): number {
    return this.#sessions.size
  }

  get resultCount(): number {
    return this.#results
  }

  /**
   * The number of sessions, or 0 if an idle session can be evicted to make room. Monitoring uses it
   * to show how close the group is to refusing new sessions.
   */
  activeCount(time: number): number {
    return this.#evictable(time).next().done ? this.#sessions.size : 0
  }

  /**
   * Whether a remote client may use session `id`. The last tenth of the slots is reserved for the
   * nodes' local clients, which serve the HTTP API.
   */
  admitsClient(id: SessionId, time: number, limits = this.#limits): boolean {
    if (this.count < clientSessionsMax(limits) || this.#sessions.has(id)) return true
    const { sessionsMax } = limits
    const reserved = sessionsMax * SHARE_RESERVED_FOR_NODES
    let spare = sessionsMax - this.#sessions.size
    for (const _ of this.#evictable(time)) if (++spare > reserved) return true
    return false
  }

  /** A command with a lower `knownApplied` cannot open a session. */
  get minKnownApplied(): number {
    return this.#minKnownApplied
  }

  find(id: SessionId): Session | undefined {
    return this.#sessions.get(id)
  }

  /** Oldest first. A restart restores this order only roughly, so no result may depend on it. */
  byAge(): Iterable<Session> {
    return this.#byAge
  }

  /** Sets the principal of a session that has none. This changes no replicated state. */
  attribute(id: SessionId, principal: string): void {
    const session = this.#sessions.get(id)
    if (session === undefined || session.principal !== undefined) return
    session.principal = principal
    this.byPrincipal.sessions.add(principal, 1)
    this.byPrincipal.results.add(principal, session.results.size)
  }

  evictListed({ sessions, index }: EvictSessions): void {
    for (const id of sessions) {
      const session = this.#sessions.get(id)
      if (session?.pins === 0 && session.lastUsed.index <= index) this.#evictEarly(session)
    }
  }

  /** Drops expired sessions. Called before the commands of every entry. */
  evict(index: number, time: number): void {
    if (index <= this.#limits.indexWindow) return
    for (const session of this.#sessions.values()) {
      if (session.pins > 0) continue
      if (index - session.lastUsed.index <= this.#limits.indexWindow) return
      if (!this.#isUnused(session, time)) return
      this.#drop(session)
    }
  }

  /**
   * Returns the session in which `command` may run, opening it if necessary, or a rejection.
   * `session` is the result of `find`, and must have no stored result for the command. With
   * `countsReplies`, stored Redis replies count towards the session's size limit. Pass false for
   * other commands: if such replies fill the session, their retries would never fit, because a
   * retry acknowledges nothing new.
   */
  admit(
    session: Session | undefined,
    command: Omit<Command, 'operation'>,
    context: CommandPosition,
    countsReplies: boolean
  ): Session | Rejection {
    const { seq, ackedUpTo } = command
    if (seq <= ackedUpTo) return 'stale_request'
    if (this.#hasExpired(command, session, context.index)) return 'session_expired'
    const makeSpace = () => this.#evictForSpace(context, session)
    if (session !== undefined && !this.#canStoreResult(session, command, countsReplies, makeSpace))
      return 'overloaded'
    const admitted = session ?? this.#open(command.session, context)
    if (typeof admitted === 'string') return admitted
    this.#acknowledge(admitted, ackedUpTo)
    this.touch(admitted, context)
    return admitted
  }

  /** Why a batch of writes without a stored result must not enter the log after `index`. */
  rejectionOfBatch(command: Command, index: number, time: number): Rejection | undefined {
    const session = this.#sessions.get(command.session)
    if (command.seq <= command.ackedUpTo) return 'stale_request'
    if (this.#hasExpired(command, session, index + 1)) return 'session_expired'
    const hasSpace = () => !this.#lacksSpace(session) || !this.#evictable(time, session).next().done
    const fits = session ? this.#canStoreResult(session, command, false, hasSpace) : hasSpace()
    return fits ? undefined : 'overloaded'
  }

  /** Like `admit`, after the leader's `rejectionOfBatch`. Batches in flight may exceed a limit. */
  admitBatch({ session: id, ackedUpTo }: Command, context: CommandPosition): Session {
    const known = this.#sessions.get(id)
    const session = known ?? newSession(id, this.#minKnownAppliedAt(context.index), context)
    this.#acknowledge(session, ackedUpTo)
    this.#evictForSpace(context, known)
    this.touch(session, context)
    return session
  }

  storeResult(session: Session, seq: number, result: Result): void {
    session.results.set(seq, result)
    session.keys += keysIn(result)
    this.#countResults(session, 1)
  }

  /**
   * Stores a transaction's outcome unless it is already stored or acknowledged. Opens the session
   * if necessary, and returns false if there is no space for it.
   */
  storeDecision(
    { session: id, seq }: TransactionId,
    result: Result,
    context: CommandPosition
  ): boolean {
    const session = this.#sessions.get(id) ?? this.#open(id, context)
    if (typeof session === 'string') return false
    this.touch(session, context)
    if (seq > session.ackedUpTo && !session.results.has(seq)) this.storeResult(session, seq, result)
    return true
  }

  /** Lets the session be evicted for space sooner. */
  close(id: SessionId): void {
    const session = this.#sessions.get(id)
    if (session === undefined || session.closedRank > 0) return
    session.closedRank = ++this.#closedRankMax
    this.#closed.add(session)
    this.#changed.add(session)
  }

  isAcknowledged({ session, seq }: TransactionId): boolean {
    return seq <= (this.#sessions.get(session)?.ackedUpTo ?? 0)
  }

  /** Whether the command may have run in a session that has since been evicted. */
  mayBeEvicted(
    { session }: TransactionId,
    { knownApplied, index }: { readonly knownApplied: number; readonly index: number }
  ): boolean {
    return (
      knownApplied <
      (this.#sessions.get(session)?.minKnownApplied ?? this.#minKnownAppliedAt(index))
    )
  }

  /** Protects the session from eviction until the matching `unpin`. */
  pin(id: SessionId): void {
    const session = this.#sessions.get(id)
    assert(session !== undefined, `cannot pin the unknown session ${id}`)
    session.pins++
  }

  unpin(id: SessionId): void {
    const session = this.#sessions.get(id)
    assert(session !== undefined && session.pins > 0, `session ${id} is not pinned`)
    session.pins--
  }

  /**
   * Drops all sessions and sets `minKnownApplied` for future sessions. Requires that no session is
   * pinned.
   */
  clear(minKnownApplied: number): void {
    for (const session of this.#sessions.values()) {
      assert(session.pins === 0, `cannot drop the pinned session ${session.id}`)
      this.#drop(session)
    }
    this.#minKnownApplied = minKnownApplied
  }

  flush(table: Table): void {
    this.#encodeChanged()
    for (const [id, record] of this.#unwritten) table.set(sessionKey(id), record)
    this.#unwritten.clear()
  }

  hash(): MultisetHash {
    this.#encodeChanged()
    return this.#hash
  }

  #encodeChanged(): void {
    for (const session of this.#changed) {
      const record = encodeSession(session)
      if (session.recordHash !== undefined) this.#hash.remove(session.recordHash)
      session.recordHash = hashItem(sessionKey(session.id), record, 0)
      this.#hash.add(session.recordHash)
      this.#unwritten.set(session.id, record)
    }
    this.#changed.clear()
  }

  /**
   * Creates a session, first evicting idle sessions if the table is full. Waiting for them to
   * expire could take years in a quiet partition, because expiry is counted in log entries.
   */
  #open(id: SessionId, context: CommandPosition): Session | Rejection {
    const session = newSession(id, this.#minKnownAppliedAt(context.index), context)
    return this.#evictForSpace(context) ? session : 'overloaded'
  }

  /**
   * Evicts idle sessions until there is space for another result of `session`. Without `session`,
   * it also makes space for a new session. Returns false if too few sessions are idle.
   */
  #evictForSpace(context: CommandPosition, session?: Session): boolean {
    while (this.#lacksSpace(session)) {
      const [oldest] = this.#evictable(context.time, session)
      if (oldest === undefined) return false
      probe('state: an idle session is evicted for space')
      this.#evictEarly(oldest)
    }
    return true
  }

  #lacksSpace(session: Session | undefined): boolean {
    const { sessionsMax, resultsMax } = this.#limits
    return this.#results >= resultsMax || (session === undefined && this.count >= sessionsMax)
  }

  #isFull({ results, keys }: Session): boolean {
    return results.size >= this.#limits.sessionResultsMax || keys >= this.#limits.sessionKeysMax
  }

  /** A valid `knownApplied` is never ahead of the group's log. */
  #hasExpired(
    { knownApplied }: Pick<Command, 'knownApplied'>,
    session: Session | undefined,
    index: number
  ): boolean {
    const minKnownApplied = session?.minKnownApplied ?? this.#minKnownAppliedAt(index)
    return knownApplied > index || knownApplied < minKnownApplied
  }

  #evictEarly(session: Session): void {
    this.#minKnownApplied = Math.max(this.#minKnownApplied, session.lastUsed.index)
    this.#drop(session)
  }

  #countResults({ principal }: Session, change: number): void {
    this.#results += change
    if (principal !== undefined) this.byPrincipal.results.add(principal, change)
  }

  /** The sessions that may be evicted for space, idle ones before closed ones. */
  *#evictable(time: number, except?: Session): Generator<Session> {
    const isFree = (session: Session): boolean => session.pins === 0 && session !== except
    for (const session of this.#sessions.values()) {
      if (!this.#isUnused(session, time)) break
      if (isFree(session)) yield session
    }
    for (const session of this.#closed) {
      if (time - session.lastUsed.time <= CLOSED_MS_MIN) break
      if (isFree(session) && !this.#isUnused(session, time)) yield session
    }
  }

  #minKnownAppliedAt(index: number): number {
    return Math.max(0, index - this.#limits.indexWindow, this.#minKnownApplied)
  }

  #isUnused({ lastUsed }: Session, time: number): boolean {
    return time - lastUsed.time > this.#limits.unusedMsMin
  }

  #drop(session: Session): void {
    this.#countResults(session, -session.results.size)
    if (session.principal !== undefined) this.byPrincipal.sessions.add(session.principal, -1)
    if (session.recordHash !== undefined) this.#hash.remove(session.recordHash)
    this.#sessions.delete(session.id)
    this.#byAge.delete(session)
    if (this.#closed.delete(session) && session.closedRank === this.#closedRankMax)
      this.#closedRankMax = [...this.#closed].at(-1)?.closedRank ?? 0
    if (session === this.#mostRecent) this.#mostRecent = undefined
    this.#changed.delete(session)
    this.#unwritten.set(session.id, undefined)
  }

  /** The results that the command acknowledges do not count, or a full session would stay full. */
  #canStoreResult(
    session: Session,
    { ackedUpTo }: Pick<Command, 'ackedUpTo'>,
    countsReplies: boolean,
    findSpace: () => boolean
  ): boolean {
    if (!this.#isFull(session) && !this.#lacksSpace(session)) return true
    const { sessionResultsMax, sessionKeysMax } = this.#limits
    let [results, keys] = [0, 0]
    for (const [seq, result] of session.results) {
      if (seq <= ackedUpTo) continue
      results++
      if (countsReplies || result.type !== 'evaluated') keys += keysIn(result)
    }
    if (results >= sessionResultsMax || keys >= sessionKeysMax) return false
    return results < session.results.size || findSpace()
  }

  /** Marks the session as most recently used and dirty. Call this whenever a session changes. */
  touch(session: Session, context: CommandPosition): void {
    session.lastUsed = context
    this.#changed.add(session)
    if (session === this.#mostRecent) return
    this.#mostRecent = session
    if (!this.#sessions.delete(session.id)) this.#byAge.add(session)
    this.#sessions.set(session.id, session)
  }

  #acknowledge(session: Session, upTo: number): void {
    const { results, ackedUpTo } = session
    if (upTo <= ackedUpTo) return
    session.ackedUpTo = upTo
    const before = results.size
    const drop = (seq: number): void => {
      const result = results.get(seq)
      if (result !== undefined) session.keys -= keysIn(result)
      results.delete(seq)
    }
    if (before <= REBUILT_RESULTS_MAX) {
      session.results = new Map()
      for (const [seq, result] of results) {
        if (seq > upTo) session.results.set(seq, result)
        else session.keys -= keysIn(result)
      }
    } else if (upTo - ackedUpTo <= before) {
      // Iterate over the acknowledged range when it is smaller than the map, as it usually is.
      for (let seq = ackedUpTo + 1; seq <= upTo; seq++) drop(seq)
    } else {
      for (const seq of results.keys()) if (seq <= upTo) drop(seq)
    }
    this.#countResults(session, session.results.size - before)
  }
}

/** The members that change no replicated state. */
export type SessionsView = Pick<
  Sessions,
  | 'count'
  | 'resultCount'
  | 'activeCount'
  | 'admitsClient'
  | 'find'
  | 'byAge'
  | 'attribute'
  | 'byPrincipal'
>

/** The stored result of command `seq`, or `stale_request` if the client has acknowledged it. */
export function storedResult(session: Session, seq: number): Result | 'stale_request' | undefined {
  if (seq > session.ackedUpTo) return session.results.get(seq)
  probe('state: a duplicate arrives after its acknowledgement')
  return 'stale_request'
}

function newSession(id: SessionId, minKnownApplied: number, context: CommandPosition): Session {
  return {
    id,
    minKnownApplied,
    ackedUpTo: 0,
    lastUsed: context,
    closedRank: 0,
    results: new Map(),
    keys: 0,
    recordHash: undefined,
    pins: 0,
    principal: undefined
  }
}

function keysIn(result: Result): number {
  if (result.type === 'evaluated')
    return 1 + Math.floor(result.replies.length / REPLY_BYTES_PER_KEY)
  if (result.type === 'batched') return 1 + result.results.length
  if (result.type !== 'transacted') return 1
  return result.votes.reduce((sum, { results }) => sum + results.length + 1, 1)
}

/**
 * Layout: version u8 · closedRank, if closed · minKnownApplied, ackedUpTo · lastUsed (index, time,
 * number) · count, results (seq, result). Written by hand: a layout takes twice as long.
 */
function encodeSession(session: Session): Uint8Array {
  const { minKnownApplied, ackedUpTo, lastUsed, results } = session
  const writer = new ByteWriter(64 + results.size * 12)
  if (session.closedRank === 0) writer.u8(SESSION_VERSION)
  else writer.u8(CLOSED_SESSION_VERSION).varint(session.closedRank)
  writer.varint(minKnownApplied).varint(ackedUpTo)
  writer.varint(lastUsed.index).varint(lastUsed.time).varint(lastUsed.number).varint(results.size)
  for (const [seq, result] of results) {
    writer.varint(seq)
    RESULT.write(writer, result)
  }
  return stateSlab.copy(writer.finish())
}

export function decodeSession(key: Uint8Array, value: Uint8Array): Session {
  if (key.length !== 17 || key[0] !== SESSION_PREFIX[0]) throw new Malformed('invalid session key')
  const reader = new ByteReader(value)
  const version = reader.u8()
  const isClosed = version === CLOSED_SESSION_VERSION
  if (version !== SESSION_VERSION && !isClosed) throw new Malformed('unknown session version')
  const closedRank = isClosed ? reader.varint() : 0
  const minKnownApplied = reader.varint()
  const ackedUpTo = reader.varint()
  const lastUsed = { index: reader.varint(), time: reader.varint(), number: reader.varint() }
  const count = reader.varint()
  const results = new Map<number, Result>()
  let keys = 0
  for (let i = 0; i < count; i++) {
    const seq = reader.varint()
    const result = RESULT.read(reader)
    results.set(seq, result)
    keys += keysIn(result)
  }
  reader.end()
  if (results.size !== count) throw new Malformed('a session has two results for one command')
  const session = newSession(hex(key.subarray(1)), minKnownApplied, lastUsed)
  return { ...session, ackedUpTo, closedRank, results, keys, recordHash: hashItem(key, value, 0) }
}

/** Decodes the rows under SESSION_PREFIX, least recently used first. Throws Malformed. */
export function loadSessions(
  records: readonly (readonly [Uint8Array, Uint8Array])[]
): readonly Session[] {
  const sessions = records.map(([key, value]) => decodeSession(key, value))
  // There are no ties, because each command has a unique counter value.
  return sessions.sort((a, b) => a.lastUsed.number - b.lastUsed.number)
}

function sessionKey(id: SessionId): Uint8Array {
  const writer = new ByteWriter(17).raw(SESSION_PREFIX)
  writeSession(writer, id)
  return stateSlab.copy(writer.finish())
}

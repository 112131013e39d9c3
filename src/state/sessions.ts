import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import type { Command } from '../protocol/command.ts'
import { hex, type SessionId, writeSession } from '../protocol/ids.ts'
import { SESSION_INDEX_WINDOW } from '../protocol/limits.ts'
import { type Result, readResult, writeResult } from '../protocol/result.ts'
import { stateSlab } from '../protocol/slab.ts'
import type { TransactionId } from '../protocol/transaction.ts'
import type { CommandPosition } from './keys.ts'
import { hashItem, type ItemHash, MultisetHash } from './multiset-hash.ts'
import { SESSION_PREFIX } from './row-keys.ts'
import type { Table } from './rows.ts'

/** Part of what a command means: the same on all replicas of a group, for ever. */
export interface SessionLimits {
  /** Sessions held; one more takes the place of one unused for `unusedMsMin`, or is refused. */
  readonly sessionsMax: number
  /** Unacknowledged results one session may have. */
  readonly sessionResultsMax: number
  /** Keys that the unacknowledged results of one session tell of: its record has to fit a frame. */
  readonly sessionKeysMax: number
  /** Unacknowledged results of all sessions together. */
  readonly resultsMax: number
  /** A session may go after more entries than this unused, and more than `unusedMsMin`. */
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

/** Why a command did not run. It left nothing behind, and neither did this copy of it. */
export type Rejection = 'session_expired' | 'stale_request' | 'overloaded'

const SHARE_RESERVED_FOR_NODES = 0.1

/**
 * Who asked for what already, so that each command happens once (design §7). All of it is
 * replicated state: it depends on entries alone, and two replicas at the same index hold the same.
 *
 * Why no copy of a command can run twice. Let b be its basis, u > b the index where it first ran.
 * Its result is kept until acknowledged (then copies are stale) or the session is evicted. To run
 * again, a copy must find the session absent or opened later, at o, and b no lower than the floor
 * it is opened with. A session is evicted after u + window, and then the floor is at least
 * o - window > b; or earlier, to make room for another, and then `#floor` is u or higher, for ever.
 */
export class Sessions {
  readonly #limits: SessionLimits
  /** Least recently used first. */
  readonly #sessions = new Map<SessionId, Session>()
  /** The last of them, if it is known to be. */
  #mostRecent: Session | undefined
  readonly #hash = new MultisetHash()
  #results = 0
  /** Whatever was evicted to make room was last used at this index or before. */
  #minKnownApplied: number
  /** Changed since they were last encoded. */
  readonly #changed = new Set<Session>()
  /** Encoded (or gone: undefined) and not yet in the table. */
  readonly #unwritten = new Map<SessionId, Uint8Array | undefined>()

  /** `saved`: as loadSessions returns them; `floor`: as it was then. */
  constructor(limits: SessionLimits, saved: readonly Session[], minKnownApplied: number) {
    this.#limits = limits
    this.#minKnownApplied = minKnownApplied
    for (const session of saved) {
      this.#sessions.set(session.id, session)
      this.#results += session.results.size
      if (session.recordHash !== undefined) this.#hash.add(session.recordHash)
    }
  }

  get count(): number {
    return this.#sessions.size
  }

  /** How many there are, if none of them would make room for another at `time`; else 0. */
  activeCount(time: number): number {
    const oldest = this.#oldestUnpinned()
    return oldest !== undefined && this.#isUnused(oldest, time) ? 0 : this.#sessions.size
  }

  /** Whether only the last tenth of the places is free, or less: `isOpenTo` says for whom. */
  get isNearlyFull(): boolean {
    return this.#sessions.size >= this.#limits.sessionsMax * (1 - SHARE_RESERVED_FOR_NODES)
  }

  /**
   * Whether a client may come in whose session is `id`: those who are known, and new ones as long
   * as there are places to spare. The last tenth is for the gateways of nodes, with their callers.
   */
  admitsClient(id: SessionId, time: number): boolean {
    if (!this.isNearlyFull || this.#sessions.has(id)) return true
    const { sessionsMax } = this.#limits
    const reserved = sessionsMax * SHARE_RESERVED_FOR_NODES
    let spare = sessionsMax - this.#sessions.size
    for (const session of this.#sessions.values()) {
      if (!this.#isUnused(session, time)) break
      if (session.pins === 0 && ++spare > reserved) return true
    }
    return false
  }

  /** A command with a lower basis opens no session. */
  get minKnownApplied(): number {
    return this.#minKnownApplied
  }

  find(id: SessionId): Session | undefined {
    return this.#sessions.get(id)
  }

  /** Drops what may go at this point of the log. Called before the commands of every entry. */
  evict(index: number, time: number): void {
    for (const session of this.#sessions.values()) {
      if (session.pins > 0) continue
      if (index - session.lastUsed.index <= this.#limits.indexWindow) return
      if (!this.#isUnused(session, time)) return
      this.#drop(session)
    }
  }

  /**
   * The session in which `command` runs now, or why it does not run.
   * Requires: `session` is what `find` returned and has no answer to it; `settle` follows if a
   * session is returned.
   */
  admit(
    session: Session | undefined,
    command: Command,
    context: CommandPosition
  ): Session | Rejection {
    const { seq, ackedUpTo } = command
    if (seq <= ackedUpTo) return 'stale_request'
    // No sender can have known an index that the group had not reached.
    if (command.knownApplied > context.index) return 'session_expired'
    const minKnownApplied = session?.minKnownApplied ?? this.#minKnownAppliedAt(context.index)
    if (command.knownApplied < minKnownApplied) return 'session_expired'
    if (session !== undefined && !this.#canStoreResult(session, ackedUpTo, context))
      return 'overloaded'
    const admitted = session ?? this.#open(command.session, minKnownApplied, context)
    if (typeof admitted === 'string') return admitted
    this.#acknowledge(admitted, ackedUpTo)
    this.touch(admitted, context)
    return admitted
  }

  /** Keeps the result of the command that entered. */
  storeResult(session: Session, seq: number, result: Result): void {
    session.results.set(seq, result)
    session.keys += keysIn(result)
    this.#results++
  }

  /**
   * Keeps what became of a transaction, unless it is kept already or its client said that it will
   * not ask. Opens the session if it is not known. False: there is no room for it.
   */
  storeDecision(
    { session: id, seq }: TransactionId,
    result: Result,
    context: CommandPosition
  ): boolean {
    const known = this.#sessions.get(id)
    const session = known ?? this.#open(id, this.#minKnownAppliedAt(context.index), context)
    if (typeof session === 'string') return false
    this.touch(session, context)
    if (seq > session.ackedUpTo && !session.results.has(seq)) this.storeResult(session, seq, result)
    return true
  }

  /** Whether the client of this transaction said that it will never ask for it again. */
  isAcknowledged({ session, seq }: TransactionId): boolean {
    return seq <= (this.#sessions.get(session)?.ackedUpTo ?? 0)
  }

  /** Whether a command of this basis may have run here in a session that is not known any more. */
  mayBeEvicted(
    { session }: TransactionId,
    { knownApplied, index }: { readonly knownApplied: number; readonly index: number }
  ): boolean {
    return (
      knownApplied <
      (this.#sessions.get(session)?.minKnownApplied ?? this.#minKnownAppliedAt(index))
    )
  }

  /** Requires: the session is known, and `release` follows. */
  pin(id: SessionId): void {
    const session = this.#sessions.get(id)
    assert(session !== undefined, 'a transaction of no session')
    session.pins++
  }

  unpin(id: SessionId): void {
    const session = this.#sessions.get(id)
    assert(session !== undefined && session.pins > 0, 'a session is released and was not held')
    session.pins--
  }

  /**
   * Drops all of them. From now on a command with a basis below `floor` opens none. Requires: no
   * transaction holds one.
   */
  clear(minKnownApplied: number): void {
    for (const session of this.#sessions.values()) {
      assert(session.pins === 0, 'a session is dropped while a transaction holds it')
      this.#drop(session)
    }
    this.#minKnownApplied = minKnownApplied
  }

  /** Brings the table up to date. */
  flush(table: Table): void {
    this.#encodeChanged()
    for (const [id, record] of this.#unwritten) table.set(sessionKey(id), record)
    this.#unwritten.clear()
  }

  /** The sum over all session records. */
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

  /** A partition with few writes would else be closed to new senders for as long as it has few. */
  #open(id: SessionId, minKnownApplied: number, context: CommandPosition): Session | Rejection {
    return this.#evictForSpace(context) ? newSession(id, minKnownApplied, context) : 'overloaded'
  }

  /**
   * For one more result; of `session`, or of one that is to be opened. Those that were not used for
   * long make room, with all the results that their clients never acknowledged.
   */
  #evictForSpace(context: CommandPosition, session?: Session): boolean {
    const { sessionsMax, resultsMax } = this.#limits
    const isFull = (): boolean => session === undefined && this.#sessions.size >= sessionsMax
    while (this.#results >= resultsMax || isFull()) {
      const oldest = this.#oldestUnpinned(session)
      if (oldest === undefined || !this.#isUnused(oldest, context.time)) return false
      probe('state: a session makes room for another')
      this.#minKnownApplied = Math.max(this.#minKnownApplied, oldest.lastUsed.index)
      this.#drop(oldest)
    }
    return true
  }

  /** Of those that may go. */
  #oldestUnpinned(except?: Session): Session | undefined {
    for (const session of this.#sessions.values()) {
      if (session.pins === 0 && session !== except) return session
    }
    return undefined
  }

  #minKnownAppliedAt(index: number): number {
    return Math.max(0, index - this.#limits.indexWindow, this.#minKnownApplied)
  }

  #isUnused({ lastUsed }: Session, time: number): boolean {
    return time - lastUsed.time > this.#limits.unusedMsMin
  }

  #drop(session: Session): void {
    this.#results -= session.results.size
    if (session.recordHash !== undefined) this.#hash.remove(session.recordHash)
    this.#sessions.delete(session.id)
    if (session === this.#mostRecent) this.#mostRecent = undefined
    this.#changed.delete(session)
    this.#unwritten.set(session.id, undefined)
  }

  /** Whether there is room for one more result of `session`. */
  #canStoreResult(session: Session, ackedUpTo: number, context: CommandPosition): boolean {
    const { sessionResultsMax, sessionKeysMax, resultsMax } = this.#limits
    const hasSpace = session.results.size < sessionResultsMax && session.keys < sessionKeysMax
    if (hasSpace && this.#results < resultsMax) return true
    let [results, keys] = [0, 0]
    for (const [seq, result] of session.results) {
      if (seq <= ackedUpTo) continue
      results++
      keys += keysIn(result)
    }
    if (results >= sessionResultsMax || keys >= sessionKeysMax) return false
    return results < session.results.size || this.#evictForSpace(context, session)
  }

  /** Moves the session to the young end. Every change of a session comes through here. */
  touch(session: Session, context: CommandPosition): void {
    session.lastUsed = context
    this.#changed.add(session)
    if (session === this.#mostRecent) return
    this.#mostRecent = session
    this.#sessions.delete(session.id)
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
    if (upTo - ackedUpTo <= before) {
      // Acknowledgements mostly move by a few: ask for those, not for all that is held.
      for (let seq = ackedUpTo + 1; seq <= upTo; seq++) drop(seq)
    } else {
      for (const seq of results.keys()) if (seq <= upTo) drop(seq)
    }
    this.#results -= before - results.size
  }
}

/** What `session` answered to `seq` before: its result, or `stale_request`. */
export function storedResult(session: Session, seq: number): Result | 'stale_request' | undefined {
  if (seq > session.ackedUpTo) return session.results.get(seq)
  probe('state: a copy comes after its sender was done with it')
  return 'stale_request'
}

function newSession(id: SessionId, minKnownApplied: number, context: CommandPosition): Session {
  return {
    id,
    minKnownApplied,
    ackedUpTo: 0,
    lastUsed: context,
    results: new Map(),
    keys: 0,
    recordHash: undefined,
    pins: 0
  }
}

export interface Session {
  readonly id: SessionId
  /** Commands with a lower basis may have run before it was opened: it refuses them. */
  readonly minKnownApplied: number
  ackedUpTo: number
  lastUsed: CommandPosition
  /** By seq, in the order they came. */
  readonly results: Map<number, Result>
  /** That these tell of. */
  keys: number
  /** What of it stands in the sum: the hash of its record as last counted. */
  recordHash: ItemHash | undefined
  /** Parts and records of its transactions: it stays as long as there are any. */
  pins: number
}

const SESSION_VERSION = 1

/** How many keys a result tells of, about. */
export function keysIn(result: Result): number {
  if (result.type !== 'transacted') return 1
  return result.votes.reduce((sum, { results }) => sum + results.length + 1, 1)
}

/**
 * Layout: version u8 · floor, ackedUpTo, used index, time, number, count varints · (seq, result)…
 */
export function encodeSession(session: Session): Uint8Array {
  const { minKnownApplied, ackedUpTo, lastUsed, results } = session
  const writer = new ByteWriter(64 + results.size * 12)
  writer.u8(SESSION_VERSION).varint(minKnownApplied).varint(ackedUpTo)
  writer.varint(lastUsed.index).varint(lastUsed.time).varint(lastUsed.number).varint(results.size)
  for (const [seq, result] of results) {
    writer.varint(seq)
    writeResult(writer, result)
  }
  return stateSlab.copy(writer.finish())
}

/** Throws Malformed unless this version can read the record. */
export function decodeSession(key: Uint8Array, value: Uint8Array): Session {
  if (key.length !== 17 || key[0] !== SESSION_PREFIX[0]) throw new Malformed('not a session key')
  const reader = new ByteReader(value)
  if (reader.u8() !== SESSION_VERSION) throw new Malformed('unknown session version')
  const minKnownApplied = reader.varint()
  const ackedUpTo = reader.varint()
  const lastUsed = { index: reader.varint(), time: reader.varint(), number: reader.varint() }
  const count = reader.varint()
  const results = new Map<number, Result>()
  let keys = 0
  for (let i = 0; i < count; i++) {
    const seq = reader.varint()
    const result = readResult(reader)
    results.set(seq, result)
    keys += keysIn(result)
  }
  reader.end()
  if (results.size !== count) throw new Malformed('a result twice in one session')
  const id = hex(key.subarray(1))
  return {
    id,
    minKnownApplied,
    ackedUpTo,
    lastUsed,
    results,
    keys,
    recordHash: hashItem(key, value, 0),
    pins: 0
  }
}

/** From the records under SESSION_PREFIX, in any order. Throws Malformed. */
export function loadSessions(
  records: readonly (readonly [Uint8Array, Uint8Array])[]
): readonly Session[] {
  const sessions = records.map(([key, value]) => decodeSession(key, value))
  // The counter gives each command a number of its own, so this order is total.
  return sessions.sort((a, b) => a.lastUsed.number - b.lastUsed.number)
}

export function sessionKey(id: SessionId): Uint8Array {
  const writer = new ByteWriter(17).raw(SESSION_PREFIX)
  writeSession(writer, id)
  return stateSlab.copy(writer.finish())
}

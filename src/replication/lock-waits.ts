import { probe } from '../platform/code-probe.ts'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { type Command, encodeCommand } from '../protocol/command.ts'
import { LOCK_BATCH_MAX } from '../protocol/limits.ts'
import {
  encodeLockView,
  type LockEntryId,
  type LockExpiry,
  type LockName,
  type LockResult,
  readLockEntryId,
  readLockName
} from '../protocol/lock.ts'
import { writeResult } from '../protocol/result.ts'
import type { LockEntry, LockListener } from '../state/locks.ts'
import { keyText } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { keysUnlockedBy, ok, type ReplyContent, type Responder, rejected } from './commands.ts'
import type { HostCounts } from './ports.ts'
import type { PendingCommand } from './proposals.ts'
import type { Replica } from './replica.ts'

/** Requests of one group that wait for a grant at once. */
const WAITING_MAX = 10_000
const RETRY_LATER = { waitMs: 100 } as const
const LOST: LockResult = { type: 'lost' }
/** What a leader proposes itself has no session: it may come any number of times. */
const NO_SESSION = { session: '0'.repeat(32), seq: 0, ackedUpTo: 0, knownApplied: 0 } as const
/** Of what a leader proposes itself: whatever becomes of it, timers go on. */
const NO_RESPONDER: Responder = { respond: () => {}, isExpired: () => false }

/** Writes that wait until nobody keeps them from a key. */
interface BlockedWrites {
  readonly key: Uint8Array
  waiting: PendingCommand[]
}

const NO_WRITES: readonly PendingCommand[] = []

/** What it needs of its replica. */
type LockReplica = Pick<Replica, 'group' | 'state' | 'clock' | 'isLeader' | 'notLeader' | 'mutate'>

type LockCounts = Pick<HostCounts, 'lockGrants' | 'lockExpirations'>

/**
 * What the leader of a group does for its locks beside applying commands: it lets places expire
 * that nobody renews, and tells those who wait for a grant as soon as they have it.
 */
export class LockWaits implements LockListener {
  readonly #replica: LockReplica
  readonly #counts: LockCounts
  readonly #now: () => number
  readonly #timers = new LockTimers()
  readonly #grantWaiters = new Map<LockEntry, Responder[]>()
  /** Writes of guarded keys, by key. */
  readonly #blockedWrites = new Map<string, BlockedWrites>()
  #count = 0
  #isLeader = false
  /** Granted or ended since the last look, and somebody waits for it. */
  #changedEntries: LockEntry[] = []
  readonly #removedEntries = new WeakSet<LockEntry>()

  /** `counts`: of the node. */
  constructor(replica: LockReplica, now: () => number, counts: LockCounts) {
    this.#replica = replica
    this.#now = now
    this.#counts = counts
  }

  /** Requests that wait. */
  get count(): number {
    return this.#count
  }

  onTtlStart(lock: LockName, entry: LockEntry): void {
    if (!this.#isLeader) return
    this.#timers.start(lock, entry, this.#now())
  }

  onGrant(lock: LockName, entry: LockEntry): void {
    if (!this.#isLeader) return
    this.#counts.lockGrants++
    this.#timers.start(lock, entry, this.#now())
    if (this.#grantWaiters.has(entry)) this.#changedEntries.push(entry)
  }

  onEnd(entry: LockEntry, reason: 'released' | 'expired'): void {
    if (!this.#isLeader) return
    if (reason === 'expired') this.#counts.lockExpirations++
    this.#timers.stop(entry)
    if (!this.#grantWaiters.has(entry)) return
    this.#removedEntries.add(entry)
    this.#changedEntries.push(entry)
  }

  /** The state was opened, or another took its place. */
  attach({ locks }: Pick<StateMachine, 'locks'>): void {
    this.#timers.reset(this.#now())
    locks.listen(this)
  }

  /** Every place gets its full ttl from a new leader: it does not know when they were renewed. */
  onLeadershipChanged(): void {
    this.#isLeader = this.#replica.isLeader
    const now = this.#now()
    this.#timers.reset(now)
    this.#rejectAll(this.#replica.notLeader())
    if (!this.#isLeader) return
    for (const [lock, entry] of this.#replica.state.locks.entries()) {
      this.#timers.start(lock, entry, now)
    }
  }

  /** Has expire what nobody renewed, and lets go of who waits no more. */
  tick(): void {
    const now = this.#now()
    if (this.#count > 0) this.#dropExpired(now)
    if (!this.#isLeader) return
    const places = this.#timers.takeDue(now)
    if (places.length > 0) {
      const operation = { type: 'expire', entries: places } as const
      this.#replica.mutate(encodeCommand({ ...NO_SESSION, operation }), NO_RESPONDER)
    }
  }

  /** A write of `key` that is made again when nobody guards it, or between two who do. */
  waitForUnlock(key: Uint8Array, write: PendingCommand): void {
    if (this.#rejectIfCannotWait(write.responder)) return
    const name = keyText(key)
    const blocked = this.#blockedWrites.get(name)
    if (blocked === undefined) this.#blockedWrites.set(name, { key: key.slice(), waiting: [write] })
    else blocked.waiting.push(write)
    this.#count++
  }

  /**
   * Writes that wait for a guard which `command` ends. Right behind it, in the same entry, they
   * come before whoever is granted it next; see Locks. Else those who guard a key one after the
   * other would keep them out for ever.
   */
  takeUnblocked(command: Command): readonly PendingCommand[] {
    if (this.#blockedWrites.size === 0) return NO_WRITES
    const ended = keysUnlockedBy(this.#replica.state, command)
    const writes = ended.flatMap((key) => this.#take(keyText(key)))
    if (writes.length > 0) probe('partition: writes come between two who guard their key')
    return writes
  }

  /** Entries were applied: who was granted its lock, or lost its place, hears of it. */
  onApplied(): void {
    for (const [name, { key }] of this.#blockedWrites) {
      if (this.#replica.state.locks.pessimisticLockOn(key) !== undefined) continue
      probe('partition: a write waited for a guard')
      for (const { bytes, responder } of this.#take(name)) this.#replica.mutate(bytes, responder)
    }
    if (this.#changedEntries.length === 0) return
    const changedEntries = this.#changedEntries
    this.#changedEntries = []
    for (const entry of changedEntries) {
      const responders = this.#grantWaiters.get(entry)
      if (responders === undefined) continue
      probe('partition: a request waited for a grant')
      this.#grantWaiters.delete(entry)
      this.#count -= responders.length
      for (const responder of responders) responder.respond(this.#replyWith(this.#resultOf(entry)))
    }
  }

  /** A request `lock`: requires that the state may be read. */
  view(body: Uint8Array, responder: Responder): void {
    const name = parse(body, readLockName, responder)
    if (name === undefined) return
    const { locks, applied } = this.#replica.state
    const now = this.#now()
    const time = this.#replica.clock.peek()
    const view = locks.view(name, time, (entry) => this.#timers.remainingMs(entry, now))
    responder.respond(ok(applied.index, encodeLockView(view)))
  }

  /** A request `await-grant`: requires that the state may be read. */
  awaitGrant(body: Uint8Array, responder: Responder): void {
    const request = parse<LockEntryId>(body, readLockEntryId, responder)
    if (request === undefined) return
    const entry = this.#replica.state.locks.entry(request, request.number)
    if (entry === undefined || entry.token > 0) {
      responder.respond(this.#replyWith(this.#resultOf(entry)))
      return
    }
    if (this.#rejectIfCannotWait(responder)) return
    const responders = this.#grantWaiters.get(entry)
    if (responders === undefined) this.#grantWaiters.set(entry, [responder])
    else responders.push(responder)
    this.#count++
  }

  /** Whether nobody may wait here now, or not one more; then it was told. */
  #rejectIfCannotWait(responder: Responder): boolean {
    // What it had to wait for before came when another leads: here it would wait in vain.
    if (!this.#isLeader) {
      probe('partition: a request comes to wait where nobody leads any more')
      responder.respond(this.#replica.notLeader())
      return true
    }
    if (this.#count < WAITING_MAX) return false
    const message = `too many wait for locks of group ${this.#replica.group}`
    responder.respond(rejected('overloaded', message, RETRY_LATER))
    return true
  }

  #take(name: string): readonly PendingCommand[] {
    const { waiting } = this.#blockedWrites.get(name) ?? { waiting: NO_WRITES }
    this.#blockedWrites.delete(name)
    this.#count -= waiting.length
    return waiting
  }

  #resultOf(entry: LockEntry | undefined): LockResult {
    if (entry === undefined || this.#removedEntries.has(entry)) return LOST
    return { type: 'granted', token: entry.token, ttlMs: entry.ttlMs }
  }

  #replyWith(result: LockResult): ReplyContent {
    const writer = new ByteWriter(32)
    writeResult(writer, result)
    return ok(this.#replica.state.applied.index, writer.finish())
  }

  #dropExpired(now: number): void {
    for (const [entry, responders] of this.#grantWaiters) {
      const remaining = responders.filter((responder) => !responder.isExpired(now))
      this.#count -= responders.length - remaining.length
      if (remaining.length === 0) this.#grantWaiters.delete(entry)
      else if (remaining.length < responders.length) this.#grantWaiters.set(entry, remaining)
    }
    for (const [name, blocked] of this.#blockedWrites) {
      const before = blocked.waiting.length
      blocked.waiting = blocked.waiting.filter(({ responder }) => !responder.isExpired(now))
      this.#count -= before - blocked.waiting.length
      if (blocked.waiting.length === 0) this.#blockedWrites.delete(name)
    }
  }

  #rejectAll(answer: ReplyContent): void {
    const writes = [...this.#blockedWrites.values()].map(({ waiting }) =>
      waiting.map(({ responder }) => responder)
    )
    const all = [...this.#grantWaiters.values(), ...writes]
    this.#grantWaiters.clear()
    this.#blockedWrites.clear()
    this.#changedEntries = []
    this.#count = 0
    for (const responders of all) for (const responder of responders) responder.respond(answer)
  }
}

/** Undefined: it is garbled, and the asker was told. */
function parse<T>(
  body: Uint8Array,
  read: (reader: ByteReader) => T,
  responder: Responder
): T | undefined {
  try {
    const reader = new ByteReader(body)
    const value = read(reader)
    reader.end()
    return value
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    responder.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

interface Timer {
  readonly lock: LockName
  /** Monotonic ms. */
  dueAt: number
}

/** A place that was proposed to expire and is still there is proposed again so much later. */
const RETRY_MS = 500
/**
 * Ticks that come so much later than they should: this process stood still, and heard no renewal
 * that came meanwhile. That time counts for nobody, but for what a tick should have taken: else a
 * leader that is always late would let nothing expire.
 */
const GAP_MS_MIN = 300
const TICK_MS = 100

/**
 * A leader's timers, one for each place at a lock of its group, by the monotonic clock: it runs for
 * the place's ttl from the moment the leader saw it taken, renewed or granted.
 */
export class LockTimers {
  readonly #timers = new Map<LockEntry, Timer>()
  /** No timer is due before. */
  #earliest = Number.POSITIVE_INFINITY
  #tickedAt = Number.POSITIVE_INFINITY

  get count(): number {
    return this.#timers.size
  }

  start(lock: LockName, entry: LockEntry, now: number): void {
    const dueAt = now + entry.ttlMs
    const timer = this.#timers.get(entry)
    if (timer === undefined) this.#timers.set(entry, { lock, dueAt })
    else timer.dueAt = dueAt
    this.#earliest = Math.min(this.#earliest, dueAt)
  }

  stop(entry: LockEntry): void {
    this.#timers.delete(entry)
  }

  /** From now on `due` is called again: what was before it is no gap. */
  reset(now: number): void {
    this.#timers.clear()
    this.#earliest = Number.POSITIVE_INFINITY
    this.#tickedAt = now
  }

  remainingMs(entry: LockEntry, now: number): number {
    const dueAt = this.#timers.get(entry)?.dueAt ?? now + entry.ttlMs
    return Math.max(0, Math.ceil(dueAt - now))
  }

  /** Places whose time is over, as many as one command may be about. Call it at each tick. */
  takeDue(now: number): readonly LockExpiry[] {
    this.#skipGap(now)
    if (now < this.#earliest) return []
    const expiries: LockExpiry[] = []
    this.#earliest = Number.POSITIVE_INFINITY
    for (const [entry, timer] of this.#timers) {
      if (timer.dueAt <= now && expiries.length < LOCK_BATCH_MAX) {
        const { guard, key } = timer.lock
        const number = entry.token > 0 ? entry.token : entry.ticket
        expiries.push({ guard, key, number, renewals: entry.renewals })
        timer.dueAt = now + RETRY_MS
      }
      this.#earliest = Math.min(this.#earliest, timer.dueAt)
    }
    return expiries
  }

  #skipGap(now: number): void {
    const gap = now - this.#tickedAt
    this.#tickedAt = now
    if (gap < GAP_MS_MIN || this.#timers.size === 0) return
    probe('partition: timers of locks stood still with their leader')
    for (const timer of this.#timers.values()) timer.dueAt += gap - TICK_MS
    this.#earliest += gap - TICK_MS
  }
}

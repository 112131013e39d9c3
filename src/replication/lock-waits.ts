import { probe } from '../platform/code-probe.ts'
import type { Command } from '../protocol/command.ts'
import { groupName } from '../protocol/ids.ts'
import { LOCK_BATCH_MAX } from '../protocol/limits.ts'
import {
  encodeLockView,
  type LockExpiry,
  type LockName,
  type LockResult,
  readLockEntryId,
  readLockName
} from '../protocol/lock.ts'
import type { LockEntry, LockListener } from '../state/locks.ts'
import { keyText } from '../state/row-keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import {
  decodeOrReject,
  keysUnlockedBy,
  leaderCommand,
  ok,
  type ReplyContent,
  type Responder,
  readWhole,
  rejected,
  resultReply
} from './commands.ts'
import { type Blockage, blockageOf } from './intent-waits.ts'
import type { HostCounts } from './ports.ts'
import type { ReplicaView } from './replica-view.ts'

/** The maximum number of requests per group that wait for locks. */
const WAITING_MAX = 10_000
const RETRY_LATER = { waitMs: 100 } as const
const LOST: LockResult = { type: 'lost' }
/** Expiry commands need no reply: the timers fire again if a command is lost. */
const NO_RESPONDER: Responder = { respond: () => {}, isExpired: () => false }
const NO_WRITES: readonly PendingCommand[] = []
/** An expiry that has not taken effect is proposed again after this delay. */
const RETRY_MS = 500
/**
 * A longer gap between ticks means that the process was paused and could not receive renewals. The
 * gap counts as one TICK_MS, not as zero, so that locks still expire on a slow leader.
 */
const GAP_MS_MIN = 300
const TICK_MS = 100

interface PendingCommand {
  readonly bytes: Uint8Array
  readonly responder: Responder
}

interface BlockedWrites {
  readonly key: Uint8Array
  readonly since: number
  waiting: PendingCommand[]
}

type LockReplica = Pick<
  ReplicaView,
  'group' | 'state' | 'clock' | 'isLeader' | 'notLeader' | 'mutate'
>

type LockCounts = Pick<HostCounts, 'lockGrants' | 'lockExpirations'>

interface Timer {
  readonly lock: LockName
  /** When the timer is due, in ms on the monotonic clock. */
  dueAt: number
}

/**
 * The leader's side of a group's locks: expires queue entries that are not renewed, and holds
 * requests that wait for a grant or for the release of a pessimistic lock.
 */
export class LockWaits implements LockListener {
  readonly #replica: LockReplica
  readonly #counts: LockCounts
  readonly #now: () => number
  readonly #timers = new LockTimers()
  readonly #grantWaiters = new Map<LockEntry, Responder[]>()
  readonly #blockedWrites = new Map<string, BlockedWrites>()
  #count = 0
  #isLeader = false
  /** Lock entries granted or removed since the last `onApplied`, whose waiters need a reply. */
  #changedEntries: LockEntry[] = []
  readonly #removedEntries = new WeakSet<LockEntry>()

  constructor(replica: LockReplica, now: () => number, counts: LockCounts) {
    this.#replica = replica
    this.#now = now
    this.#counts = counts
  }

  get count(): number {
    return this.#count
  }

  remainingMs(entry: LockEntry): number {
    return this.#timers.remainingMs(entry, this.#now())
  }

  /** The writes that wait for the pessimistic lock on `key`. */
  blockedOn(key: Uint8Array): Blockage {
    return blockageOf(this.#blockedWrites.get(keyText(key)), this.#now())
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

  /** Called when the state is opened or replaced by a snapshot. */
  attach({ locks }: Pick<StateMachine, 'locks'>): void {
    this.#timers.reset(this.#now())
    locks.listen(this)
  }

  /** A new leader does not know when locks were last renewed, so it restarts every TTL. */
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

  /**
   * Drops expired requests. Proposes to expire the lock holders and waiters that were not renewed
   * in time.
   */
  tick(): void {
    const now = this.#now()
    if (this.#count > 0) this.#dropExpired(now)
    if (!this.#isLeader) return
    const entries = this.#timers.takeDue(now)
    if (entries.length > 0) {
      const operation = { type: 'expire', entries } as const
      this.#replica.mutate(leaderCommand(operation), NO_RESPONDER)
    }
  }

  waitForUnlock(key: Uint8Array, write: PendingCommand): void {
    if (this.#rejectIfCannotWait(write.responder)) return
    const name = keyText(key)
    const blocked = this.#blockedWrites.get(name)
    if (blocked === undefined)
      this.#blockedWrites.set(name, { key: key.slice(), since: this.#now(), waiting: [write] })
    else blocked.waiting.push(write)
    this.#count++
  }

  /**
   * Removes and returns the writes that wait for a pessimistic lock which `command` releases. The
   * caller proposes them right after `command`, so that later lock holders cannot starve them.
   */
  takeUnblocked(command: Command): readonly PendingCommand[] {
    if (this.#blockedWrites.size === 0) return NO_WRITES
    const ended = keysUnlockedBy(this.#replica.state, command)
    const writes = ended.flatMap((key) => this.#take(keyText(key)))
    if (writes.length > 0)
      probe('replication: writes run between two holders of a pessimistic lock')
    return writes
  }

  /**
   * Retries the writes whose keys are no longer locked. Then replies to the waiters that got their
   * lock or were removed from its queue.
   */
  onApplied(): void {
    for (const [name, { key }] of this.#blockedWrites) {
      if (this.#replica.state.locks.pessimisticLockOn(key) !== undefined) continue
      probe('replication: a write resumes after a pessimistic lock')
      for (const { bytes, responder } of this.#take(name)) this.#replica.mutate(bytes, responder)
    }
    if (this.#changedEntries.length === 0) return
    const changedEntries = this.#changedEntries
    this.#changedEntries = []
    for (const entry of changedEntries) {
      const responders = this.#grantWaiters.get(entry)
      if (responders === undefined) continue
      probe('replication: a request waits for a lock grant')
      this.#grantWaiters.delete(entry)
      this.#count -= responders.length
      for (const responder of responders) responder.respond(this.#grantReply(entry))
    }
  }

  /** Serves a `lock` request. Leadership must have been confirmed. */
  view(body: Uint8Array, responder: Responder): void {
    const name = decodeOrReject(body, (bytes) => readWhole(bytes, readLockName), responder)
    if (name === undefined) return
    const { locks, applied } = this.#replica.state
    const now = this.#now()
    const time = this.#replica.clock.peek()
    const view = locks.view(name, time, (entry) => this.#timers.remainingMs(entry, now))
    responder.respond(ok(applied.index, encodeLockView(view)))
  }

  /** Serves an `await-grant` request. Leadership must have been confirmed. */
  awaitGrant(body: Uint8Array, responder: Responder): void {
    const request = decodeOrReject(body, (bytes) => readWhole(bytes, readLockEntryId), responder)
    if (request === undefined) return
    const entry = this.#replica.state.locks.entry(request, request.number)
    if (entry === undefined || entry.token > 0) {
      responder.respond(this.#grantReply(entry))
      return
    }
    if (this.#rejectIfCannotWait(responder)) return
    const responders = this.#grantWaiters.get(entry)
    if (responders === undefined) this.#grantWaiters.set(entry, [responder])
    else responders.push(responder)
    this.#count++
  }

  #rejectIfCannotWait(responder: Responder): boolean {
    // Leadership may have changed while the request waited for something else.
    if (!this.#isLeader) {
      probe('replication: a lock wait reaches a former leader')
      responder.respond(this.#replica.notLeader())
      return true
    }
    if (this.#count < WAITING_MAX) return false
    const message =
      `${groupName(this.#replica.group)} has reached its limit of ${WAITING_MAX} requests ` +
      'that wait for locks'
    responder.respond(rejected('overloaded', message, RETRY_LATER))
    return true
  }

  #take(name: string): readonly PendingCommand[] {
    const { waiting } = this.#blockedWrites.get(name) ?? { waiting: NO_WRITES }
    this.#blockedWrites.delete(name)
    this.#count -= waiting.length
    return waiting
  }

  #grantReply(entry: LockEntry | undefined): ReplyContent {
    const { index } = this.#replica.state.applied
    if (entry === undefined || this.#removedEntries.has(entry)) return resultReply(index, LOST)
    return resultReply(index, { type: 'granted', token: entry.token, ttlMs: entry.ttlMs })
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

  #rejectAll(reply: ReplyContent): void {
    const writes = [...this.#blockedWrites.values()].map(({ waiting }) =>
      waiting.map(({ responder }) => responder)
    )
    const all = [...this.#grantWaiters.values(), ...writes]
    this.#grantWaiters.clear()
    this.#blockedWrites.clear()
    this.#changedEntries = []
    this.#count = 0
    for (const responders of all) for (const responder of responders) responder.respond(reply)
  }
}

/** One timer per lock queue entry. It restarts when the entry is created, renewed or granted. */
export class LockTimers {
  readonly #timers = new Map<LockEntry, Timer>()
  /** No timer is due before this time. */
  #earliest = Number.POSITIVE_INFINITY
  #tickedAt = Number.POSITIVE_INFINITY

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

  reset(now: number): void {
    this.#timers.clear()
    this.#earliest = Number.POSITIVE_INFINITY
    this.#tickedAt = now
  }

  remainingMs(entry: LockEntry, now: number): number {
    const dueAt = this.#timers.get(entry)?.dueAt ?? now + entry.ttlMs
    return Math.max(0, Math.ceil(dueAt - now))
  }

  /**
   * Returns the lock holders and waiters whose TTL has run out, as many as fit into one command.
   * Call at every tick.
   */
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
    probe('replication: lock timers are extended after a pause')
    for (const timer of this.#timers.values()) timer.dueAt += gap - TICK_MS
    this.#earliest += gap - TICK_MS
  }
}

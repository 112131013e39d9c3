import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { Holdings } from '../../../base/protocol/access/holdings.ts'
import { ByteReader, ByteWriter, Malformed } from '../../../base/protocol/bytes.ts'
import type {
  Granted,
  LockCheckpoint,
  LockExpiry,
  LockHolder,
  LockName,
  LockOperation,
  LockResult,
  LockView,
  Renewal,
  RenewalStatus
} from '../../../base/protocol/commands/lock.ts'
import { SEMAPHORE_LIMIT } from '../../../base/protocol/commands/lock.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { LOCK_OWNER_BYTES_MAX, PRINCIPAL_LENGTH_MAX } from '../../../base/protocol/limits.ts'
import type { CommandPosition } from '../keys/keys.ts'
import type { MultisetHash } from '../rows/multiset-hash.ts'
import { lockKey, lockNameOf, lockText } from '../rows/row-keys.ts'
import { HashedRows, type Row, type Table } from '../rows/rows.ts'
import type { Leases } from './leases.ts'

type Acquire = Extract<LockOperation, { readonly type: 'acquire' }>

/** All replicas must use the same limits; see StateLimits. */
export interface LockLimits {
  /** The maximum number of holders and waiters of one lock. */
  readonly entriesPerLockMax: number
  /** The maximum number of holders and waiters of all locks in the group. */
  readonly lockEntriesMax: number
  /** How many free locks are retained, so that their last token can still be read. */
  readonly freeLocksMax: number
}

export const LOCK_LIMITS: LockLimits = {
  entriesPerLockMax: 1_024,
  lockEntriesMax: 20_000,
  freeLocksMax: 1_000
}

export interface LockedKey {
  readonly lockedKey: Uint8Array
}

/** Lets the leader run TTL timers and answer waiting requests. */
export interface LockListener {
  /** Called when a waiter is queued, or a holder or waiter renews. */
  onTtlStart(lock: LockName, entry: LockEntry): void
  /** Called after a checkpoint. `listen` also calls it for all existing holders and waiters. */
  onTtlResume(lock: LockName, entry: LockEntry): void
  onGrant(lock: LockName, entry: LockEntry): void
  onEnd(entry: LockEntry, why: 'released' | 'expired'): void
}

const LOST = { type: 'lost' } as const
const QUEUE_FULL: LockResult = { type: 'full' }
const RELEASED: LockResult = { type: 'released' }

/** A holder or waiter of a lock. A waiter keeps the same object when it becomes a holder. */
export interface LockEntry {
  /** Identifies the waiter: the group's counter value at its `acquire` command. */
  readonly ticket: number
  /** The fencing token, or 0 while waiting. */
  token: number
  readonly shared: boolean
  /** Set for a semaphore. All shared holders and waiters of a lock have the same limit. */
  readonly limit?: number | undefined
  readonly owner: string
  readonly principal?: string
  ttlMs: number
  renewals: number
  /** How much of the TTL was left at the last checkpoint; undefined if renewed since. */
  remainingMs?: number | undefined
  /** See LockEnd. */
  endsAt?: number | undefined
  /** When the lock was granted or, for a waiter, requested (group time). */
  since: number
}

export interface LockRecord extends LockName {
  /** The lock's Map key, from `lockText`. */
  readonly name: string
  /** The token of the latest grant, or 0 before the first. */
  token: number
  /** The counter value at which the lock became free, or 0 while it is held. */
  freed: number
  /** In grant order. */
  readonly holders: LockEntry[]
  /** First come, first served. */
  readonly queue: LockEntry[]
}

const VERSION = 1
const SHARED = 1
const HAS_CHECKPOINT = 2
const HAS_LIMIT = 4
const HAS_PRINCIPAL = 8
const HAS_END = 16
/** A record with more holders and waiters than this is corrupt. */
const STORED_ENTRIES_MAX = 100_000

/**
 * The holders and waiters of all locks in one group. They are identified by values of the group's
 * counter, not by sessions, so a token works through any client or node. No clock is read here: the
 * leader measures TTLs and proposes `expire`. Invariant: a lock has at most one exclusive holder,
 * or shared ones up to their limit. It has waiters only while it is held, and the first waiter
 * conflicts with the holders.
 */
export class Locks {
  /** The holders and waiters that have a principal. */
  readonly byPrincipal = new Holdings()
  readonly #limits: LockLimits
  readonly #nextNumber: () => number
  readonly #leases: Leases
  readonly #locks = new Map<string, LockRecord>()
  /** Free locks, in the order in which they were freed. */
  readonly #free = new Map<string, LockRecord>()
  readonly #rows = new HashedRows<LockRecord>(lockRow)
  #listener: LockListener | undefined
  /** The number of held pessimistic locks. While it is 0, writes skip the lock lookup. */
  #pessimisticLocks = 0
  /**
   * The value of the group's counter before the log entry now being applied. Higher tokens were
   * granted by this entry.
   */
  #lastToken = Number.POSITIVE_INFINITY
  #holders = 0
  #waiters = 0

  /** `nextNumber` takes a value from the group's counter. Throws Malformed on invalid rows. */
  constructor(limits: LockLimits, rows: readonly Row[], nextNumber: () => number, leases: Leases) {
    this.#leases = leases
    this.#limits = limits
    this.#nextNumber = nextNumber
    const locks = rows.map(([key, value]) => decodeLock(key, value))
    for (const [i, { name }] of locks.entries()) this.#rows.markStored(name, rows[i] as Row)
    for (const lock of locks.sort((a, b) => a.freed - b.freed)) {
      this.#locks.set(lock.name, lock)
      if (lock.freed > 0) this.#free.set(lock.name, lock)
      if (lock.isInternal && lock.freed === 0) this.#pessimisticLocks++
      this.#holders += lock.holders.length
      this.#waiters += lock.queue.length
    }
    for (const [, entry] of this.entries()) this.#count(entry, 1)
  }

  get counts(): { readonly holders: number; readonly waiters: number } {
    return { holders: this.#holders, waiters: this.#waiters }
  }

  /** Whether any lock is held or has been. If not, no key can be leased. */
  get wasUsed(): boolean {
    return this.#locks.size > 0
  }

  listen(listener: LockListener): void {
    this.#listener = listener
    for (const [lock, entry] of this.entries()) listener.onTtlResume(lock, entry)
  }

  /** Returns all locks, including the free ones that are kept for their last token. */
  all(): Iterable<LockRecord> {
    return this.#locks.values()
  }

  *entries(): Iterable<readonly [LockRecord, LockEntry]> {
    for (const lock of this.#locks.values()) {
      for (const entry of lock.holders) yield [lock, entry]
      for (const entry of lock.queue) yield [lock, entry]
    }
  }

  isHeld(lock: LockName, token: number): boolean {
    return this.#find(lock)?.holders.some((entry) => entry.token === token) ?? false
  }

  hasHolders(lock: LockName): boolean {
    return (this.#find(lock)?.holders.length ?? 0) > 0
  }

  get hasLoggedLocks(): boolean {
    return this.#pessimisticLocks > 0
  }

  /**
   * Call before the commands of a log entry, with the group's counter. A pessimistic lock granted
   * in this entry blocks writes only from the next entry on. This lets waiting writes run when the
   * lock passes from one holder to the next.
   */
  beginEntry(counter: number): void {
    this.#lastToken = counter
  }

  endEntry(): void {
    this.#lastToken = Number.POSITIVE_INFINITY
  }

  loggedLockOn(key: Uint8Array): LockedKey | undefined {
    if (this.#pessimisticLocks === 0) return undefined
    const lock = this.#find({ isInternal: true, key })
    const isLocked = lock?.holders.some(({ token }) => token <= this.#lastToken) ?? false
    return isLocked && lock !== undefined ? { lockedKey: lock.key } : undefined
  }

  /** Finds a holder or waiter by its fencing token or its queue ticket. */
  entry(lock: LockName, number: number): LockEntry | undefined {
    const found = this.#find(lock)
    if (found === undefined) return undefined
    return holderOf(found, number) ?? found.queue.find(({ ticket }) => ticket === number)
  }

  /** Describes the lock for a client. `remainingMs` must return the remaining TTL of an entry. */
  view(lock: LockName, time: number, remainingMs: (entry: LockEntry) => number): LockView {
    const found = this.#find(lock)
    if (found === undefined) return { token: 0, waiters: 0, holders: 0 }
    const { token, holders, queue } = found
    const counts = { token, waiters: queue.length, holders: holders.length }
    const [first] = holders
    if (first === undefined) return counts
    const { shared, limit } = first
    const mode = limit === undefined ? { shared } : { shared, limit }
    const held = { ...firstHolder(found, time), token: first.token, ...mode }
    return { ...counts, held: { ...held, expiresInMs: remainingMs(first) } }
  }

  acquire(request: Acquire, { number, time }: CommandPosition): Result {
    const { shared, limit } = request
    const found = this.#find(request)
    const refusal = found !== undefined && shared ? limitConflict(found, limit) : undefined
    if (refusal !== undefined) return refusal
    const isFree = found === undefined || canAcquireNow(found, shared)
    if (found !== undefined && !isFree && !request.wait) {
      return { type: 'locked', holder: firstHolder(found, time) }
    }
    if (this.#isFull(found)) return QUEUE_FULL
    const lock = found ?? this.#create(request)
    const { owner, ttlMs, principal, endsAt } = request
    const mode = limit === undefined ? { shared } : { shared, limit }
    const names = principal === undefined ? { owner } : { owner, principal }
    const lease = { ttlMs, renewals: 0, since: time, ...(endsAt !== undefined && { endsAt }) }
    const entry = { ticket: number, token: 0, ...mode, ...names, ...lease }
    this.#count(entry, 1)
    if (isFree) return this.#grant(lock, entry, time)
    lock.queue.push(entry)
    this.#waiters++
    this.#restartTtl(lock, entry)
    const ahead = lock.queue.length - 1
    return { type: 'waiting', ticket: number, ahead, holder: firstHolder(lock, time) }
  }

  renew(entries: readonly Renewal[], { time }: CommandPosition): LockResult {
    return { type: 'renewed', statuses: entries.map((entry) => this.#renew(entry, time)) }
  }

  /** Renews the holder or waiter that an earlier `acquire` has left, if that still exists. */
  takeOver({ key, isInternal, endsAt }: Acquire, earlier: Result, at: CommandPosition): boolean {
    if (earlier.type !== 'granted' && earlier.type !== 'waiting') return false
    const number = earlier.type === 'granted' ? earlier.token : earlier.ticket
    return this.#renew({ key, isInternal, number, endsAt }, at.time) !== LOST
  }

  /** The caller must ensure that no prepared transaction relies on the lock. */
  release(name: LockName, token: number, { time }: CommandPosition): LockResult {
    const lock = this.#find(name)
    const entry = lock?.holders.find((one) => one.token === token)
    if (lock === undefined || entry === undefined) return LOST
    this.#end(lock, entry, time, 'released')
    return RELEASED
  }

  /**
   * Releases the exclusive pessimistic lock of a transaction that has just committed. Shared locks
   * are released explicitly by each holder.
   */
  releaseAfterCommit(name: LockName, { time }: CommandPosition): void {
    const lock = this.#find(name)
    const [entry] = lock?.holders ?? []
    if (lock !== undefined && entry?.shared === false) this.#end(lock, entry, time, 'released')
  }

  leave(name: LockName, ticket: number, { time }: CommandPosition): LockResult {
    const lock = this.#find(name)
    if (lock === undefined) return LOST
    const granted = holderOf(lock, ticket)
    if (granted !== undefined) {
      probe('state: a lock is granted before its waiter leaves')
      return grantOf(granted, time)
    }
    const entry = lock.queue.find((one) => one.ticket === ticket)
    if (entry === undefined) return LOST
    const holder = firstHolder(lock, time)
    this.#end(lock, entry, time, 'released')
    return { type: 'left', holder }
  }

  /**
   * Removes a holder or waiter, unless it has renewed since the leader proposed the expiry. The
   * caller must ensure that no prepared transaction relies on the lock.
   */
  expire(expiry: LockExpiry, { time }: CommandPosition): void {
    const lock = this.#find(expiry)
    const { number, renewals } = expiry
    const entry = lock && numberedEntry(lock, number)
    if (lock === undefined || entry === undefined) return
    if (entry.renewals !== renewals) {
      probe('state: a lock is renewed before it expires')
      return
    }
    if (entry.token > 0) probe('state: a lock expires')
    else probe('state: a waiter expires')
    this.#end(lock, entry, time, 'expired')
  }

  /** Stores the remaining TTL of a holder or waiter, unless it has renewed in the meantime. */
  checkpoint(checkpoint: LockCheckpoint): void {
    const lock = this.#find(checkpoint)
    const entry = lock && numberedEntry(lock, checkpoint.number)
    if (lock === undefined || entry?.renewals !== checkpoint.renewals) return
    probe('state: the remaining TTL of a lock is stored')
    entry.remainingMs = checkpoint.remainingMs
    this.#rows.markChanged(lock.name, lock)
    this.#listener?.onTtlResume(lock, entry)
  }

  /** Drops all locks with their queues and leased keys, which invalidates all tokens. */
  clear(): void {
    for (const [, { token }] of this.entries()) if (token > 0) this.#leases.onGrantEnd(token)
    for (const name of this.#locks.keys()) this.#rows.markChanged(name, undefined)
    this.#locks.clear()
    this.#free.clear()
    this.byPrincipal.clear()
    this.#pessimisticLocks = 0
    this.#holders = 0
    this.#waiters = 0
  }

  flush(table: Table): void {
    this.#rows.flush(table)
  }

  hash(): MultisetHash {
    return this.#rows.hash()
  }

  #find(lock: LockName): LockRecord | undefined {
    return this.#locks.size === 0 ? undefined : this.#locks.get(lockText(lock))
  }

  #create({ isInternal, key }: LockName): LockRecord {
    // A lock can last for long, so it must not keep a block of a slab alive.
    const own = { isInternal, key: new Uint8Array(key) }
    const name = lockText(own)
    const lock = { ...own, name, token: 0, freed: 0, holders: [], queue: [] }
    this.#locks.set(name, lock)
    return lock
  }

  #count({ principal }: LockEntry, change: 1 | -1): void {
    if (principal !== undefined) this.byPrincipal.add(principal, change)
  }

  #isFull(lock: LockRecord | undefined): boolean {
    const { entriesPerLockMax, lockEntriesMax } = this.#limits
    if (this.#holders + this.#waiters >= lockEntriesMax) return true
    return lock !== undefined && lock.holders.length + lock.queue.length >= entriesPerLockMax
  }

  #renew({ number, ttlMs, checksKey, endsAt, ...name }: Renewal, time: number): RenewalStatus {
    const lock = this.#find(name)
    if (lock === undefined) return LOST
    const holder = holderOf(lock, number)
    const ahead = holder === undefined ? lock.queue.findIndex((one) => one.ticket === number) : 0
    const entry = holder ?? lock.queue[ahead]
    if (entry === undefined) return LOST
    entry.renewals++
    if (entry.remainingMs !== undefined) entry.remainingMs = undefined
    if (ttlMs !== undefined) entry.ttlMs = ttlMs
    if (endsAt !== undefined) entry.endsAt = Math.max(endsAt, entry.endsAt ?? 0)
    else if (entry.endsAt !== undefined && number === entry.token) entry.endsAt = undefined
    this.#restartTtl(lock, entry)
    if (holder === undefined) return { type: 'queued', ahead }
    if (holder.token !== number) return grantOf(holder, time)
    const isKeyUnleased = checksKey && !this.#leases.has(number, lock.key)
    const lease = endsAt !== undefined && { ttlMs: grantOf(holder, time).ttlMs }
    return { type: 'held', ...(isKeyUnleased && { isKeyUnleased }), ...lease }
  }

  #grant(lock: LockRecord, entry: LockEntry, time: number): Granted {
    const token = this.#nextNumber()
    assert(token > lock.token, `token ${token} is not above the previous token ${lock.token}`)
    if (lock.freed > 0) this.#free.delete(lock.name)
    if (lock.isInternal && lock.holders.length === 0) this.#pessimisticLocks++
    lock.freed = 0
    lock.token = token
    entry.token = token
    entry.since = time
    lock.holders.push(entry)
    this.#holders++
    this.#rows.markChanged(lock.name, lock)
    this.#listener?.onGrant(lock, entry)
    return grantOf(entry, time)
  }

  #end(lock: LockRecord, entry: LockEntry, time: number, why: 'released' | 'expired'): void {
    this.#count(entry, -1)
    if (entry.token > 0) {
      lock.holders.splice(lock.holders.indexOf(entry), 1)
      this.#holders--
      if (lock.isInternal && lock.holders.length === 0) this.#pessimisticLocks--
      if (!lock.isInternal) this.#leases.onGrantEnd(entry.token)
    } else {
      lock.queue.splice(lock.queue.indexOf(entry), 1)
      this.#waiters--
    }
    this.#rows.markChanged(lock.name, lock)
    this.#listener?.onEnd(entry, why)
    for (;;) {
      const [next] = lock.queue
      if (next === undefined || !isGrantable(lock, next.shared)) break
      lock.queue.shift()
      this.#waiters--
      this.#grant(lock, next, time)
    }
    if (lock.holders.length === 0) this.#markFree(lock)
  }

  #markFree(lock: LockRecord): void {
    lock.freed = this.#nextNumber()
    this.#free.set(lock.name, lock)
    if (this.#free.size <= this.#limits.freeLocksMax) return
    const [oldest] = this.#free.values()
    assert(oldest !== undefined, 'the list of free locks is empty')
    this.#free.delete(oldest.name)
    this.#locks.delete(oldest.name)
    this.#rows.markChanged(oldest.name, undefined)
  }

  #restartTtl(lock: LockRecord, entry: LockEntry): void {
    this.#rows.markChanged(lock.name, lock)
    this.#listener?.onTtlStart(lock, entry)
  }
}

function isGrantable({ holders }: LockRecord, shared: boolean): boolean {
  const [first] = holders
  if (first?.limit !== undefined && holders.length >= first.limit) return false
  return first === undefined || (shared && first.shared)
}

/** Refuses a shared request whose limit differs from that of the shared holders and waiters. */
function limitConflict(lock: LockRecord, limit: number | undefined): Result | undefined {
  const other = lock.holders.find((one) => one.shared) ?? lock.queue.find((one) => one.shared)
  if (other === undefined || other.limit === limit) return undefined
  const describe = (one: number | undefined) => (one === undefined ? 'no limit' : `limit ${one}`)
  const reason =
    `the lock is in use with ${describe(other.limit)}, but the request has ` +
    `${describe(limit)}; all its holders and waiters must have the same limit`
  return { type: 'refused', reason }
}

/** Whether a new request gets the lock immediately. It must not overtake waiters. */
function canAcquireNow(lock: LockRecord, shared: boolean): boolean {
  return lock.queue.length === 0 && isGrantable(lock, shared)
}

/** Finds a holder by its fencing token, or by the ticket that it got when it requested the lock. */
function holderOf({ holders }: LockRecord, number: number): LockEntry | undefined {
  return holders.find(({ token, ticket }) => token === number || ticket === number)
}

/** Finds a holder by its fencing token, or a waiter by its ticket. */
function numberedEntry({ holders, queue }: LockRecord, number: number): LockEntry | undefined {
  return (
    holders.find(({ token }) => token === number) ?? queue.find(({ ticket }) => ticket === number)
  )
}

/** `time` is the group time. */
export function grantOf({ token, ttlMs, endsAt = Infinity }: LockEntry, time: number): Granted {
  return { type: 'granted', token, ttlMs: Math.max(0, Math.min(ttlMs, endsAt - time)) }
}

/** Requires: the lock is held. */
function firstHolder({ holders }: LockRecord, time: number): LockHolder {
  const { owner, since } = holders[0] as LockEntry
  return { owner, heldMs: Math.max(0, time - since) }
}

/**
 * Layout: version u8 · token, freed, holder count, waiter count varints · entries.
 * Entry: flags u8 · ticket, token, ttlMs, renewals, since varints · owner with its length ·
 * [principal with its length] · [endsAt varint] · [remainingMs varint] · [limit varint].
 * Written by hand: a layout takes almost twice as long.
 */
function lockRow(lock: LockRecord): Row {
  const { token, freed, holders, queue } = lock
  const writer = new ByteWriter(32 + (holders.length + queue.length) * 48)
  writer.u8(VERSION).varint(token).varint(freed).varint(holders.length).varint(queue.length)
  for (const entry of holders) writeEntry(writer, entry)
  for (const entry of queue) writeEntry(writer, entry)
  return [lockKey(lock), stateSlab.copy(writer.finish())]
}

export function decodeLock(key: Uint8Array, value: Uint8Array): LockRecord {
  const name = lockNameOf(key)
  const reader = new ByteReader(value)
  if (reader.u8() !== VERSION) throw new Malformed('unknown version of a lock')
  const [token, freed] = [reader.varint(), reader.varint()]
  const [held, waiting] = [reader.varint(), reader.varint()]
  if (held + waiting > STORED_ENTRIES_MAX) throw new Malformed('the lock has too many entries')
  const entries = Array.from({ length: held + waiting }, () => readEntry(reader))
  reader.end()
  const holders = entries.slice(0, held)
  const queue = entries.slice(held)
  const lock = { ...name, name: lockText(name), token, freed, holders, queue }
  checkLock(lock)
  return lock
}

/** Throws Malformed if the lock's fields contradict each other. */
function checkLock({ token, freed, holders, queue }: LockRecord): void {
  if (holders.length === 0 ? freed === 0 || queue.length > 0 : freed !== 0) {
    throw new Malformed('the "freed" field of a lock contradicts its holders or waiters')
  }
  if (holders.length > 1 && !holders.every(({ shared }) => shared)) {
    throw new Malformed('an exclusive lock has several holders')
  }
  if (holders.some(({ limit }) => limit !== undefined && holders.length > limit)) {
    throw new Malformed('a semaphore has more holders than its limit')
  }
  if (!holders.every((entry) => entry.token > 0 && entry.token <= token)) {
    throw new Malformed('a lock holder has a token that was never granted')
  }
  if (!queue.every((entry) => entry.token === 0)) throw new Malformed('a lock waiter has a token')
  const tickets = queue.map(({ ticket }) => ticket)
  if (tickets.some((ticket, i) => i > 0 && ticket <= (tickets[i - 1] as number))) {
    throw new Malformed('the queue of a lock is not ordered by ticket')
  }
}

function writeEntry(writer: ByteWriter, entry: LockEntry): void {
  const { ticket, token, ttlMs, renewals, since, owner, principal, remainingMs, limit } = entry
  const { endsAt } = entry
  const mode =
    (entry.shared ? SHARED : 0) |
    (limit === undefined ? 0 : HAS_LIMIT) |
    (principal === undefined ? 0 : HAS_PRINCIPAL) |
    (endsAt === undefined ? 0 : HAS_END)
  writer
    .u8(mode | (remainingMs === undefined ? 0 : HAS_CHECKPOINT))
    .varint(ticket)
    .varint(token)
    .varint(ttlMs)
  writer.varint(renewals).varint(since).text(owner)
  if (principal !== undefined) writer.text(principal)
  if (endsAt !== undefined) writer.varint(endsAt)
  if (remainingMs !== undefined) writer.varint(remainingMs)
  if (limit !== undefined) writer.varint(limit)
}

function readEntry(reader: ByteReader): LockEntry {
  const flags = reader.flags(SHARED | HAS_CHECKPOINT | HAS_LIMIT | HAS_PRINCIPAL | HAS_END)
  const entry = {
    shared: (flags & SHARED) !== 0,
    ticket: reader.varint(),
    token: reader.varint(),
    ttlMs: reader.varint(),
    renewals: reader.varint(),
    since: reader.varint(),
    owner: reader.text(LOCK_OWNER_BYTES_MAX),
    ...((flags & HAS_PRINCIPAL) !== 0 && { principal: reader.text(PRINCIPAL_LENGTH_MAX) }),
    ...((flags & HAS_END) !== 0 && { endsAt: reader.varint() })
  }
  const stored = flags & HAS_CHECKPOINT ? { ...entry, remainingMs: reader.varint() } : entry
  return flags & HAS_LIMIT ? { ...stored, limit: SEMAPHORE_LIMIT.read(reader) } : stored
}

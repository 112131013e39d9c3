import { assert } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { LOCK_OWNER_BYTES_MAX } from '../protocol/limits.ts'
import type {
  Granted,
  LockExpiry,
  LockHolder,
  LockName,
  LockOperation,
  LockResult,
  LockView,
  Renewal,
  RenewalStatus
} from '../protocol/lock.ts'
import { stateSlab } from '../protocol/slab.ts'
import type { CommandPosition } from './keys.ts'
import type { MultisetHash } from './multiset-hash.ts'
import { lockKey, lockNameOf, lockText } from './row-keys.ts'
import { HashedRows, type Row, type Table } from './rows.ts'

type Acquire = Extract<LockOperation, { readonly type: 'acquire' }>

/** Part of what a command means: equal on all replicas of a group, for ever. */
export interface LockLimits {
  /** Holders and waiters of one lock. */
  readonly entriesPerLockMax: number
  /** Of all locks together. */
  readonly lockEntriesMax: number
  /** Locks that nobody holds and whose last token is remembered. */
  readonly freeLocksMax: number
}

export const LOCK_LIMITS: LockLimits = {
  entriesPerLockMax: 1_024,
  lockEntriesMax: 20_000,
  freeLocksMax: 1_000
}

/** Somebody holds the guard of this key: others wait before they change it, or rely on it. */
export interface LockedKey {
  readonly lockedKey: Uint8Array
}

/** Hears of places as commands change them: for timers, and for those who wait for their turn. */
export interface LockListener {
  /** Its time begins anew: it was taken, or renewed, or is there already. */
  onTtlStart(lock: LockName, entry: LockEntry): void
  /** So does the time of a place that was granted, at once or after waiting. */
  onGrant(lock: LockName, entry: LockEntry): void
  onEnd(entry: LockEntry, why: 'released' | 'expired'): void
}

const LOST = { type: 'lost' } as const
const QUEUE_FULL: LockResult = { type: 'full' }
const RELEASED: LockResult = { type: 'released' }

/**
 * The locks of one group (docs/locks.md): who holds them and who waits. All of it is replicated
 * state, and no clock is read here.
 *
 * Invariant: a lock has one holder, or several who share it, or none; it has waiters only while it
 * is held, and the first of them could not be granted beside the holders.
 */
export class Locks {
  readonly #limits: LockLimits
  readonly #nextNumber: () => number
  readonly #locks = new Map<string, LockRecord>()
  /** Those nobody holds, in the order in which they came free. */
  readonly #free = new Map<string, LockRecord>()
  readonly #rows = new HashedRows<LockRecord>(lockRow)
  #listener: LockListener | undefined
  /** Guards that are held: mostly there are none, and no write has to ask. */
  #pessimisticLocks = 0
  /** Tokens above it are given by the entry that is applied now. */
  #lastToken = Number.POSITIVE_INFINITY
  #holders = 0
  #waiters = 0

  /** `draw`: the next number of the counter. Throws Malformed unless `rows` are locks. */
  constructor(limits: LockLimits, rows: readonly Row[], nextNumber: () => number) {
    this.#limits = limits
    this.#nextNumber = nextNumber
    const locks = rows.map(([key, value]) => decodeLock(key, value))
    for (const [i, { name }] of locks.entries()) this.#rows.markStored(name, rows[i] as Row)
    for (const lock of locks.sort((a, b) => a.freed - b.freed)) {
      this.#locks.set(lock.name, lock)
      if (lock.freed > 0) this.#free.set(lock.name, lock)
      if (lock.guard && lock.freed === 0) this.#pessimisticLocks++
      this.#holders += lock.holders.length
      this.#waiters += lock.queue.length
    }
  }

  get counts(): { readonly holders: number; readonly waiters: number } {
    return { holders: this.#holders, waiters: this.#waiters }
  }

  /** The one who hears from now on; it hears of all places that there are. */
  listen(listener: LockListener): void {
    this.#listener = listener
    for (const [lock, entry] of this.entries()) listener.onTtlStart(lock, entry)
  }

  /** All places, with their locks. */
  *entries(): Iterable<readonly [LockRecord, LockEntry]> {
    for (const lock of this.#locks.values()) {
      for (const entry of lock.holders) yield [lock, entry]
      for (const entry of lock.queue) yield [lock, entry]
    }
  }

  /** Whether the lock is held with this token. */
  isHeld(lock: LockName, token: number): boolean {
    return this.#find(lock)?.holders.some((entry) => entry.token === token) ?? false
  }

  get hasPessimisticLocks(): boolean {
    return this.#pessimisticLocks > 0
  }

  /**
   * `run` applies an entry, before which `counter` was the latest number. Whom it grants a guard
   * has the key to himself from the next one on: so writes that wait for it come between two who
   * do.
   */
  duringEntry<T>(counter: number, run: () => T): T {
    this.#lastToken = counter
    const result = run()
    this.#lastToken = Number.POSITIVE_INFINITY
    return result
  }

  /** Undefined: nobody keeps others from `key`. */
  pessimisticLockOn(key: Uint8Array): LockedKey | undefined {
    if (this.#pessimisticLocks === 0) return undefined
    const lock = this.#find({ guard: true, key })
    const isLocked = lock?.holders.some(({ token }) => token <= this.#lastToken) ?? false
    return isLocked && lock !== undefined ? { lockedKey: lock.key } : undefined
  }

  /** The place that goes by this token or ticket. */
  entry(lock: LockName, number: number): LockEntry | undefined {
    const found = this.#find(lock)
    if (found === undefined) return undefined
    return holderOf(found, number) ?? found.queue.find(({ ticket }) => ticket === number)
  }

  /** `leftMs`: of the first holder's ttl. */
  view(lock: LockName, time: number, remainingMs: (entry: LockEntry) => number): LockView {
    const found = this.#find(lock)
    if (found === undefined) return { token: 0, waiters: 0, holders: 0 }
    const { token, holders, queue } = found
    const counts = { token, waiters: queue.length, holders: holders.length }
    const [first] = holders
    if (first === undefined) return counts
    const { shared } = first
    const held = { ...firstHolder(found, time), token: first.token, shared }
    return { ...counts, held: { ...held, expiresInMs: remainingMs(first) } }
  }

  acquire(request: Acquire, { number, time }: CommandPosition): LockResult {
    const { shared } = request
    const found = this.#find(request)
    const isFree = found === undefined || canAcquireNow(found, shared)
    if (found !== undefined && !isFree && !request.wait) {
      return { type: 'locked', holder: firstHolder(found, time) }
    }
    if (this.#isFull(found)) return QUEUE_FULL
    const lock = found ?? this.#create(request)
    const { owner, ttlMs } = request
    const entry = { ticket: number, token: 0, shared, owner, ttlMs, renewals: 0, since: time }
    if (isFree) return this.#grant(lock, entry, time)
    lock.queue.push(entry)
    this.#waiters++
    this.#restartTtl(lock, entry)
    const ahead = lock.queue.length - 1
    return { type: 'waiting', ticket: number, ahead, holder: firstHolder(lock, time) }
  }

  renew(entries: readonly Renewal[]): LockResult {
    return { type: 'renewed', statuses: entries.map((entry) => this.#renew(entry)) }
  }

  /** Requires: no transaction relies on it. */
  release(name: LockName, token: number, { time }: CommandPosition): LockResult {
    const lock = this.#find(name)
    const entry = lock?.holders.find((one) => one.token === token)
    if (lock === undefined || entry === undefined) return LOST
    this.#end(lock, entry, time, 'released')
    return RELEASED
  }

  /**
   * What a guard was for is done: the next one has it. One that is shared is released by each.
   * Requires: its holder did it, and no transaction relies on it any more.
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
      return grantOf(granted)
    }
    const entry = lock.queue.find((one) => one.ticket === ticket)
    if (entry === undefined) return LOST
    const holder = firstHolder(lock, time)
    this.#end(lock, entry, time, 'released')
    return { type: 'left', holder }
  }

  /** The place is gone, unless it was renewed since. Requires: no transaction relies on it. */
  expire(expiry: LockExpiry, { time }: CommandPosition): void {
    const lock = this.#find(expiry)
    const { number, renewals } = expiry
    const entry =
      lock?.holders.find(({ token }) => token === number) ??
      lock?.queue.find(({ ticket }) => ticket === number)
    if (lock === undefined || entry === undefined) return
    if (entry.renewals !== renewals) {
      probe('state: a lock is renewed before it expires')
      return
    }
    if (entry.token > 0) probe('state: a lock expires')
    else probe('state: a waiter expires')
    this.#end(lock, entry, time, 'expired')
  }

  /** Drops all locks with their queues: no token of before is valid any more. */
  clear(): void {
    for (const name of this.#locks.keys()) this.#rows.markChanged(name, undefined)
    this.#locks.clear()
    this.#free.clear()
    this.#pessimisticLocks = 0
    this.#holders = 0
    this.#waiters = 0
  }

  /** Brings the table up to date. */
  flush(table: Table): void {
    this.#rows.flush(table)
  }

  /** The sum over the rows of all locks. */
  hash(): MultisetHash {
    return this.#rows.hash()
  }

  #find(lock: LockName): LockRecord | undefined {
    return this.#locks.size === 0 ? undefined : this.#locks.get(lockText(lock))
  }

  #create({ guard, key }: LockName): LockRecord {
    const own = { guard, key: stateSlab.copy(key) }
    const name = lockText(own)
    const lock = { ...own, name, token: 0, freed: 0, holders: [], queue: [] }
    this.#locks.set(name, lock)
    return lock
  }

  #isFull(lock: LockRecord | undefined): boolean {
    const { entriesPerLockMax, lockEntriesMax } = this.#limits
    if (this.#holders + this.#waiters >= lockEntriesMax) return true
    return lock !== undefined && lock.holders.length + lock.queue.length >= entriesPerLockMax
  }

  #renew({ number, ttlMs, ...name }: Renewal): RenewalStatus {
    const lock = this.#find(name)
    if (lock === undefined) return LOST
    const holder = holderOf(lock, number)
    const ahead = holder === undefined ? lock.queue.findIndex((one) => one.ticket === number) : 0
    const entry = holder ?? lock.queue[ahead]
    if (entry === undefined) return LOST
    entry.renewals++
    if (ttlMs !== undefined) entry.ttlMs = ttlMs
    this.#restartTtl(lock, entry)
    if (holder === undefined) return { type: 'queued', ahead }
    return holder.token === number ? { type: 'held' } : grantOf(holder)
  }

  #grant(lock: LockRecord, entry: LockEntry, time: number): Granted {
    const token = this.#nextNumber()
    assert(token > lock.token, 'a token that is not above the last one')
    if (lock.freed > 0) this.#free.delete(lock.name)
    if (lock.guard && lock.holders.length === 0) this.#pessimisticLocks++
    lock.freed = 0
    lock.token = token
    entry.token = token
    entry.since = time
    lock.holders.push(entry)
    this.#holders++
    this.#rows.markChanged(lock.name, lock)
    this.#listener?.onGrant(lock, entry)
    return grantOf(entry)
  }

  /** The place is no more: whoever is next gets the lock. */
  #end(lock: LockRecord, entry: LockEntry, time: number, why: 'released' | 'expired'): void {
    if (entry.token > 0) {
      lock.holders.splice(lock.holders.indexOf(entry), 1)
      this.#holders--
      if (lock.guard && lock.holders.length === 0) this.#pessimisticLocks--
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
    assert(oldest !== undefined, 'one of them is the oldest')
    this.#free.delete(oldest.name)
    this.#locks.delete(oldest.name)
    this.#rows.markChanged(oldest.name, undefined)
  }

  #restartTtl(lock: LockRecord, entry: LockEntry): void {
    this.#rows.markChanged(lock.name, lock)
    this.#listener?.onTtlStart(lock, entry)
  }
}

/** Whether somebody may hold it beside those who do. */
function isGrantable({ holders }: LockRecord, shared: boolean): boolean {
  const [first] = holders
  return first === undefined || (shared && first.shared)
}

/** Whether somebody who comes now may: nobody is overtaken. */
function canAcquireNow(lock: LockRecord, shared: boolean): boolean {
  return lock.queue.length === 0 && isGrantable(lock, shared)
}

/** Both of its numbers name a holder. */
function holderOf({ holders }: LockRecord, number: number): LockEntry | undefined {
  return holders.find(({ token, ticket }) => token === number || ticket === number)
}

const grantOf = ({ token, ttlMs }: LockEntry): Granted => ({ type: 'granted', token, ttlMs })

/** Requires: it is held. */
function firstHolder({ holders }: LockRecord, time: number): LockHolder {
  const { owner, since } = holders[0] as LockEntry
  return { owner, heldMs: Math.max(0, time - since) }
}

/** Somebody's place at a lock: the same object from its acquire to its end. */
export interface LockEntry {
  /** The number of its acquire. */
  readonly ticket: number
  /** The number of its grant; 0: it waits. */
  token: number
  readonly shared: boolean
  readonly owner: string
  ttlMs: number
  renewals: number
  /** Entry time of its grant, or of its acquire. */
  since: number
}

export interface LockRecord extends LockName {
  /** As lockText tells it. */
  readonly name: string
  /** Of the latest grant; 0: none yet. */
  token: number
  /** The number under which it came free; 0: it is held. */
  freed: number
  /** In the order of their grants: one, or any number who share it. */
  readonly holders: LockEntry[]
  /** First come, first served. */
  readonly queue: LockEntry[]
}

const VERSION = 1
const SHARED = 1
/** Of both lists; more is no record of ours. */
const STORED_ENTRIES_MAX = 100_000

/**
 * Layout: version u8 · token, freed, holders, waiters varints · places, each flags u8 · ticket,
 * token, ttl, renewals, since varints · owner with its length.
 */
export function lockRow(lock: LockRecord): Row {
  const { token, freed, holders, queue } = lock
  const writer = new ByteWriter(32 + (holders.length + queue.length) * 48)
  writer.u8(VERSION).varint(token).varint(freed).varint(holders.length).varint(queue.length)
  for (const entry of holders) writeEntry(writer, entry)
  for (const entry of queue) writeEntry(writer, entry)
  return [lockKey(lock), stateSlab.copy(writer.finish())]
}

/** Throws Malformed unless it is a lock as one flush left it. */
export function decodeLock(key: Uint8Array, value: Uint8Array): LockRecord {
  const name = lockNameOf(key)
  const reader = new ByteReader(value)
  if (reader.u8() !== VERSION) throw new Malformed('unknown version of a lock')
  const [token, freed] = [reader.varint(), reader.varint()]
  const [held, waiting] = [reader.varint(), reader.varint()]
  if (held + waiting > STORED_ENTRIES_MAX) throw new Malformed('too many places at one lock')
  const entries = Array.from({ length: held + waiting }, () => readEntry(reader))
  reader.end()
  const holders = entries.slice(0, held)
  const queue = entries.slice(held)
  const lock = { ...name, name: lockText(name), token, freed, holders, queue }
  checkLock(lock)
  return lock
}

/** What every command leaves as it is. Throws Malformed. */
function checkLock({ token, freed, holders, queue }: LockRecord): void {
  if (holders.length === 0 ? freed === 0 || queue.length > 0 : freed !== 0) {
    throw new Malformed('a lock that is neither held nor free')
  }
  if (holders.length > 1 && !holders.every(({ shared }) => shared)) {
    throw new Malformed('an exclusive lock with several holders')
  }
  if (!holders.every((entry) => entry.token > 0 && entry.token <= token)) {
    throw new Malformed('a holder whose token was never given')
  }
  if (!queue.every((entry) => entry.token === 0)) throw new Malformed('a waiter with a token')
  const tickets = queue.map(({ ticket }) => ticket)
  if (tickets.some((ticket, i) => i > 0 && ticket <= (tickets[i - 1] as number))) {
    throw new Malformed('a queue out of order')
  }
}

function writeEntry(writer: ByteWriter, entry: LockEntry): void {
  const { ticket, token, ttlMs, renewals, since, owner } = entry
  writer
    .u8(entry.shared ? SHARED : 0)
    .varint(ticket)
    .varint(token)
    .varint(ttlMs)
  writer.varint(renewals).varint(since).text(owner)
}

function readEntry(reader: ByteReader): LockEntry {
  const flags = reader.u8()
  if (flags & ~SHARED) throw new Malformed('unknown flags')
  return {
    shared: flags === SHARED,
    ticket: reader.varint(),
    token: reader.varint(),
    ttlMs: reader.varint(),
    renewals: reader.varint(),
    since: reader.varint(),
    owner: reader.text(LOCK_OWNER_BYTES_MAX)
  }
}

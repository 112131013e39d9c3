import { unreachable } from '../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { readKey } from './key-operation.ts'
import { LOCK_BATCH_MAX, LOCK_OWNER_BYTES_MAX, LOCK_TTL_MS_MAX, LOCK_TTL_MS_MIN } from './limits.ts'

/** Names a lock. A lock, a guard and a value may share a key, and have nothing to do with it. */
export interface LockName {
  readonly key: Uint8Array
  /** Not a user's lock but the store's own, which keeps others from writing the key. */
  readonly guard: boolean
}

/**
 * Somebody's place at a lock. `number`: the token of who holds it, or the ticket of who waits. Both
 * are numbers of the group's counter: none is given twice, and a later grant has a higher token.
 */
export interface LockEntryId extends LockName {
  readonly number: number
}

export interface Renewal extends LockEntryId {
  /** The new ttl. Absent: as before. */
  readonly ttlMs?: number
}

export interface LockExpiry extends LockEntryId {
  /** How often the place was renewed, as the leader saw it: renewed since, it stays. */
  readonly renewals: number
}

/** The commands of locks (docs/locks.md). */
export type LockOperation =
  | (LockName & {
      readonly type: 'acquire'
      /** Beside others who share it. */
      readonly shared: boolean
      /** If it is not free: take a place in the queue. */
      readonly wait: boolean
      readonly ttlMs: number
      /** Tells others who holds it. */
      readonly owner: string
    })
  /** The ttl of each place begins anew; each is told what became of it. All in one group. */
  | { readonly type: 'renew'; readonly entries: readonly Renewal[] }
  | (LockName & { readonly type: 'release'; readonly token: number })
  /** Waits no longer. Who was granted the lock meanwhile is told so, and holds it. */
  | (LockName & { readonly type: 'leave'; readonly ticket: number })
  /** Of the group's leader alone: these were not renewed for their ttl. */
  | { readonly type: 'expire'; readonly entries: readonly LockExpiry[] }

/** First byte of an encoded operation of locks: appended to, never reordered. */
export const LOCK_OPERATION = {
  acquire: 16,
  renew: 17,
  release: 18,
  leave: 19,
  expire: 20
} as const

const GUARD = 1
const SHARED = 2
const WAIT = 4
const HAS_TTL = 2

export function isLockKind(kind: number): boolean {
  return kind >= LOCK_OPERATION.acquire && kind <= LOCK_OPERATION.expire
}

export function isLockType(type: string): type is LockOperation['type'] {
  return Object.hasOwn(LOCK_OPERATION, type)
}

/** Whether it keeps or gives up places: refused for load, those would be lost or kept in vain. */
export function isLockMaintenanceType(type: string | undefined): boolean {
  return type === 'renew' || type === 'release' || type === 'leave' || type === 'expire'
}

/** About so many bytes, encoded. */
export function lockOperationSize(operation: LockOperation): number {
  switch (operation.type) {
    case 'acquire':
      return operation.key.length + operation.owner.length * 3 + 16
    case 'renew':
    case 'expire':
      return operation.entries.reduce((sum, { key }) => sum + key.length + 24, 8)
    case 'release':
    case 'leave':
      return operation.key.length + 16
    default:
      return unreachable(operation)
  }
}

/** Its number first. */
export function writeLockOperation(writer: ByteWriter, operation: LockOperation): void {
  writer.u8(LOCK_OPERATION[operation.type])
  switch (operation.type) {
    case 'acquire': {
      const { guard, shared, wait } = operation
      writer.u8((guard ? GUARD : 0) | (shared ? SHARED : 0) | (wait ? WAIT : 0))
      writer.bytes(operation.key).varint(operation.ttlMs).text(operation.owner)
      return
    }
    case 'renew':
      writer.varint(operation.entries.length)
      for (const { guard, key, number, ttlMs } of operation.entries) {
        writer.u8((guard ? GUARD : 0) | (ttlMs === undefined ? 0 : HAS_TTL))
        writer.bytes(key).varint(number)
        if (ttlMs !== undefined) writer.varint(ttlMs)
      }
      return
    case 'release':
      writeLockEntryId(writer, { ...operation, number: operation.token })
      return
    case 'leave':
      writeLockEntryId(writer, { ...operation, number: operation.ticket })
      return
    case 'expire':
      writer.varint(operation.entries.length)
      for (const entry of operation.entries) {
        writeLockEntryId(writer, entry)
        writer.varint(entry.renewals)
      }
      return
    default:
      unreachable(operation)
  }
}

/** What follows the number `kind`. Throws Malformed. Keys are views. */
export function readLockOperation(reader: ByteReader, kind: number): LockOperation {
  switch (kind) {
    case LOCK_OPERATION.acquire: {
      const flags = readFlags(reader, GUARD | SHARED | WAIT)
      const is = (flag: number): boolean => (flags & flag) !== 0
      const key = readKey(reader)
      const ttlMs = readTtl(reader)
      const owner = reader.text(LOCK_OWNER_BYTES_MAX)
      const mode = { guard: is(GUARD), shared: is(SHARED), wait: is(WAIT) }
      return { type: 'acquire', key, ...mode, ttlMs, owner }
    }
    case LOCK_OPERATION.renew:
      return { type: 'renew', entries: readBatch(reader, readRenewal) }
    case LOCK_OPERATION.release: {
      const { number, ...lock } = readLockEntryId(reader)
      return { type: 'release', ...lock, token: number }
    }
    case LOCK_OPERATION.leave: {
      const { number, ...lock } = readLockEntryId(reader)
      return { type: 'leave', ...lock, ticket: number }
    }
    case LOCK_OPERATION.expire: {
      const read = (): LockExpiry => ({ ...readLockEntryId(reader), renewals: reader.varint() })
      return { type: 'expire', entries: readBatch(reader, read) }
    }
    default:
      throw new Malformed(`unknown operation ${kind}`)
  }
}

/** Layout: guard u8 · key with its length. Body of a request `lock`. */
export function writeLockName(writer: ByteWriter, { guard, key }: LockName): void {
  writer.u8(guard ? GUARD : 0).bytes(key)
}

/** Throws Malformed. The key is a view. */
export function readLockName(reader: ByteReader): LockName {
  return { guard: readFlags(reader, GUARD) === GUARD, key: readKey(reader) }
}

/** Layout: a name · number varint. Body of a request `await-grant`. */
export function writeLockEntryId(writer: ByteWriter, entry: LockEntryId): void {
  writeLockName(writer, entry)
  writer.varint(entry.number)
}

/** Throws Malformed. The key is a view. */
export function readLockEntryId(reader: ByteReader): LockEntryId {
  return { ...readLockName(reader), number: reader.varint() }
}

function readRenewal(reader: ByteReader): Renewal {
  const flags = readFlags(reader, GUARD | HAS_TTL)
  const key = readKey(reader)
  const entry = { guard: (flags & GUARD) !== 0, key, number: reader.varint() }
  return flags & HAS_TTL ? { ...entry, ttlMs: readTtl(reader) } : entry
}

function readTtl(reader: ByteReader): number {
  const ttlMs = reader.varint()
  if (ttlMs < LOCK_TTL_MS_MIN || ttlMs > LOCK_TTL_MS_MAX) {
    throw new Malformed(`the ttl of a lock is ${LOCK_TTL_MS_MIN} to ${LOCK_TTL_MS_MAX} ms`)
  }
  return ttlMs
}

function readFlags(reader: ByteReader, allowed: number): number {
  const flags = reader.u8()
  if (flags & ~allowed) throw new Malformed('unknown flags')
  return flags
}

function readBatch<T>(reader: ByteReader, read: (reader: ByteReader) => T): readonly T[] {
  const count = reader.varint()
  if (count === 0 || count > LOCK_BATCH_MAX) {
    throw new Malformed(`${count} places at locks, where 1 to ${LOCK_BATCH_MAX} may be`)
  }
  const all: T[] = []
  for (let i = 0; i < count; i++) all.push(read(reader))
  return all
}

/** Who holds a lock; of several who share it, who has held it longest. */
export interface LockHolder {
  readonly owner: string
  /** For how long, in ms, by the time of the group. */
  readonly heldMs: number
}

/** What commands of locks answer. */
export type LockResult =
  | Granted
  /** A place in the queue; `ahead`: so many wait before it. */
  | {
      readonly type: 'waiting'
      readonly ticket: number
      readonly ahead: number
      readonly holder: LockHolder
    }
  /** Others hold it or wait for it, and no place in the queue was asked for. */
  | { readonly type: 'locked'; readonly holder: LockHolder }
  /** The lock or the group has no room for another place. */
  | { readonly type: 'full' }
  /** Of each place, in their order. */
  | { readonly type: 'renewed'; readonly statuses: readonly RenewalStatus[] }
  | { readonly type: 'released' }
  /** No place in the queue any more; nor the lock. */
  | { readonly type: 'left'; readonly holder: LockHolder }
  /** There is no such place: it was released, left, or has expired. */
  | Lost

/** What became of one place that was to be renewed. */
export type RenewalStatus =
  /** The token holds. */
  | { readonly type: 'held' }
  /** The ticket waits; so many wait before it. */
  | { readonly type: 'queued'; readonly ahead: number }
  /** The ticket's lock was granted: from now on its place goes by the token. */
  | Granted
  | Lost

/** The lock is held with this token; `ttlMs` after the request that it answers at the earliest. */
export interface Granted {
  readonly type: 'granted'
  readonly token: number
  readonly ttlMs: number
}

export interface Lost {
  readonly type: 'lost'
}

/** What a lock is: the answer to a request `lock`. */
export interface LockView {
  /** Of the latest grant; 0: there was none, or nobody remembers it. */
  readonly token: number
  readonly waiters: number
  /** How many hold it. */
  readonly holders: number
  /** Absent: nobody holds it. */
  readonly held?: LockHolder & {
    /** Of this holder: not the latest, if several share it. */
    readonly token: number
    readonly shared: boolean
    /** If it is not renewed, by the leader's clock. */
    readonly expiresInMs: number
  }
}

/** Numbers in results: appended to, never reordered. */
export const LOCK_RESULT = {
  granted: 17,
  waiting: 18,
  locked: 19,
  full: 20,
  renewed: 21,
  released: 22,
  left: 23,
  lost: 24
} as const
const RENEWAL_STATUS = { held: 1, queued: 2, granted: 3, lost: 4 } as const

/** What follows its number. */
export function writeLockResult(writer: ByteWriter, result: LockResult): void {
  switch (result.type) {
    case 'granted':
      writer.varint(result.token).varint(result.ttlMs)
      return
    case 'waiting':
      writer.varint(result.ticket).varint(result.ahead)
      writeHolder(writer, result.holder)
      return
    case 'locked':
    case 'left':
      writeHolder(writer, result.holder)
      return
    case 'renewed':
      writer.varint(result.statuses.length)
      for (const status of result.statuses) writeRenewalStatus(writer, status)
      return
    case 'full':
    case 'released':
    case 'lost':
      return
    default:
      unreachable(result)
  }
}

/** What follows the number `kind`; undefined: it is none of locks. Throws Malformed. */
export function readLockResult(reader: ByteReader, kind: number): LockResult | undefined {
  switch (kind) {
    case LOCK_RESULT.granted:
      return readGranted(reader)
    case LOCK_RESULT.waiting: {
      const entry = { ticket: reader.varint(), ahead: reader.varint() }
      return { type: 'waiting', ...entry, holder: readHolder(reader) }
    }
    case LOCK_RESULT.locked:
      return { type: 'locked', holder: readHolder(reader) }
    case LOCK_RESULT.left:
      return { type: 'left', holder: readHolder(reader) }
    case LOCK_RESULT.full:
      return { type: 'full' }
    case LOCK_RESULT.renewed: {
      const count = reader.varint()
      if (count > LOCK_BATCH_MAX) throw new Malformed(`${count} places at locks`)
      const statuses: RenewalStatus[] = []
      for (let i = 0; i < count; i++) statuses.push(readRenewalStatus(reader))
      return { type: 'renewed', statuses }
    }
    case LOCK_RESULT.released:
      return { type: 'released' }
    case LOCK_RESULT.lost:
      return { type: 'lost' }
    default:
      return undefined
  }
}

/**
 * Layout: token, waiters, holders varints; if there are holders: the first one's token, ms left
 * varints · shared u8 · holder.
 */
export function encodeLockView({ token, waiters, holders, held }: LockView): Uint8Array {
  const writer = new ByteWriter(64)
  writer.varint(token).varint(waiters).varint(holders)
  if (held !== undefined) {
    writer
      .varint(held.token)
      .varint(held.expiresInMs)
      .u8(held.shared ? 1 : 0)
    writeHolder(writer, held)
  }
  return writer.finish()
}

/** Throws Malformed. */
export function decodeLockView(bytes: Uint8Array): LockView {
  const reader = new ByteReader(bytes)
  const view = { token: reader.varint(), waiters: reader.varint(), holders: reader.varint() }
  if (view.holders === 0) {
    reader.end()
    return view
  }
  const first = { token: reader.varint(), expiresInMs: reader.varint() }
  const shared = reader.u8()
  if (shared > 1) throw new Malformed('unknown flags')
  const held = { ...first, shared: shared === 1, ...readHolder(reader) }
  reader.end()
  return { ...view, held }
}

function writeRenewalStatus(writer: ByteWriter, status: RenewalStatus): void {
  writer.u8(RENEWAL_STATUS[status.type])
  if (status.type === 'queued') writer.varint(status.ahead)
  if (status.type === 'granted') writer.varint(status.token).varint(status.ttlMs)
}

function readRenewalStatus(reader: ByteReader): RenewalStatus {
  const kind = reader.u8()
  switch (kind) {
    case RENEWAL_STATUS.held:
      return { type: 'held' }
    case RENEWAL_STATUS.queued:
      return { type: 'queued', ahead: reader.varint() }
    case RENEWAL_STATUS.granted:
      return readGranted(reader)
    case RENEWAL_STATUS.lost:
      return { type: 'lost' }
    default:
      throw new Malformed(`unknown verdict ${kind}`)
  }
}

function readGranted(reader: ByteReader): Granted {
  return { type: 'granted', token: reader.varint(), ttlMs: reader.varint() }
}

/** Layout: ms held varint · owner with its length. */
function writeHolder(writer: ByteWriter, { owner, heldMs }: LockHolder): void {
  writer.varint(heldMs).text(owner)
}

function readHolder(reader: ByteReader): LockHolder {
  const heldMs = reader.varint()
  return { heldMs, owner: reader.text(LOCK_OWNER_BYTES_MAX) }
}

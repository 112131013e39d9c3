import { unreachable } from '../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { readKey } from './key-operation.ts'
import {
  LOCK_BATCH_MAX,
  LOCK_OWNER_BYTES_MAX,
  LOCK_TTL_MS_MAX,
  LOCK_TTL_MS_MIN,
  PRINCIPAL_LENGTH_MAX,
  SEMAPHORE_LIMIT_MAX
} from './limits.ts'
import type { Codecs } from './operation-codec.ts'

/** Identifies a lock. Each key has two: one for the lock API, and an internal one. */
export interface LockName {
  readonly key: Uint8Array
  /** True for a transaction's pessimistic lock, which blocks other writers of the key. */
  readonly isInternal: boolean
}

/**
 * Identifies a lock holder by its fencing token, or a waiter by its ticket. Tokens and tickets are
 * taken from the group's revision counter, so they are unique and increasing.
 */
export interface LockEntryId extends LockName {
  readonly number: number
}

/** The first version in which a lock can end at a fixed time. */
export const LOCK_ENDS_SINCE = 5

export interface LockEnd {
  /**
   * The cluster time at which a holder loses the lock even if its TTL lasts longer. A node sets it
   * to the expiry of a visitor's token.
   */
  readonly endsAt?: number | undefined
}

/**
 * `endsAt` can only postpone an end, because the holder may rely on the reply to another renewal. A
 * renewal without it removes the end of a holder. That of a waiter stays, because a node renews the
 * places of its HTTP callers.
 */
export interface Renewal extends LockEntryId, LockEnd {
  /** If absent, the entry keeps its TTL. */
  readonly ttlMs?: number
  /** Asks whether the key with the lock's name is leased to the holder. */
  readonly checksKey?: true
}

export interface LockExpiry extends LockEntryId {
  /**
   * How often the holder or waiter had renewed when its TTL ran out. If it has renewed again since,
   * it does not expire.
   */
  readonly renewals: number
}

export interface LockCheckpoint extends LockExpiry {
  /** How much of the TTL was left when the leader proposed the command. */
  readonly remainingMs: number
}

export type LockOperation =
  | (LockName &
      LockEnd & {
        readonly type: 'acquire'
        readonly shared: boolean
        /** Makes a shared lock a semaphore with at most this many holders. */
        readonly limit?: number | undefined
        /** Whether to join the queue if the lock is not available. */
        readonly wait: boolean
        readonly ttlMs: number
        /** A name that is shown to other clients. */
        readonly owner: string
        /** Whose share of the lock table it uses. The leader sets this from the request. */
        readonly principal?: string
      })
  /** Restarts the TTL of each holder or waiter. All their locks must be in the same group. */
  | { readonly type: 'renew'; readonly entries: readonly Renewal[] }
  | (LockName & { readonly type: 'release'; readonly token: number })
  /** Leaves the wait queue. Returns `granted` instead if the waiter has already got the lock. */
  | (LockName & { readonly type: 'leave'; readonly ticket: number })
  /**
   * Removes lock holders and waiters that did not renew within their TTL. Proposed by the leader.
   */
  | { readonly type: 'expire'; readonly entries: readonly LockExpiry[] }
  /** Stores remaining TTLs, from which the next leader continues. Proposed by the leader. */
  | { readonly type: 'checkpoint-locks'; readonly entries: readonly LockCheckpoint[] }

const INTERNAL = 1
const SHARED = 2
const WAIT = 4
const HAS_LIMIT = 8
const HAS_PRINCIPAL = 16
const HAS_END = 32
const HAS_TTL = 2
const CHECKS_KEY = 4

/** The holder of a lock. If the lock is shared, this is the one that has held it longest. */
export interface LockHolder {
  readonly owner: string
  /** How long the lock has been held, measured in group time. */
  readonly heldMs: number
}

export type LockResult =
  | Granted
  /** The caller is queued behind `ahead` other waiters. */
  | {
      readonly type: 'waiting'
      readonly ticket: number
      readonly ahead: number
      readonly holder: LockHolder
    }
  /** The lock is not available, and the caller did not want to wait. */
  | { readonly type: 'locked'; readonly holder: LockHolder }
  /** The lock or the group has reached its limit of holders and waiters. */
  | { readonly type: 'full' }
  /** One status for each entry of the request, in the same order. */
  | { readonly type: 'renewed'; readonly statuses: readonly RenewalStatus[] }
  | { readonly type: 'released' }
  /** The caller left the queue without getting the lock. */
  | { readonly type: 'left'; readonly holder: LockHolder }
  /** The holder or waiter no longer exists: it released the lock, left the queue or expired. */
  | Lost

export type RenewalStatus =
  /**
   * `isKeyUnleased` is set only for a renewal with `checksKey`. `ttlMs` is as in `Granted`, and set
   * only for a holder with `endsAt`.
   */
  | { readonly type: 'held'; readonly isKeyUnleased?: true; readonly ttlMs?: number | undefined }
  | { readonly type: 'queued'; readonly ahead: number }
  /** The waiter now holds the lock, and uses the token instead of its ticket. */
  | Granted
  | Lost

/** The token is valid for at least `ttlMs` from when the acquire or last renewal was sent. */
export interface Granted {
  readonly type: 'granted'
  readonly token: number
  readonly ttlMs: number
}

export interface Lost {
  readonly type: 'lost'
}

export interface LockView {
  /** The token of the latest grant, or 0 if none is stored. */
  readonly token: number
  readonly waiters: number
  readonly holders: number
  /** Absent if the lock is free. */
  readonly held?: LockHolder & {
    /** The holder's fencing token. Other holders of a shared lock may have higher tokens. */
    readonly token: number
    readonly shared: boolean
    /** Set for a semaphore. */
    readonly limit?: number | undefined
    /** The remaining TTL on the leader's clock. */
    readonly expiresInMs: number
  }
}

/** Wire tags; they must never change. */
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
const RENEWAL_STATUS = { held: 1, queued: 2, granted: 3, lost: 4, unleased: 5, ending: 6 } as const

const endFlag = (endsAt: number | undefined): number => (endsAt === undefined ? 0 : HAS_END)

const entriesSize = ({ entries }: { readonly entries: readonly LockName[] }): number =>
  entries.reduce((sum, { key }) => sum + key.length + 24, 8)

export const LOCK_CODECS: Codecs<LockOperation> = {
  acquire: {
    tags: [16],
    size: ({ key, owner }) => key.length + owner.length * 3 + 16,
    write(writer, { isInternal, shared, wait, key, ttlMs, owner, limit, principal, endsAt }) {
      const mode = (isInternal ? INTERNAL : 0) | (shared ? SHARED : 0) | (wait ? WAIT : 0)
      const flags = mode | (principal === undefined ? 0 : HAS_PRINCIPAL) | endFlag(endsAt)
      writer.u8(limit === undefined ? flags : flags | HAS_LIMIT)
      writer.bytes(key).varint(ttlMs).text(owner)
      if (principal !== undefined) writer.text(principal)
      if (endsAt !== undefined) writer.varint(endsAt)
      if (limit !== undefined) writer.varint(limit)
    },
    read(reader) {
      const flags = reader.flags(INTERNAL | SHARED | WAIT | HAS_LIMIT | HAS_PRINCIPAL | HAS_END)
      const is = (flag: number): boolean => (flags & flag) !== 0
      const key = readKey(reader)
      const ttlMs = readTtl(reader)
      const owner = reader.text(LOCK_OWNER_BYTES_MAX)
      const mode = { isInternal: is(INTERNAL), shared: is(SHARED), wait: is(WAIT) }
      const share = is(HAS_PRINCIPAL) && { principal: reader.text(PRINCIPAL_LENGTH_MAX) }
      const end = is(HAS_END) && { endsAt: reader.varint() }
      const acquire = { type: 'acquire', key, ...mode, ttlMs, owner, ...share, ...end } as const
      if (!is(HAS_LIMIT)) return acquire
      if (mode.isInternal || !mode.shared)
        throw new Malformed('only a shared lock can have a limit')
      return { ...acquire, limit: readLimit(reader) }
    }
  },
  renew: {
    tags: [17],
    size: entriesSize,
    write(writer, { entries }) {
      writer.varint(entries.length)
      for (const { isInternal, key, number, ttlMs, checksKey, endsAt } of entries) {
        const flags = (isInternal ? INTERNAL : 0) | (checksKey ? CHECKS_KEY : 0) | endFlag(endsAt)
        writer.u8(ttlMs === undefined ? flags : flags | HAS_TTL)
        writer.bytes(key).varint(number)
        if (ttlMs !== undefined) writer.varint(ttlMs)
        if (endsAt !== undefined) writer.varint(endsAt)
      }
    },
    read: (reader) => ({ type: 'renew', entries: readBatch(reader, readRenewal) })
  },
  release: {
    tags: [18],
    size: ({ key }) => key.length + 16,
    write: (writer, lock) => writeLockEntryId(writer, { ...lock, number: lock.token }),
    read: (reader) => ({ type: 'release', ...readLockName(reader), token: reader.varint() })
  },
  leave: {
    tags: [19],
    size: ({ key }) => key.length + 16,
    write: (writer, lock) => writeLockEntryId(writer, { ...lock, number: lock.ticket }),
    read: (reader) => ({ type: 'leave', ...readLockName(reader), ticket: reader.varint() })
  },
  expire: {
    tags: [20],
    size: entriesSize,
    write(writer, { entries }) {
      writer.varint(entries.length)
      for (const entry of entries) writeExpiry(writer, entry)
    },
    read: (reader) => ({ type: 'expire', entries: readBatch(reader, readExpiry) })
  },
  'checkpoint-locks': {
    tags: [75],
    size: entriesSize,
    write(writer, { entries }) {
      writer.varint(entries.length)
      for (const entry of entries) writeExpiry(writer, entry).varint(entry.remainingMs)
    },
    read(reader) {
      const read = (): LockCheckpoint => ({ ...readExpiry(reader), remainingMs: reader.varint() })
      return { type: 'checkpoint-locks', entries: readBatch(reader, read) }
    }
  }
}

/** Sets `endsAt` in an acquire or in all entries of a renewal. */
export function withEnd(operation: LockOperation, endsAt: number): LockOperation {
  if (operation.type === 'acquire') return { ...operation, endsAt }
  if (operation.type !== 'renew') return operation
  return { ...operation, entries: operation.entries.map((entry) => ({ ...entry, endsAt })) }
}

/** Layout: isInternal u8 · key with its length. This is the body of a `lock` request. */
export function writeLockName(writer: ByteWriter, { isInternal, key }: LockName): void {
  writer.u8(isInternal ? INTERNAL : 0).bytes(key)
}

/** Throws Malformed. The key is a view into the input. */
export function readLockName(reader: ByteReader): LockName {
  return { isInternal: reader.flags(INTERNAL) === INTERNAL, key: readKey(reader) }
}

/** Layout: LockName · number varint. This is the body of an `await-grant` request. */
export function writeLockEntryId(writer: ByteWriter, entry: LockEntryId): void {
  writeLockName(writer, entry)
  writer.varint(entry.number)
}

/** Throws Malformed. The key is a view into the input. */
export function readLockEntryId(reader: ByteReader): LockEntryId {
  return { ...readLockName(reader), number: reader.varint() }
}

function writeExpiry(writer: ByteWriter, expiry: LockExpiry): ByteWriter {
  writeLockEntryId(writer, expiry)
  return writer.varint(expiry.renewals)
}

function readExpiry(reader: ByteReader): LockExpiry {
  return { ...readLockEntryId(reader), renewals: reader.varint() }
}

function readRenewal(reader: ByteReader): Renewal {
  const flags = reader.flags(INTERNAL | HAS_TTL | CHECKS_KEY | HAS_END)
  const key = readKey(reader)
  const id = { isInternal: (flags & INTERNAL) !== 0, key, number: reader.varint() }
  const entry: Renewal = flags & CHECKS_KEY ? { ...id, checksKey: true } : id
  const timed = flags & HAS_TTL ? { ...entry, ttlMs: readTtl(reader) } : entry
  return flags & HAS_END ? { ...timed, endsAt: reader.varint() } : timed
}

function readTtl(reader: ByteReader): number {
  const ttlMs = reader.varint()
  if (ttlMs < LOCK_TTL_MS_MIN || ttlMs > LOCK_TTL_MS_MAX) {
    throw new Malformed(
      `the lock ttl is ${ttlMs} ms; it must be ${LOCK_TTL_MS_MIN} to ${LOCK_TTL_MS_MAX} ms`
    )
  }
  return ttlMs
}

/** Throws Malformed. */
export function readLimit(reader: ByteReader): number {
  const limit = reader.varint()
  if (limit >= 1 && limit <= SEMAPHORE_LIMIT_MAX) return limit
  throw new Malformed(`the limit of the lock is ${limit}; it must be 1 to ${SEMAPHORE_LIMIT_MAX}`)
}

function readBatch<T>(reader: ByteReader, read: (reader: ByteReader) => T): readonly T[] {
  const count = reader.varint()
  if (count === 0 || count > LOCK_BATCH_MAX) {
    throw new Malformed(`the command has ${count} lock entries; expected 1 to ${LOCK_BATCH_MAX}`)
  }
  const all: T[] = []
  for (let i = 0; i < count; i++) all.push(read(reader))
  return all
}

/** Writes the fields after the tag. */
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

/** Reads the fields after the tag `kind`, or returns undefined if it is not a lock result. */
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
      const statuses = reader.list(LOCK_BATCH_MAX, readRenewalStatus)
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
 * Layout: token, waiters, holders varints. If the lock is held, its first holder follows: token,
 * expiresInMs varints · shared u8 · LockHolder · the limit of a semaphore, as a varint.
 */
export function encodeLockView({ token, waiters, holders, held }: LockView): Uint8Array {
  const writer = new ByteWriter(64)
  writer.varint(token).varint(waiters).varint(holders)
  if (held !== undefined) {
    writer
      .varint(held.token)
      .figure(held.expiresInMs)
      .u8(held.shared ? 1 : 0)
    writeHolder(writer, held)
    if (held.limit !== undefined) writer.varint(held.limit)
  }
  return writer.finish()
}

export function decodeLockView(bytes: Uint8Array): LockView {
  const reader = new ByteReader(bytes)
  const view = { token: reader.varint(), waiters: reader.varint(), holders: reader.varint() }
  if (view.holders === 0) {
    reader.end()
    return view
  }
  const first = { token: reader.varint(), expiresInMs: reader.varint() }
  const held = { ...first, shared: reader.boolean(), ...readHolder(reader) }
  const semaphore = reader.remaining === 0 ? {} : { limit: readLimit(reader) }
  reader.end()
  return { ...view, held: { ...held, ...semaphore } }
}

/** Rewrites an encoded result for a reader from before LOCK_ENDS_SINCE. */
export function withoutLeaseLengths(result: Uint8Array): Uint8Array {
  if (result[0] !== LOCK_RESULT.renewed) return result
  const statuses = new ByteReader(result.subarray(1)).list(LOCK_BATCH_MAX, readRenewalStatus)
  const writer = new ByteWriter(result.length).u8(LOCK_RESULT.renewed).varint(statuses.length)
  for (const status of statuses)
    writeRenewalStatus(writer, status.type === 'held' ? { ...status, ttlMs: undefined } : status)
  return writer.finish()
}

function writeRenewalStatus(writer: ByteWriter, status: RenewalStatus): void {
  const isUnleased = status.type === 'held' && status.isKeyUnleased
  if (status.type === 'held' && status.ttlMs !== undefined) {
    writer
      .u8(RENEWAL_STATUS.ending)
      .varint(status.ttlMs)
      .u8(isUnleased ? 1 : 0)
    return
  }
  writer.u8(RENEWAL_STATUS[isUnleased ? 'unleased' : status.type])
  if (status.type === 'queued') writer.varint(status.ahead)
  if (status.type === 'granted') writer.varint(status.token).varint(status.ttlMs)
}

function readRenewalStatus(reader: ByteReader): RenewalStatus {
  const kind = reader.u8()
  switch (kind) {
    case RENEWAL_STATUS.held:
      return { type: 'held' }
    case RENEWAL_STATUS.unleased:
      return { type: 'held', isKeyUnleased: true }
    case RENEWAL_STATUS.ending:
      return {
        type: 'held',
        ttlMs: reader.varint(),
        ...(reader.boolean() && { isKeyUnleased: true })
      }
    case RENEWAL_STATUS.queued:
      return { type: 'queued', ahead: reader.varint() }
    case RENEWAL_STATUS.granted:
      return readGranted(reader)
    case RENEWAL_STATUS.lost:
      return { type: 'lost' }
    default:
      throw new Malformed(`unknown renewal status ${kind}`)
  }
}

function readGranted(reader: ByteReader): Granted {
  return { type: 'granted', token: reader.varint(), ttlMs: reader.varint() }
}

/** Layout: time held in ms (varint) · owner (length-prefixed). */
function writeHolder(writer: ByteWriter, { owner, heldMs }: LockHolder): void {
  writer.figure(heldMs).text(owner)
}

function readHolder(reader: ByteReader): LockHolder {
  const heldMs = reader.varint()
  return { heldMs, owner: reader.text(LOCK_OWNER_BYTES_MAX) }
}

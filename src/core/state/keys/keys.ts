import { assert, unreachable } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { VALUE_HEAD_BYTES } from '../../../base/platform/state-store.ts'
import { ByteReader, equalBytes, NO_BYTES } from '../../../base/protocol/bytes.ts'
import type {
  KeyResult,
  LaterRevisions,
  OutOfBounds
} from '../../../base/protocol/commands/result.ts'
import type { KeyCheck } from '../../../base/protocol/commit/transaction.ts'
import { stateSlab, transientSlab } from '../../../base/protocol/encoding/slab.ts'
import {
  type Attributes,
  COUNTER,
  encodeAttributes,
  integerIn
} from '../../../base/protocol/keys/attributes.ts'
import {
  type DataOperation,
  isWithinBounds,
  keepsTtl,
  WRITES
} from '../../../base/protocol/keys/operation.ts'
import {
  decodeRecord,
  HAS_ATTRIBUTES,
  HAS_EXPIRY,
  HAS_LEASE,
  HASH_BYTES,
  headerLength,
  type KeyChange,
  type KeyRecord,
  RECORD_VERSION
} from '../../../base/protocol/keys/record.ts'
import type { SweepSections } from '../../../base/protocol/redis/databases.ts'
import type { KeyRevision } from '../../../base/protocol/redis/operations.ts'
import type { PagedFields } from '../../../base/protocol/redis/pages.ts'
import type { RecentWrites } from '../log/recent-writes.ts'
import { type FlushRecorder, RedisDatabases, type SavedDatabases } from '../redis/databases.ts'
import { type PageRecorder, Pages } from '../redis/pages.ts'
import { isPlaceholder, markAsPlaceholder } from '../rows/lost-record.ts'
import type { MultisetHash } from '../rows/multiset-hash.ts'
import { hasValidHash, recordHash, sealRecord } from '../rows/record-hash.ts'
import {
  BACKUP_PREFIX,
  CHUNK_PREFIX,
  DATA_PREFIX,
  dataKey,
  dataLookup,
  HISTORY_PREFIX,
  PAGE_PREFIX
} from '../rows/row-keys.ts'
import type { RecordPart, Table } from '../rows/rows.ts'
import { putVarint, varintLength } from '../rows/varints.ts'
import { ExpiryIndex } from './expiry-index.ts'
import { LeaseIndex } from './lease-index.ts'

export interface CommandPosition {
  readonly index: number
  readonly time: number
  readonly number: number
}

export interface CommandContext extends CommandPosition {
  readonly flagsCounters: boolean
  /** Increments the group's revision counter and returns the new value. */
  nextNumber(): number
}

/** A write's result and new record. `next` is undefined for a delete and 'same' for a no-op. */
export type WriteEffect =
  | { readonly result: KeyResult; readonly next: KeyRecord | undefined }
  | { readonly result: typeof ABSENT | typeof NOT_A_NUMBER | OutOfBounds; readonly next: 'same' }

const SEALED_KINDS = [DATA_PREFIX, PAGE_PREFIX, CHUNK_PREFIX, BACKUP_PREFIX, HISTORY_PREFIX].map(
  ([kind]) => kind
)
export const NO_LATER_REVISIONS: LaterRevisions = {}
const ABSENT = { type: 'absent' } as const
const VALUE_LOST: KeyResult = {
  type: 'refused',
  reason: 'the value is damaged, and has no other replica. Put or delete the key'
}
const NOT_A_NUMBER = { type: 'not-a-number' } as const
interface StoredKey {
  readonly rowKey: Uint8Array
  readonly stored: Uint8Array | undefined
  /** The decoded form of `stored`. */
  readonly record: KeyRecord | undefined
  /** The record is still stored, but its TTL has run out. */
  readonly isExpired: boolean
  /** The revision reported for a delete. Defaults to the command's counter value. */
  readonly deleteRevision?: number
}

interface Content {
  readonly value: Uint8Array
  readonly attributes?: Attributes | undefined
}

/**
 * Called for each change in apply order. The changes of one command are consecutive. With
 * `isCreated`, the key was absent, or its expiry was the previous change.
 */
export type ChangeListener = (change: KeyChange, isCreated?: boolean) => void

/** Gets every change of a key, a page or a database while it `isRecording`. */
export interface ChangeRecorder extends PageRecorder, FlushRecorder {
  /** What it needs of the record before a change. */
  readonly copiedPart: RecordPart
  recordKey(
    change: KeyChange,
    previous: Uint8Array | undefined,
    wasFlushed: boolean,
    isFlushed: boolean
  ): void
}

export class Keys {
  /** The number of stored keys, including expired and flushed ones that await their sweep. */
  count: number
  /**
   * No key has been created after this index, so an absent one has been absent since. A client of
   * version 7 compares two reads by it. It is only in memory, and may differ between replicas.
   */
  lastCreation: number
  listener: ChangeListener | undefined
  recentWrites: RecentWrites | undefined
  readonly expiries: ExpiryIndex
  readonly leases: LeaseIndex
  readonly pages: Pages
  readonly databases: RedisDatabases
  readonly #table: Table
  readonly #hash: MultisetHash
  readonly #history: ChangeRecorder

  constructor(
    table: Table,
    hash: MultisetHash,
    history: ChangeRecorder,
    saved: {
      readonly count: number
      readonly appliedIndex: number
      readonly databases?: SavedDatabases | undefined
    }
  ) {
    this.#table = table
    this.#hash = hash
    this.#history = history
    this.expiries = new ExpiryIndex(table, hash)
    this.leases = new LeaseIndex(table, hash)
    this.pages = new Pages(table, hash, history)
    this.count = saved.count
    this.lastCreation = saved.appliedIndex
    this.databases = new RedisDatabases(saved.databases, history)
  }

  /** Returns undefined if the key is absent, flushed, or has expired at `time`. */
  read(key: Uint8Array, time: number, part?: RecordPart): KeyRecord | undefined {
    const stored = this.#table.get(dataLookup(key), part)
    if (stored === undefined) return undefined
    const record = decodeRecord(stored)
    return this.databases.flushed.has(key, record.revision)
      ? undefined
      : unlessExpired(record, time)
  }

  /** Returns the head of the record, even if it has expired. */
  stored(key: Uint8Array): KeyRecord | undefined {
    return this.read(key, Number.NEGATIVE_INFINITY, 'head')
  }

  apply(operation: DataOperation, context: CommandContext): KeyResult {
    if (this.dependsOnLoss(operation)) return this.#refuse(operation, context)
    const rowKey = dataKey(operation.key)
    const stored = this.#load(operation.key, rowKey, context, partNeededBy(operation))
    const record = stored && decodeRecord(stored)
    const current = record && unlessExpired(record, context.time)
    if (operation.ifRevision !== undefined) {
      const revision = current?.revision ?? 0
      if (operation.ifRevision !== revision) return { type: 'conflict', revision }
    }
    const isExpired = stored !== undefined && current === undefined
    const { result, next } = evaluateWrite(
      operation,
      current,
      isExpired ? contextAfterExpiry(operation, context) : context
    )
    if (next !== 'same')
      this.#replace(operation.key, { rowKey, stored, record, isExpired }, next, context)
    return result
  }

  /**
   * Applies the writes of Redis commands. A delete of an absent key means that they both created
   * and deleted it, which `WATCH` must detect.
   */
  applyEvaluated(writes: readonly DataOperation[], context: CommandContext): LaterRevisions {
    let laterRevisions: KeyRevision[] | undefined
    for (const write of writes) {
      const result = this.apply(write, context)
      if (result.type === 'absent') this.recentWrites?.add(write.key)
      else if (result.type === 'written' && result.revision !== context.number) {
        laterRevisions ??= []
        laterRevisions.push({ key: write.key, revision: result.revision })
      }
    }
    return laterRevisions === undefined ? NO_LATER_REVISIONS : { laterRevisions }
  }

  /**
   * Whether the outcome of `item` depends on a record that the only voter has lost. A leader
   * proposes no such command, so the record was intact then, and the command may have been applied
   * and answered before a crash. It cannot wait for a repair, and to guess its outcome could undo
   * an acknowledged write unnoticed. So the keys that it writes count as lost too.
   */
  dependsOnLoss(item: DataOperation | KeyCheck): boolean {
    const { quarantine } = this.#table
    const head = quarantine?.mode === 'alone' && quarantine.valueAt(dataLookup(item.key))?.head
    if (!head) return false
    return isPlaceholder(head) ? !isBlindWrite(item) : partNeededBy(item) === 'whole'
  }

  anyDependsOnLoss(writes: readonly DataOperation[]): boolean {
    return this.#table.quarantine !== undefined && writes.some((one) => this.dependsOnLoss(one))
  }

  /** Decides a check that `dependsOnLoss` by the hash of the lost record, if that can. */
  compareLost(check: KeyCheck, head: KeyRecord): boolean | undefined {
    const rowKey = dataLookup(check.key)
    const lost = this.#table.quarantine?.valueAt(rowKey)
    if (check.type !== 'value' || !lost?.head || isPlaceholder(lost.head)) return undefined
    const hash = encodeRecord(rowKey, { ...head, value: check.value }).subarray(0, HASH_BYTES)
    if (equalBytes(hash, lost.head.subarray(0, HASH_BYTES))) return true
    return lost.isProven ? false : undefined
  }

  /** Replaces the record with one that cannot be read, and that never expires. */
  lose(key: Uint8Array, { number }: CommandPosition): void {
    probe('state: a key is lost with the outcome of a command')
    const rowKey = dataKey(key)
    const stored = this.#table.get(rowKey, 'head')
    const next = { value: NO_BYTES, revision: number, created: number }
    this.#updateIndexes(key, stored && decodeRecord(stored), next, false)
    const placeholder = markAsPlaceholder(encodeRecord(rowKey, next))
    this.#write(rowKey, stored, placeholder)
    this.expiries.runs.onWrite(key)
    this.recentWrites?.add(key)
    this.#table.onLost?.(rowKey, placeholder)
  }

  #refuse(operation: DataOperation, context: CommandContext): KeyResult {
    // Later commands must get the revisions that they had the first time.
    const isExpired = this.isExpired(operation.key, context.time)
    this.lose(operation.key, isExpired ? contextAfterExpiry(operation, context) : context)
    return VALUE_LOST
  }

  /** Whether `key` is still stored although it has expired at `time`. */
  isExpired(key: Uint8Array, time: number): boolean {
    const stored = this.#table.get(dataLookup(key), 'head')
    return hasExpired(stored, time)
  }

  expire(key: Uint8Array, context: CommandPosition): void {
    const rowKey = dataKey(key)
    const stored = this.#load(key, rowKey, context, 'head')
    if (stored === undefined) return
    const record = decodeRecord(stored)
    const current = unlessExpired(record, context.time)
    if (current !== undefined) {
      // The key has not expired yet by the group's clock, so schedule another sweep.
      this.expiries.schedule(current.expiresAt ?? Number.POSITIVE_INFINITY)
      return
    }
    this.expiries.expiredCount++
    this.#replace(key, { rowKey, stored, record, isExpired: true }, undefined, context)
  }

  /** Deletes a key whose lease has ended. */
  expireNow(key: Uint8Array, context: CommandPosition): void {
    const rowKey = dataKey(key)
    const stored = this.#rowToChange(rowKey, 'head')
    assert(stored !== undefined, 'a leased key is missing')
    const record = decodeRecord(stored)
    this.#replace(key, { rowKey, stored, record, isExpired: true }, undefined, context)
  }

  /**
   * Applies a write of a committed transaction. If `next` is undefined, the key is deleted. The old
   * record counts as expired only if it had expired by `prepared.time`.
   */
  applyIntent(
    key: Uint8Array,
    next: KeyRecord | undefined,
    prepared: { readonly time: number; readonly revision: number },
    context: CommandPosition
  ): void {
    const rowKey = dataKey(key)
    // If the key's Redis database was flushed after the commit, store the write nevertheless: the
    // history needs it for the moments in between. The flush hides it until a sweep deletes it.
    const precedesFlush =
      this.#history.isRecording && this.databases.flushed.has(key, prepared.revision)
    const stored = precedesFlush
      ? this.#rowToChange(rowKey, 'head')
      : this.#load(key, rowKey, context, 'head')
    const record = stored && decodeRecord(stored)
    const isExpired = hasExpired(stored, prepared.time)
    const kept = precedesFlush ? next : this.unlessFlushed(key, next)
    // As in `applyEvaluated`, the transaction may have created the key that it leaves absent.
    if (!kept && (!stored || isExpired)) this.recentWrites?.add(key)
    const previous = { rowKey, stored, record, isExpired, deleteRevision: prepared.revision }
    this.#replace(key, previous, kept, context)
  }

  /**
   * Returns `next`, unless its Redis database was flushed after the transaction was prepared. A
   * flush also deletes the writes that such a transaction applies later.
   */
  unlessFlushed(key: Uint8Array, next: KeyRecord | undefined): KeyRecord | undefined {
    return next && this.databases.flushed.has(key, next.revision) ? undefined : next
  }

  /**
   * Deletes keys of flushed Redis databases. With history, it stops at a key with an intent,
   * because that commit may have an earlier stamp than this deletion.
   */
  sweepSections(
    step: SweepSections,
    context: CommandPosition,
    hasIntent: (key: Uint8Array) => boolean
  ): void {
    const { keys } = step
    const end = this.#history.isRecording ? keys.findIndex(hasIntent) : -1
    const allowed = end < 0 ? step : { ...step, keys: keys.slice(0, end), next: keys[end] }
    this.databases.sweep(allowed, (key) => {
      const stored = this.#load(key, dataKey(key), context, 'head')
      return stored && decodeRecord(stored)
    })
  }

  /**
   * Returns the row of a key that is about to change. A flushed one is deleted first, with the
   * revision of its flush.
   */
  #load(
    key: Uint8Array,
    rowKey: Uint8Array,
    context: CommandPosition,
    part: RecordPart
  ): Uint8Array | undefined {
    const stored = this.#rowToChange(rowKey, part)
    const { flushed } = this.databases
    if (stored === undefined || flushed.isEmpty) return stored
    const record = decodeRecord(stored)
    const deleteRevision = flushed.floorOf(key)
    if (record.revision > deleteRevision) return stored
    this.#replace(
      key,
      { rowKey, stored, record, isExpired: false, deleteRevision },
      undefined,
      context
    )
    return undefined
  }

  #rowToChange(rowKey: Uint8Array, part: RecordPart): Uint8Array | undefined {
    const { isRecording, copiedPart } = this.#history
    return this.#table.get(rowKey, isRecording && part === 'head' ? copiedPart : part)
  }

  /** Stores `next`, or deletes the key if it is undefined. All key changes go through here. */
  #replace(
    key: Uint8Array,
    previous: StoredKey,
    next: KeyRecord | undefined,
    context: CommandPosition
  ): void {
    const { rowKey, stored, isExpired, deleteRevision: revision = context.number } = previous
    const position = context.number
    if (isExpired) {
      // The expiry gets the revision just below the new write; see `contextAfterExpiry`.
      const expiryRevision = next === undefined ? context.number : next.revision - 1
      const change = {
        position,
        rowKey,
        record: undefined,
        revision: expiryRevision,
        expired: true
      }
      this.#report(change, stored)
    }
    this.#updateIndexes(key, previous.record, next, isExpired)
    if (next === undefined) {
      if (stored === undefined) return
      this.#remove(rowKey, stored)
      if (!isExpired)
        this.#report({ position, rowKey, record: undefined, revision, expired: false }, stored)
      return
    }
    this.expiries.runs.onWrite(key)
    if (next.created === next.revision) this.lastCreation = context.index
    const record = encodeRecord(rowKey, next)
    this.#write(rowKey, stored, record)
    const change = { position, rowKey, record, revision: next.revision, expired: false }
    this.#report(change, isExpired ? undefined : stored)
  }

  #updateIndexes(
    key: Uint8Array,
    before: KeyRecord | undefined,
    next: KeyRecord | undefined,
    isExpired: boolean
  ): void {
    const pageSet = next?.attributes?.pageSet
    const storedPageSet = before?.attributes?.pageSet
    if (pageSet !== storedPageSet) this.pages.reassign(key, storedPageSet, pageSet)
    if (pageSet && next?.pages !== undefined) this.pages.change(pageSet, next.pages)
    this.databases.onChange(key, before, next, isExpired)
    this.expiries.update(key, before?.expiresAt, next?.expiresAt)
    this.leases.update(key, before?.lease, next?.lease)
  }

  #report(change: KeyChange, previous: Uint8Array | undefined): void {
    if (this.#history.isRecording) {
      const { flushed } = this.databases
      const mayBeFlushed = previous !== undefined && !flushed.isEmpty
      const wasFlushed =
        mayBeFlushed && flushed.has(changedKey(change), decodeRecord(previous).revision)
      const isFlushed =
        !flushed.isEmpty &&
        change.record !== undefined &&
        flushed.has(changedKey(change), change.revision)
      this.#history.recordKey(change, previous, wasFlushed, isFlushed)
    }
    // A transaction has a revision check for each scanned key that can expire.
    if (!change.expired) this.recentWrites?.add(changedKey(change), change.record === undefined)
    this.listener?.(change, previous === undefined)
  }

  #write(rowKey: Uint8Array, stored: Uint8Array | undefined, bytes: Uint8Array): void {
    if (stored === undefined) this.count++
    else this.#hash.remove(recordHash(stored))
    this.#hash.add(recordHash(bytes))
    this.#table.set(rowKey, bytes)
  }

  #remove(rowKey: Uint8Array, stored: Uint8Array): void {
    this.count--
    this.#hash.remove(recordHash(stored))
    this.#table.set(rowKey, undefined)
  }
}

/**
 * Layout: item hash 2 × u32 · version and flags u8 · revision, created varints · optional expiresAt
 * and lease varints · optional attributes · value to the end. The hash covers `rowKey` and the rest
 * of the record. It detects corruption, and saves rehashing the old value on an overwrite.
 */
export function encodeRecord(rowKey: Uint8Array, record: KeyRecord): Uint8Array {
  const { value, revision, created, expiresAt, attributes, lease } = record
  const extra = attributes === undefined ? NO_BYTES : encodeAttributes(attributes)
  const expiryLength =
    (expiresAt === undefined ? 0 : varintLength(expiresAt)) +
    (lease === undefined ? 0 : varintLength(lease))
  const headLength = HASH_BYTES + 1 + varintLength(revision) + varintLength(created) + expiryLength
  const bytes = stateSlab.allocate(headLength + extra.length + value.length)
  bytes[HASH_BYTES] =
    RECORD_VERSION |
    (expiresAt === undefined ? 0 : HAS_EXPIRY) |
    (lease === undefined ? 0 : HAS_LEASE) |
    (attributes === undefined ? 0 : HAS_ATTRIBUTES)
  let offset = putVarint(bytes, HASH_BYTES + 1, revision)
  offset = putVarint(bytes, offset, created)
  if (expiresAt !== undefined) offset = putVarint(bytes, offset, expiresAt)
  if (lease !== undefined) offset = putVarint(bytes, offset, lease)
  if (attributes !== undefined) bytes.set(extra, offset)
  bytes.set(value, offset + extra.length)
  return sealRecord(rowKey, bytes)
}

export function withoutValue(stored: Uint8Array): Uint8Array {
  return transientSlab.copy(stored.subarray(0, stored.length - decodeRecord(stored).value.length))
}

/**
 * Whether `withoutValue` needs only the first bytes of a record: at most 33, without attributes or
 * a lease.
 */
export const hasShortHeader = (head: Uint8Array): boolean =>
  ((head[HASH_BYTES] as number) & (HAS_ATTRIBUTES | HAS_LEASE)) === 0

/** Whether all fields before the value lie within the head of a record. */
export const hasWholeHeader = (head: Uint8Array): boolean =>
  hasShortHeader(head) || headerLength(head) <= VALUE_HEAD_BYTES

/** Needs only the head of the record. */
export const revisionOf = (stored: Uint8Array): number =>
  new ByteReader(stored.subarray(HASH_BYTES + 1)).varint()

export function hasExpired(stored: Uint8Array | undefined, time: number): boolean {
  return time >= (expiryIn(stored) ?? Number.POSITIVE_INFINITY)
}

function expiryIn(stored: Uint8Array | undefined): number | undefined {
  if (stored === undefined || ((stored[HASH_BYTES] as number) & HAS_EXPIRY) === 0) return undefined
  return decodeRecord(stored).expiresAt
}

/**
 * Key records, pages, chunks, and the rows of backups and the history begin with their own hash.
 */
export const isSealedRow = (subKey: Uint8Array): boolean => SEALED_KINDS.includes(subKey[0])

/** Checks the hash of a sealed row. Other rows always pass. */
export function isIntactRow(subKey: Uint8Array, record: Uint8Array): boolean {
  return !isSealedRow(subKey) || hasValidHash(subKey, record)
}

/** What a write or a check reads of the key's present record. */
export const partNeededBy = ({ type }: DataOperation | KeyCheck): RecordPart =>
  type === 'put' || type === 'delete' || type === 'revision' || type === 'exists' ? 'head' : 'whole'

/** Whether a write has the same effect whatever the present record is. */
export const isBlindWrite = (item: DataOperation | KeyCheck): boolean =>
  (item.type === 'put' || item.type === 'delete') &&
  item.ifRevision === undefined &&
  !keepsTtl(item)

/** Computes the effect of `operation` on `current`, ignoring `ifRevision`. */
export function evaluateWrite(
  operation: DataOperation,
  current: KeyRecord | undefined,
  { number, time, flagsCounters }: CommandContext
): WriteEffect {
  switch (operation.type) {
    case 'put':
    case 'touch': {
      if (operation.type === 'touch' && current === undefined) {
        return { result: ABSENT, next: 'same' }
      }
      const left = operation.type === 'put' ? contentOf(operation) : (current as KeyRecord)
      const paged = operation.type === 'put' ? operation.paged : undefined
      const isKept = keepsTtl(operation)
      const next =
        paged === undefined
          ? successor(
              current,
              left,
              number,
              isKept ? current?.expiresAt : expiry(operation.ttlMs, time)
            )
          : pagedSuccessor(current, left.value, number, paged)
      const result = { type: 'written', revision: number } as const
      return {
        result,
        next: isKept || operation.type === 'touch' ? withLeaseOf(current, next) : next
      }
    }
    case 'delete':
      // Return `next: undefined` even for an absent key, to remove any expired record still stored.
      if (current === undefined) return { result: ABSENT, next: undefined }
      return { result: { type: 'deleted', revision: number }, next: undefined }
    case 'increment': {
      const value = sum(current, operation.by)
      if (value === undefined) return { result: NOT_A_NUMBER, next: 'same' }
      if (!isWithinBounds(value, operation)) {
        const before = { value: value - operation.by, ...timeLeft(current, time) }
        return { result: { type: 'out-of-bounds', ...before }, next: 'same' }
      }
      const isCounter = flagsCounters || current?.attributes !== undefined
      const counted = { value: encodeInteger(value), attributes: isCounter ? COUNTER : undefined }
      const expiresAt = current === undefined ? expiry(operation.ttlMs, time) : current.expiresAt
      const next = withLeaseOf(current, successor(current, counted, number, expiresAt))
      return { result: { type: 'counted', value, revision: number, ...timeLeft(next, time) }, next }
    }
    default:
      return unreachable(operation)
  }
}

/**
 * Gives a write over an expired key the next revision from the group's counter. The expiry and the
 * write are two changes, and the write must have the higher revision.
 */
function contextAfterExpiry({ type }: DataOperation, context: CommandContext): CommandContext {
  return WRITES[type].createsKey ? { ...context, number: context.nextNumber() } : context
}

function expiry(ttlMs: number | undefined, time: number): number | undefined {
  return ttlMs === undefined ? undefined : Math.min(time + ttlMs, Number.MAX_SAFE_INTEGER)
}

/** A key that a transaction has held can be past its expiry. */
function timeLeft(record: KeyRecord | undefined, time: number): { readonly expiresInMs?: number } {
  const expiresAt = record?.expiresAt
  return expiresAt === undefined ? {} : { expiresInMs: Math.max(0, expiresAt - time) }
}

export function unlessExpired(record: KeyRecord, time: number): KeyRecord | undefined {
  return record.expiresAt !== undefined && time >= record.expiresAt ? undefined : record
}

function withLeaseOf(current: KeyRecord | undefined, next: KeyRecord): KeyRecord {
  return current?.lease === undefined ? next : { ...next, lease: current.lease }
}

function contentOf(put: DataOperation & { readonly type: 'put' }): Content {
  const { value, contentEncoding } = put
  return contentEncoding === undefined ? put : { value, attributes: { contentEncoding } }
}

function pagedSuccessor(
  current: KeyRecord | undefined,
  value: Uint8Array,
  revision: number,
  { expiresAt, pageSet, pages }: PagedFields
): KeyRecord {
  const attributes = pageSet === undefined ? undefined : { pageSet }
  const next = successor(current, { value, attributes }, revision, expiresAt)
  return pages.length === 0 ? next : { ...next, pages }
}

export function successor(
  current: KeyRecord | undefined,
  { value, attributes }: Content,
  revision: number,
  expiresAt: number | undefined
): KeyRecord {
  const created = current?.created ?? revision
  if (attributes !== undefined && expiresAt === undefined)
    return { value, revision, created, attributes }
  const next =
    expiresAt === undefined ? { value, revision, created } : { value, revision, created, expiresAt }
  return attributes === undefined ? next : { ...next, attributes }
}

/** Returns undefined if the current value or the sum is not a safe integer. */
function sum(current: KeyRecord | undefined, by: number): number | undefined {
  const before = current === undefined ? 0 : integerIn(current)
  if (before === undefined) return undefined
  const after = before + by
  return Number.isSafeInteger(after) ? after : undefined
}

function encodeInteger(value: number): Uint8Array {
  const text = String(value)
  const bytes = new Uint8Array(text.length)
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i)
  return bytes
}

export function changedKey({ rowKey }: KeyChange): Uint8Array {
  return rowKey.subarray(1)
}

export function changedRecord({ record }: KeyChange): KeyRecord | undefined {
  return record === undefined ? undefined : decodeRecord(record)
}

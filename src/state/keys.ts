import { unreachable } from '../platform/assert.ts'
import {
  type Attributes,
  COUNTER,
  encodeAttributes,
  readAttributes
} from '../protocol/attributes.ts'
import { ByteReader, Malformed } from '../protocol/bytes.ts'
import type { DataOperation } from '../protocol/key-operation.ts'
import type { KeyResult } from '../protocol/result.ts'
import { stateSlab } from '../protocol/slab.ts'
import { hashItem, type ItemHash, type MultisetHash } from './multiset-hash.ts'
import { DATA_PREFIX, dataKey, dataLookup, expiryKey, readExpiryKey } from './row-keys.ts'
import type { Table } from './rows.ts'

/** A key as reads see it. */
export interface KeyRecord {
  /** A view into the stored record: never change it. */
  readonly value: Uint8Array
  /** The counter's number of the command that wrote it last. */
  readonly revision: number
  /** The counter's number of the command that made it exist. */
  readonly created: number
  /** Entry time from which on it is absent, in milliseconds since 1970. */
  readonly expiresAt?: number
  readonly attributes?: Attributes
}

/** Where in the log a command runs: in which entry, under which number and at which time. */
export interface CommandPosition {
  readonly index: number
  readonly time: number
  readonly number: number
}

/** A command while it runs. */
export interface CommandContext extends CommandPosition {
  /** See EntryBody. */
  readonly flagsCounters: boolean
  /** The next number of the counter, for what needs a second one. */
  nextNumber(): number
}

/** What an operation does: `next` stands there afterwards; undefined: nothing. */
export interface WriteEffect {
  readonly result: KeyResult
  readonly next: KeyRecord | undefined | 'same'
}

const RECORD_VERSION = 1
const HAS_EXPIRY = 0x80
const HAS_ATTRIBUTES = 0x40
const FLAGS = HAS_EXPIRY | HAS_ATTRIBUTES
const NO_BYTES = new Uint8Array(0)
const HASH_BYTES = 8
const ABSENT: KeyResult = { type: 'absent' }
const NOT_A_NUMBER: KeyResult = { type: 'not-a-number' }
/** What is replaced of a key. */
interface StoredKey {
  readonly rowKey: Uint8Array
  /** Undefined: nothing is stored. */
  readonly stored: Uint8Array | undefined
  /** It is stored, and its ttl is over. */
  readonly isExpired: boolean
  /** Of its deletion, if that is not the number of the command. */
  readonly deleteRevision?: number
}

/** The longest safe integer as text: -9007199254740991. */
const DIGITS_MAX = 17
/** Keys share a mark of when one of them was created: absences are told apart by it. */
const BUCKETS = 1_024

/** The keys of one group: what data commands change, and the hash of all of it. */
export class Keys {
  /** Records in the table, expired ones included. */
  count: number
  /** Is told every change; undefined: nobody is. */
  listener: ChangeListener | undefined
  readonly expiries: ExpiryIndex
  readonly #table: Table
  readonly #hash: MultisetHash

  /** For each bucket, at which index a key of it was created last. */
  readonly #createdAt: Float64Array

  /** `opened`: the index the state stands at. */
  constructor(
    table: Table,
    hash: MultisetHash,
    saved: { readonly count: number; readonly appliedIndex: number }
  ) {
    this.#table = table
    this.#hash = hash
    this.expiries = new ExpiryIndex(table, hash)
    this.count = saved.count
    this.#createdAt = new Float64Array(BUCKETS).fill(saved.appliedIndex)
  }

  /** The key at `time`: an expired one is absent. */
  read(key: Uint8Array, time: number): KeyRecord | undefined {
    const stored = this.#table.get(dataLookup(key))
    return stored === undefined ? undefined : unlessExpired(decodeRecord(stored), time)
  }

  /**
   * No key that is absent now, and shares the bucket of `key`, was created after this index. What
   * was before this object is not known: it begins with the index it was opened at.
   */
  absentSince(key: Uint8Array): number {
    return this.#createdAt[bucketOf(key)] as number
  }

  apply(operation: DataOperation, context: CommandContext): KeyResult {
    const rowKey = dataKey(operation.key)
    const stored = this.#table.get(rowKey)
    const current =
      stored === undefined ? undefined : unlessExpired(decodeRecord(stored), context.time)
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
    if (next !== 'same') this.#replace(operation.key, { rowKey, stored, isExpired }, next, context)
    return result
  }

  /** Whether `key` is stored, and was over at `time`. */
  isExpired(key: Uint8Array, time: number): boolean {
    const stored = this.#table.get(dataLookup(key))
    return stored !== undefined && unlessExpired(decodeRecord(stored), time) === undefined
  }

  /** Ends `key` if its ttl is over: it is not stored any more. */
  expire(key: Uint8Array, context: CommandPosition): void {
    const rowKey = dataKey(key)
    const stored = this.#table.get(rowKey)
    if (stored === undefined) return
    const current = unlessExpired(decodeRecord(stored), context.time)
    if (current !== undefined) {
      // Whoever asked for it was ahead of the time of this entry, and must look again.
      this.expiries.schedule(current.expiresAt ?? Number.POSITIVE_INFINITY)
      return
    }
    this.expiries.expiredCount++
    this.#replace(key, { rowKey, stored, isExpired: true }, undefined, context)
  }

  /**
   * What a decided transaction leaves under `key`; `next` undefined: nothing. `prepared`: when it
   * was prepared, and the revision of what it did: the time since does not count.
   */
  applyIntent(
    key: Uint8Array,
    next: KeyRecord | undefined,
    prepared: { readonly time: number; readonly revision: number },
    context: CommandPosition
  ): void {
    const rowKey = dataKey(key)
    const stored = this.#table.get(rowKey)
    const isExpired = stored !== undefined && !unlessExpired(decodeRecord(stored), prepared.time)
    this.#replace(
      key,
      { rowKey, stored, isExpired, deleteRevision: prepared.revision },
      next,
      context
    )
  }

  /** The one place where a key changes. */
  #replace(
    key: Uint8Array,
    previous: StoredKey,
    next: KeyRecord | undefined,
    context: CommandPosition
  ): void {
    const { rowKey, stored, isExpired, deleteRevision: revision = context.number } = previous
    const { listener } = this
    const position = context.number
    if (isExpired && listener !== undefined) {
      // Whoever wrote over it has drawn a number of its own, see `beyond`.
      const expiryRevision = next === undefined ? context.number : next.revision - 1
      listener({ position, rowKey, record: undefined, revision: expiryRevision, expired: true })
    }
    if (next === undefined) {
      if (stored === undefined) return
      this.#remove(rowKey, stored)
      if (!isExpired) listener?.({ position, rowKey, record: undefined, revision, expired: false })
      return
    }
    if (next.created === next.revision) this.#createdAt[bucketOf(key)] = context.index
    const record = this.#write(rowKey, stored, next)
    listener?.({ position, rowKey, record, revision: next.revision, expired: false })
  }

  #write(rowKey: Uint8Array, stored: Uint8Array | undefined, record: KeyRecord): Uint8Array {
    if (stored === undefined) this.count++
    else this.#hash.remove(recordHash(stored))
    this.expiries.update(rowKey.subarray(DATA_PREFIX.length), expiryIn(stored), record.expiresAt)
    const bytes = encodeRecord(rowKey, record)
    this.#hash.add(recordHash(bytes))
    this.#table.set(rowKey, bytes)
    return bytes
  }

  #remove(rowKey: Uint8Array, stored: Uint8Array): void {
    this.count--
    this.#hash.remove(recordHash(stored))
    this.expiries.update(rowKey.subarray(DATA_PREFIX.length), expiryIn(stored), undefined)
    this.#table.set(rowKey, undefined)
  }
}

/**
 * Layout: item hash, two u32 lanes · version u8 (top bit: has an expiry; the next: has attributes)
 * · revision, created varints · expiresAt varint · attributes · value to the end. The hash covers
 * `at` and all after itself. It is kept so that an overwrite can take the old item out of the sum
 * without hashing the old value again, and so that a record rotten on disk can be told from a sound
 * one.
 */
export function encodeRecord(rowKey: Uint8Array, record: KeyRecord): Uint8Array {
  const { value, revision, created, expiresAt, attributes } = record
  const extra = attributes === undefined ? NO_BYTES : encodeAttributes(attributes)
  const expiryLength = expiresAt === undefined ? 0 : varintLength(expiresAt)
  const headLength = HASH_BYTES + 1 + varintLength(revision) + varintLength(created) + expiryLength
  const bytes = stateSlab.allocate(headLength + extra.length + value.length)
  bytes[HASH_BYTES] =
    RECORD_VERSION |
    (expiresAt === undefined ? 0 : HAS_EXPIRY) |
    (attributes === undefined ? 0 : HAS_ATTRIBUTES)
  let offset = putVarint(bytes, HASH_BYTES + 1, revision)
  offset = putVarint(bytes, offset, created)
  if (expiresAt !== undefined) offset = putVarint(bytes, offset, expiresAt)
  if (attributes !== undefined) bytes.set(extra, offset)
  bytes.set(value, offset + extra.length)
  const [a, b] = hashItem(rowKey, bytes, HASH_BYTES)
  putU32(bytes, 0, a)
  putU32(bytes, 4, b)
  return bytes
}

/** Throws Malformed. The value is a view into `bytes`. */
export function decodeRecord(bytes: Uint8Array): KeyRecord {
  const reader = new ByteReader(bytes)
  reader.raw(HASH_BYTES)
  const version = reader.u8()
  if ((version & ~FLAGS) !== RECORD_VERSION) throw new Malformed('unknown record version')
  const revision = reader.varint()
  const created = reader.varint()
  if ((version & FLAGS) === 0) {
    return { value: reader.raw(reader.remaining), revision, created }
  }
  const expiry = version & HAS_EXPIRY ? { expiresAt: reader.varint() } : {}
  const more = version & HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  return { value: reader.raw(reader.remaining), revision, created, ...expiry, ...more }
}

/** Of a stored record all but its value, as bytes of their own: a record with an empty one. */
export function withoutValue(stored: Uint8Array): Uint8Array {
  return stored.slice(0, stored.length - decodeRecord(stored).value.length)
}

/** When the ttl of a stored record ends; undefined: it has none, or there is no record. */
function expiryIn(stored: Uint8Array | undefined): number | undefined {
  if (stored === undefined || ((stored[HASH_BYTES] as number) & HAS_EXPIRY) === 0) return undefined
  return decodeRecord(stored).expiresAt
}

/** Whether the record under `at` is, byte for byte, one that was written there. */
export function hasValidHash(rowKey: Uint8Array, bytes: Uint8Array): boolean {
  if (bytes.length <= HASH_BYTES) return false
  const [a, b] = hashItem(rowKey, bytes, HASH_BYTES)
  return u32At(bytes, 0) === a && u32At(bytes, 4) === b
}

/** Whether `record` can be one that was written under `subKey`, as far as it alone tells. */
export function isIntactRow(subKey: Uint8Array, record: Uint8Array): boolean {
  return subKey[0] !== DATA_PREFIX[0] || hasValidHash(subKey, record)
}

/** What a sound record adds to the state hash. */
export function recordHash(bytes: Uint8Array): ItemHash {
  return [u32At(bytes, 0), u32At(bytes, 4)]
}

function u32At(bytes: Uint8Array, offset: number): number {
  return (
    ((bytes[offset] as number) << 24) |
    ((bytes[offset + 1] as number) << 16) |
    ((bytes[offset + 2] as number) << 8) |
    (bytes[offset + 3] as number)
  )
}

function putU32(bytes: Uint8Array, offset: number, value: number): void {
  bytes[offset] = value >>> 24
  bytes[offset + 1] = value >>> 16
  bytes[offset + 2] = value >>> 8
  bytes[offset + 3] = value
}

/** As ByteWriter writes it, straight into a record of the right size. */
function putVarint(bytes: Uint8Array, offset: number, value: number): number {
  let position = offset
  let rest = value
  while (rest >= 0x80) {
    bytes[position++] = (rest % 128) | 0x80
    rest = Math.floor(rest / 128)
  }
  bytes[position++] = rest
  return position
}

function varintLength(value: number): number {
  let length = 1
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 128)) length++
  return length
}

/** What `operation` makes of `current`, whatever its condition. */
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
      const next = successor(current, left, number, expiry(operation.ttlMs, time))
      return { result: { type: 'written', revision: number }, next }
    }
    case 'delete':
      // What has expired and is still stored goes, too.
      if (current === undefined) return { result: ABSENT, next: undefined }
      return { result: { type: 'deleted', revision: number }, next: undefined }
    case 'increment': {
      const value = sum(current, operation.by)
      if (value === undefined) return { result: NOT_A_NUMBER, next: 'same' }
      const isCounter = flagsCounters || current?.attributes !== undefined
      const counted = { value: encodeInteger(value), attributes: isCounter ? COUNTER : undefined }
      const next = successor(current, counted, number, current?.expiresAt)
      const left = next.expiresAt === undefined ? {} : { expiresInMs: next.expiresAt - time }
      return { result: { type: 'counted', value, revision: number, ...left }, next }
    }
    default:
      return unreachable(operation)
  }
}

/**
 * Where what is written over an expired key gets its number: the expiry is a change as well, with
 * the number below, so that revisions of the key rise with each.
 */
function contextAfterExpiry({ type }: DataOperation, context: CommandContext): CommandContext {
  return type === 'put' || type === 'increment'
    ? { ...context, number: context.nextNumber() }
    : context
}

/** FNV-1a. */
function bucketOf(key: Uint8Array): number {
  let hash = 0x811c9dc5
  for (const byte of key) hash = Math.imul(hash ^ byte, 0x01000193)
  return (hash >>> 0) % BUCKETS
}

function expiry(ttlMs: number | undefined, time: number): number | undefined {
  return ttlMs === undefined ? undefined : Math.min(time + ttlMs, Number.MAX_SAFE_INTEGER)
}

/** Undefined: its time is over. */
export function unlessExpired(record: KeyRecord, time: number): KeyRecord | undefined {
  return record.expiresAt !== undefined && time >= record.expiresAt ? undefined : record
}

/** What a write leaves as the value, and says of it. */
interface Content {
  readonly value: Uint8Array
  readonly attributes?: Attributes | undefined
}

function contentOf(put: DataOperation & { readonly type: 'put' }): Content {
  const { value, contentEncoding } = put
  return contentEncoding === undefined ? put : { value, attributes: { contentEncoding } }
}

function successor(
  current: KeyRecord | undefined,
  { value, attributes }: Content,
  revision: number,
  expiresAt: number | undefined
): KeyRecord {
  const created = current?.created ?? revision
  const next =
    expiresAt === undefined ? { value, revision, created } : { value, revision, created, expiresAt }
  return attributes === undefined ? next : { ...next, attributes }
}

/** Undefined: no number there, or the sum is not a safe integer. */
function sum(current: KeyRecord | undefined, by: number): number | undefined {
  const before = current === undefined ? 0 : integerIn(current)
  if (before === undefined) return undefined
  const after = before + by
  return Number.isSafeInteger(after) ? after : undefined
}

/** What `increment` adds to. A value with a content encoding is none, whatever its bytes are. */
export function integerIn({ value, attributes }: Content): number | undefined {
  return attributes?.contentEncoding === undefined ? canonicalInteger(value) : undefined
}

/** The safe integer whose one canonical decimal text `value` is. */
export function canonicalInteger(value: Uint8Array): number | undefined {
  const length = value.length
  if (length === 0 || length > DIGITS_MAX) return undefined
  const negative = value[0] === 0x2d
  const first = negative ? 1 : 0
  if (first === length) return undefined
  if (value[first] === 0x30) return length === 1 ? 0 : undefined
  let magnitude = 0
  for (let i = first; i < length; i++) {
    const digit = (value[i] as number) - 0x30
    if (digit < 0 || digit > 9) return undefined
    magnitude = magnitude * 10 + digit
  }
  if (!Number.isSafeInteger(magnitude)) return undefined
  return negative ? -magnitude : magnitude
}

function encodeInteger(value: number): Uint8Array {
  const text = String(value)
  const bytes = new Uint8Array(text.length)
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i)
  return bytes
}

/** What a command made of one key, as it is told to whoever listens. Its arrays never change. */
export interface KeyChange {
  /** The number of the command: rises in the order of apply, equal on all replicas. */
  readonly position: number
  /** The key of the row, see dataKey. */
  readonly rowKey: Uint8Array
  /** What stands there now, as it is stored; undefined: nothing. */
  readonly record: Uint8Array | undefined
  /** Of the key: higher with each change of it. */
  readonly revision: number
  /** Its ttl was over. */
  readonly expired: boolean
}

/** Hears of changes as they are applied, those of one command right after each other. */
export type ChangeListener = (evaluateWrite: KeyChange) => void

/** The key that changed: a view. */
export function changedKey({ rowKey }: KeyChange): Uint8Array {
  return rowKey.subarray(1)
}

/** The record it has now: its value is a view; undefined: it is gone. */
export function changedRecord({ record }: KeyChange): KeyRecord | undefined {
  return record === undefined ? undefined : decodeRecord(record)
}

/** Rows have all they say in their keys. */
const NOTHING = new Uint8Array(0)

/**
 * The keys of one group that have a ttl, in the order in which it ends: a row of the table for
 * each, so that they take no memory, and are in snapshots and there after a start.
 */
export class ExpiryIndex {
  /** No ttl that was set since ends before this, nor any other, as far as known; ms since 1970. */
  soonest = 0
  /** Keys that ended by their ttl since the state was opened. */
  expiredCount = 0
  readonly #table: Table
  readonly #hash: MultisetHash

  constructor(table: Table, hash: MultisetHash) {
    this.#table = table
    this.#hash = hash
  }

  /** The ttl of `key` ended at `before` and ends at `after` now; undefined: it has none. */
  update(key: Uint8Array, before: number | undefined, after: number | undefined): void {
    if (before === after) return
    if (before !== undefined) this.#remove(expiryKey(before, key))
    if (after === undefined) return
    const rowKey = expiryKey(after, key)
    this.#hash.add(hashItem(rowKey, NOTHING, 0))
    this.#table.set(rowKey, NOTHING)
    this.schedule(after)
  }

  /** Something ends at `time`, or may. */
  schedule(time: number): void {
    if (time < this.soonest) this.soonest = time
  }

  /** States that were written before there were rows lack some. */
  #remove(rowKey: Uint8Array): void {
    if (this.#table.get(rowKey) === undefined) return
    this.#hash.remove(hashItem(rowKey, NOTHING, 0))
    this.#table.set(rowKey, undefined)
  }
}

/** Throws Malformed unless `key` and `value` can be such a row. */
export function checkExpiryRow(key: Uint8Array, value: Uint8Array): void {
  readExpiryKey(key)
  if (value.length > 0) throw new Malformed('an expiry that says more than when')
}

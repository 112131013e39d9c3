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
import { lasting } from '../protocol/slab.ts'
import { hashItem, type ItemHash, type Multiset } from './multiset-hash.ts'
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
export interface Use {
  readonly index: number
  readonly time: number
  readonly number: number
}

/** A command while it runs. */
export interface Running extends Use {
  /** See EntryBody. */
  readonly flagsCounters: boolean
  /** The next number of the counter, for what needs a second one. */
  draw(): number
}

/** What an operation does: `next` stands there afterwards; undefined: nothing. */
export interface Change {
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
interface Standing {
  readonly at: Uint8Array
  /** Undefined: nothing is stored. */
  readonly stored: Uint8Array | undefined
  /** It is stored, and its ttl is over. */
  readonly isOver: boolean
  /** Of its deletion, if that is not the number of the command. */
  readonly goneAt?: number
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
  readonly expiries: Expiries
  readonly #table: Table
  readonly #hash: Multiset

  /** For each bucket, at which index a key of it was created last. */
  readonly #createdAt: Float64Array

  /** `opened`: the index the state stands at. */
  constructor(
    table: Table,
    hash: Multiset,
    saved: { readonly count: number; readonly opened: number }
  ) {
    this.#table = table
    this.#hash = hash
    this.expiries = new Expiries(table, hash)
    this.count = saved.count
    this.#createdAt = new Float64Array(BUCKETS).fill(saved.opened)
  }

  /** The key at `time`: an expired one is absent. */
  read(key: Uint8Array, time: number): KeyRecord | undefined {
    const stored = this.#table.get(dataLookup(key))
    return stored === undefined ? undefined : alive(decodeRecord(stored), time)
  }

  /**
   * No key that is absent now, and shares the bucket of `key`, was created after this index. What
   * was before this object is not known: it begins with the index it was opened at.
   */
  quietSince(key: Uint8Array): number {
    return this.#createdAt[bucketOf(key)] as number
  }

  apply(operation: DataOperation, now: Running): KeyResult {
    const at = dataKey(operation.key)
    const stored = this.#table.get(at)
    const current = stored === undefined ? undefined : alive(decodeRecord(stored), now.time)
    if (operation.ifRevision !== undefined) {
      const revision = current?.revision ?? 0
      if (operation.ifRevision !== revision) return { type: 'conflict', revision }
    }
    const isOver = stored !== undefined && current === undefined
    const { result, next } = change(operation, current, isOver ? beyond(operation, now) : now)
    if (next !== 'same') this.#replace(operation.key, { at, stored, isOver }, next, now)
    return result
  }

  /** Whether `key` is stored, and was over at `time`. */
  isOver(key: Uint8Array, time: number): boolean {
    const stored = this.#table.get(dataLookup(key))
    return stored !== undefined && alive(decodeRecord(stored), time) === undefined
  }

  /** Ends `key` if its ttl is over: it is not stored any more. */
  end(key: Uint8Array, now: Use): void {
    const at = dataKey(key)
    const stored = this.#table.get(at)
    if (stored === undefined) return
    const current = alive(decodeRecord(stored), now.time)
    if (current !== undefined) {
      // Whoever asked for it was ahead of the time of this entry, and must look again.
      this.expiries.expect(current.expiresAt ?? Number.POSITIVE_INFINITY)
      return
    }
    this.expiries.ended++
    this.#replace(key, { at, stored, isOver: true }, undefined, now)
  }

  /**
   * What a decided transaction leaves under `key`; `next` undefined: nothing. `prepared`: when it
   * was prepared, and the revision of what it did: the time since does not count.
   */
  settle(
    key: Uint8Array,
    next: KeyRecord | undefined,
    prepared: { readonly time: number; readonly revision: number },
    now: Use
  ): void {
    const at = dataKey(key)
    const stored = this.#table.get(at)
    const isOver = stored !== undefined && !alive(decodeRecord(stored), prepared.time)
    this.#replace(key, { at, stored, isOver, goneAt: prepared.revision }, next, now)
  }

  /** The one place where a key changes. */
  #replace(key: Uint8Array, standing: Standing, next: KeyRecord | undefined, now: Use): void {
    const { at, stored, isOver, goneAt: revision = now.number } = standing
    const { listener } = this
    const position = now.number
    if (isOver && listener !== undefined) {
      // Whoever wrote over it has drawn a number of its own, see `beyond`.
      const ended = next === undefined ? now.number : next.revision - 1
      listener({ position, at, record: undefined, revision: ended, expired: true })
    }
    if (next === undefined) {
      if (stored === undefined) return
      this.#remove(at, stored)
      if (!isOver) listener?.({ position, at, record: undefined, revision, expired: false })
      return
    }
    if (next.created === next.revision) this.#createdAt[bucketOf(key)] = now.index
    const record = this.#write(at, stored, next)
    listener?.({ position, at, record, revision: next.revision, expired: false })
  }

  #write(at: Uint8Array, stored: Uint8Array | undefined, record: KeyRecord): Uint8Array {
    if (stored === undefined) this.count++
    else this.#hash.remove(recordHash(stored))
    this.expiries.moved(at.subarray(DATA_PREFIX.length), expiryIn(stored), record.expiresAt)
    const bytes = encodeRecord(at, record)
    this.#hash.add(recordHash(bytes))
    this.#table.set(at, bytes)
    return bytes
  }

  #remove(at: Uint8Array, stored: Uint8Array): void {
    this.count--
    this.#hash.remove(recordHash(stored))
    this.expiries.moved(at.subarray(DATA_PREFIX.length), expiryIn(stored), undefined)
    this.#table.set(at, undefined)
  }
}

/**
 * Layout: item hash, two u32 lanes · version u8 (top bit: has an expiry; the next: has attributes)
 * · revision, created varints · expiresAt varint · attributes · value to the end. The hash covers
 * `at` and all after itself. It is kept so that an overwrite can take the old item out of the sum
 * without hashing the old value again, and so that a record rotten on disk can be told from a sound
 * one.
 */
export function encodeRecord(at: Uint8Array, record: KeyRecord): Uint8Array {
  const { value, revision, created, expiresAt, attributes } = record
  const extra = attributes === undefined ? NO_BYTES : encodeAttributes(attributes)
  const expiryLength = expiresAt === undefined ? 0 : varintLength(expiresAt)
  const headLength = HASH_BYTES + 1 + varintLength(revision) + varintLength(created) + expiryLength
  const bytes = lasting.cut(headLength + extra.length + value.length)
  bytes[HASH_BYTES] =
    RECORD_VERSION |
    (expiresAt === undefined ? 0 : HAS_EXPIRY) |
    (attributes === undefined ? 0 : HAS_ATTRIBUTES)
  let offset = putVarint(bytes, HASH_BYTES + 1, revision)
  offset = putVarint(bytes, offset, created)
  if (expiresAt !== undefined) offset = putVarint(bytes, offset, expiresAt)
  if (attributes !== undefined) bytes.set(extra, offset)
  bytes.set(value, offset + extra.length)
  const [a, b] = hashItem(at, bytes, HASH_BYTES)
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
export function isSound(at: Uint8Array, bytes: Uint8Array): boolean {
  if (bytes.length <= HASH_BYTES) return false
  const [a, b] = hashItem(at, bytes, HASH_BYTES)
  return u32At(bytes, 0) === a && u32At(bytes, 4) === b
}

/** Whether `record` can be one that was written under `subKey`, as far as it alone tells. */
export function isSoundRecord(subKey: Uint8Array, record: Uint8Array): boolean {
  return subKey[0] !== DATA_PREFIX[0] || isSound(subKey, record)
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
  let at = offset
  let rest = value
  while (rest >= 0x80) {
    bytes[at++] = (rest % 128) | 0x80
    rest = Math.floor(rest / 128)
  }
  bytes[at++] = rest
  return at
}

function varintLength(value: number): number {
  let length = 1
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 128)) length++
  return length
}

/** What `operation` makes of `current`, whatever its condition. */
export function change(
  operation: DataOperation,
  current: KeyRecord | undefined,
  { number, time, flagsCounters }: Running
): Change {
  switch (operation.type) {
    case 'put':
    case 'touch': {
      if (operation.type === 'touch' && current === undefined) {
        return { result: ABSENT, next: 'same' }
      }
      const left = operation.type === 'put' ? written(operation) : (current as KeyRecord)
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
      const counted = { value: digits(value), attributes: isCounter ? COUNTER : undefined }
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
function beyond({ type }: DataOperation, now: Running): Running {
  return type === 'put' || type === 'increment' ? { ...now, number: now.draw() } : now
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
export function alive(record: KeyRecord, time: number): KeyRecord | undefined {
  return record.expiresAt !== undefined && time >= record.expiresAt ? undefined : record
}

/** What a write leaves as the value, and says of it. */
interface Content {
  readonly value: Uint8Array
  readonly attributes?: Attributes | undefined
}

function written(put: DataOperation & { readonly type: 'put' }): Content {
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

function digits(value: number): Uint8Array {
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
  readonly at: Uint8Array
  /** What stands there now, as it is stored; undefined: nothing. */
  readonly record: Uint8Array | undefined
  /** Of the key: higher with each change of it. */
  readonly revision: number
  /** Its ttl was over. */
  readonly expired: boolean
}

/** Hears of changes as they are applied, those of one command right after each other. */
export type ChangeListener = (change: KeyChange) => void

/** The key that changed: a view. */
export function changedKey({ at }: KeyChange): Uint8Array {
  return at.subarray(1)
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
export class Expiries {
  /** No ttl that was set since ends before this, nor any other, as far as known; ms since 1970. */
  soonest = 0
  /** Keys that ended by their ttl since the state was opened. */
  ended = 0
  readonly #table: Table
  readonly #hash: Multiset

  constructor(table: Table, hash: Multiset) {
    this.#table = table
    this.#hash = hash
  }

  /** The ttl of `key` ended at `before` and ends at `after` now; undefined: it has none. */
  moved(key: Uint8Array, before: number | undefined, after: number | undefined): void {
    if (before === after) return
    if (before !== undefined) this.#remove(expiryKey(before, key))
    if (after === undefined) return
    const at = expiryKey(after, key)
    this.#hash.add(hashItem(at, NOTHING, 0))
    this.#table.set(at, NOTHING)
    this.expect(after)
  }

  /** Something ends at `time`, or may. */
  expect(time: number): void {
    if (time < this.soonest) this.soonest = time
  }

  /** States that were written before there were rows lack some. */
  #remove(at: Uint8Array): void {
    if (this.#table.get(at) === undefined) return
    this.#hash.remove(hashItem(at, NOTHING, 0))
    this.#table.set(at, undefined)
  }
}

/** Throws Malformed unless `key` and `value` can be such a row. */
export function checkExpiry(key: Uint8Array, value: Uint8Array): void {
  readExpiryKey(key)
  if (value.length > 0) throw new Malformed('an expiry that says more than when')
}

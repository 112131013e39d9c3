import { encodeAttributes, readAttributes } from './attributes.ts'
import { ByteReader, ByteWriter, concatBytes, Malformed } from './bytes.ts'
import { KEY_BYTES_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, VALUE_BYTES_MAX } from './limits.ts'
import type { ObservedExpiry, ReadRecord } from './read.ts'

/** Keys k of a group with start <= k < end, in byte order. */
export interface KeySpan {
  /** Empty for no lower bound. */
  readonly start: Uint8Array
  /** Undefined for no upper bound. */
  readonly end: Uint8Array | undefined
}

export interface ScanRequest extends KeySpan {
  readonly reverse: boolean
  readonly keysOnly: boolean
  /** Asks for `isLeased` in the entries. Readers before version 3 know neither. */
  readonly marksLeases?: boolean | undefined
  /**
   * Returns the records as the history knows them: with expired and flushed keys until their sweep,
   * and without the writes of unresolved transactions. `expiresInMs` is then meaningless.
   */
  readonly isRaw?: boolean | undefined
  /** A page ends at whichever limit it reaches first. A single entry may exceed `bytesMax`. */
  readonly entriesMax: number
  readonly bytesMax: number
}

/** With `keysOnly`, the value is empty. */
export interface ScanEntry extends ReadRecord {
  readonly key: Uint8Array
  readonly isLeased?: true
}

/** A consistent read of the first part of the span, in key order. */
export interface ScanPage {
  readonly entries: readonly ScanEntry[]
  /** The next page's `start` (its `end` in a reverse scan). Undefined on the last page. */
  readonly next: Uint8Array | undefined
  /** The highest revision and expiry time among the keys that were skipped as expired. */
  readonly observedExpiry?: ObservedExpiry | undefined
}

/** A range bound can be one byte longer than a key, because `keyAfter` appends a byte. */
export const BOUND_BYTES_MAX = KEY_BYTES_MAX + 1
const HAS_END = 1
const REVERSE = 2
const KEYS_ONLY = 4
const MARKS_LEASES = 8
const RAW = 16
const HAS_NEXT = 1
const HAS_OBSERVED_EXPIRY = 2
const EXPIRES = 1
/** Sent only to receivers with protocol version 2 or later. */
const HAS_ATTRIBUTES = 2
const LEASED = 4

/** Layout: flags u8 · entriesMax, bytesMax varints · start, optional end (length-prefixed). */
export function encodeScan(scan: ScanRequest): Uint8Array {
  const { start, end, reverse, keysOnly, entriesMax, bytesMax } = scan
  const writer = new ByteWriter(start.length + (end?.length ?? 0) + 32)
  const flags = (end ? HAS_END : 0) | (reverse ? REVERSE : 0) | (keysOnly ? KEYS_ONLY : 0)
  writer.u8(flags | (scan.marksLeases ? MARKS_LEASES : 0) | (scan.isRaw ? RAW : 0))
  writer.varint(entriesMax).varint(bytesMax).bytes(start)
  if (end !== undefined) writer.bytes(end)
  return writer.finish()
}

/** Throws Malformed. Keys are views into `bytes`. */
export function decodeScan(bytes: Uint8Array): ScanRequest {
  const reader = new ByteReader(bytes)
  const flags = reader.u8()
  if (flags > (HAS_END | REVERSE | KEYS_ONLY | MARKS_LEASES | RAW))
    throw new Malformed(`unknown scan flags ${flags}`)
  const entriesMax = reader.varint()
  const bytesMax = reader.varint()
  if (entriesMax < 1 || entriesMax > SCAN_ENTRIES_MAX)
    throw new Malformed(`the page size is ${entriesMax} entries; expected 1 to ${SCAN_ENTRIES_MAX}`)
  if (bytesMax > SCAN_BYTES_MAX)
    throw new Malformed(`the page size is ${bytesMax} bytes; the maximum is ${SCAN_BYTES_MAX}`)
  const start = reader.bytes(BOUND_BYTES_MAX)
  const end = flags & HAS_END ? reader.bytes(BOUND_BYTES_MAX) : undefined
  reader.end()
  const reverse = (flags & REVERSE) !== 0
  const scan = { start, end, reverse, keysOnly: (flags & KEYS_ONLY) !== 0, entriesMax, bytesMax }
  const marked = flags & MARKS_LEASES ? { ...scan, marksLeases: true } : scan
  return flags & RAW ? { ...marked, isRaw: true } : marked
}

// These read one flag of an encoded ScanRequest without validating it.
export const marksLeases = (scan: Uint8Array): boolean => ((scan[0] ?? 0) & MARKS_LEASES) !== 0
export const isRawScan = (scan: Uint8Array): boolean => ((scan[0] ?? 0) & RAW) !== 0

/**
 * Layout: flags u8 · [next] · [observed expiry: revision, expiresAt] · count varint · entries.
 * Entry: key · flags u8 · revision · [expiresInMs, expiresAt] · [attributes] · value.
 * Fields in brackets are optional. Keys and values are length-prefixed.
 */
export function encodeScanPage(
  { entries, next, observedExpiry }: ScanPage,
  /** Is copied in front of the page. */
  head?: Uint8Array
): Uint8Array {
  let size = 64 + (head?.length ?? 0) + (next?.length ?? 0)
  for (const { key, value } of entries) size += key.length + value.length + 40
  const writer = new ByteWriter(size)
  if (head !== undefined) writer.raw(head)
  writer.u8((next ? HAS_NEXT : 0) | (observedExpiry ? HAS_OBSERVED_EXPIRY : 0))
  if (next !== undefined) writer.bytes(next)
  if (observedExpiry !== undefined)
    writer.varint(observedExpiry.revision).varint(observedExpiry.expiresAt)
  writer.varint(entries.length)
  for (const { key, value, revision, expiresInMs, expiresAt, attributes, isLeased } of entries) {
    const expires = expiresInMs !== undefined && expiresAt !== undefined
    writer
      .bytes(key)
      .u8((expires ? EXPIRES : 0) | (attributes ? HAS_ATTRIBUTES : 0) | (isLeased ? LEASED : 0))
      .varint(revision)
    if (expires) writer.varint(expiresInMs).varint(expiresAt)
    if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
    writer.bytes(value)
  }
  return writer.finish()
}

/** Throws Malformed. Keys and values are views into `bytes`. */
export function decodeScanPage(bytes: Uint8Array): ScanPage {
  const reader = new ByteReader(bytes)
  const flags = reader.u8()
  if (flags > (HAS_NEXT | HAS_OBSERVED_EXPIRY)) throw new Malformed(`unknown page flags ${flags}`)
  const next = flags & HAS_NEXT ? reader.bytes(BOUND_BYTES_MAX) : undefined
  const observedExpiry =
    flags & HAS_OBSERVED_EXPIRY
      ? { revision: reader.varint(), expiresAt: reader.varint() }
      : undefined
  const entries = reader.list(SCAN_ENTRIES_MAX, readEntry)
  reader.end()
  return { entries, next, observedExpiry }
}

function readEntry(reader: ByteReader): ScanEntry {
  const key = reader.bytes(KEY_BYTES_MAX)
  if (key.length === 0) throw new Malformed('empty key')
  const flags = reader.u8()
  if (flags > (EXPIRES | HAS_ATTRIBUTES | LEASED))
    throw new Malformed(`unknown entry flags ${flags}`)
  const revision = reader.varint()
  if (flags === 0) return { key, revision, value: reader.bytes(VALUE_BYTES_MAX) }
  const expiry = flags & EXPIRES ? { expiresInMs: reader.varint(), expiresAt: reader.varint() } : {}
  const more = flags & HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  const entry = { key, revision, ...expiry, ...more, value: reader.bytes(VALUE_BYTES_MAX) }
  return flags & LEASED ? { ...entry, isLeased: true } : entry
}

/** The smallest key that is greater than `key`. */
export function keyAfter(key: Uint8Array): Uint8Array {
  const next = new Uint8Array(key.length + 1)
  next.set(key)
  return next
}

export function spanOfPrefix(prefix: Uint8Array): KeySpan {
  let length = prefix.length
  while (length > 0 && prefix[length - 1] === 0xff) length--
  if (length === 0) return { start: prefix, end: undefined }
  const end = prefix.slice(0, length)
  end[length - 1] = (end[length - 1] as number) + 1
  return { start: prefix, end }
}

/** Returns the span of the same keys with `prefix` prepended. */
export function prefixedSpan(prefix: Uint8Array, { start, end }: KeySpan): KeySpan {
  return {
    start: concatBytes([prefix, start]),
    end: end === undefined ? spanOfPrefix(prefix).end : concatBytes([prefix, end])
  }
}

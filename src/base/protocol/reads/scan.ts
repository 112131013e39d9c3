import { type ByteReader, concatBytes, Malformed } from '../bytes.ts'
import { bytes, layout, list, maybe, type ValueOf, varint, within } from '../encoding/layout.ts'
import { bit, flagsByte, ifBit, mark, orElse, orUndefined, struct } from '../encoding/struct.ts'
import { ATTRIBUTES, readAttributes } from '../keys/attributes.ts'
import { KEY_BYTES_MAX, SCAN_BYTES_MAX, SCAN_ENTRIES_MAX, VALUE_BYTES_MAX } from '../limits.ts'
import type { ReadRecord } from './read.ts'
import { OBSERVED_EXPIRY } from './read.ts'

/** A range bound can be one byte longer than a key, because `keyAfter` appends a byte. */
export const BOUND = bytes(KEY_BYTES_MAX + 1)

/** Keys k of a group with start <= k < end, in byte order. */
export type KeySpan = ValueOf<typeof KEY_SPAN>
export const KEY_SPAN = struct({
  /** Empty for no lower bound. */
  start: BOUND,
  /** Undefined for no upper bound. */
  end: maybe(BOUND)
})

const MARKS_LEASES = 8
const RAW = 16
const CREATION = 32
const KEYS_ENOUGH = 64
const COUNT_ENOUGH = 128

/** The cluster version of `areKeysEnough` and `isCountEnough`. */
export const SCAN_HINTS_SINCE = 8
export const hasScanHints = ([flags = 0]: Uint8Array): boolean => flags >= KEYS_ENOUGH

export type ScanRequest = ValueOf<typeof SCAN_REQUEST>
export const SCAN_REQUEST = struct(
  flagsByte((flags) => `unknown scan flags ${flags}`),
  {
    reverse: bit(2),
    keysOnly: bit(4),
    /** Asks for `isLeased` in the entries. */
    marksLeases: ifBit(MARKS_LEASES, mark),
    /**
     * Returns the records as the history knows them: with expired and flushed keys until their
     * sweep, and without the writes of unresolved transactions. `expiresInMs` is then meaningless.
     */
    isRaw: ifBit(RAW, mark),
    /** Version 7: in a span of one watched key, lowers `applied` in the reply to its `absentSince`. */
    asksForCreation: ifBit(CREATION, mark),
    /** Lets the node leave the records unread. The entries then have the revision 0, and no TTL. */
    areKeysEnough: ifBit(KEYS_ENOUGH, mark),
    /** Lets the node reply with `omitted` in place of the entries. */
    isCountEnough: ifBit(COUNT_ENOUGH, mark),
    /** A page ends at whichever limit it reaches first. A single entry may exceed `bytesMax`. */
    entriesMax: within(
      varint,
      [1, SCAN_ENTRIES_MAX],
      (n) => `the page size is ${n} entries; expected 1 to ${SCAN_ENTRIES_MAX}`
    ),
    bytesMax: within(
      varint,
      [0, SCAN_BYTES_MAX],
      (n) => `the page size is ${n} bytes; the maximum is ${SCAN_BYTES_MAX}`
    ),
    start: BOUND,
    end: orElse(ifBit(1, BOUND), undefined)
  }
)

/** With `keysOnly`, the value is empty. */
export interface ScanEntry extends ReadRecord {
  readonly key: Uint8Array
  readonly isLeased?: true
}

const EXPIRES = 1
const HAS_ATTRIBUTES = 2
const LEASED = 4

/** It is written by hand for speed. */
const SCAN_ENTRY = layout<ScanEntry>({
  size: ({ key, value, attributes }) =>
    key.length + value.length + 40 + (attributes ? ATTRIBUTES.size(attributes) : 0),
  write(writer, { key, value, revision, expiresInMs, expiresAt, attributes, isLeased }) {
    const expires = expiresInMs !== undefined && expiresAt !== undefined
    const flags = (expires ? EXPIRES : 0) | (attributes ? HAS_ATTRIBUTES : 0)
    writer.bytes(key).u8(isLeased ? flags | LEASED : flags)
    writer.varint(revision)
    if (expires) writer.varint(expiresInMs).varint(expiresAt)
    if (attributes !== undefined) ATTRIBUTES.write(writer, attributes)
    writer.bytes(value)
  },
  read: readEntry
})

/** A consistent read of the first part of the span, in key order. */
export type ScanPage = ValueOf<typeof SCAN_PAGE>
export const SCAN_PAGE = struct(
  flagsByte((flags) => `unknown page flags ${flags}`),
  {
    /** The next page's `start` (its `end` in a reverse scan). Undefined on the last page. */
    next: orElse(ifBit(1, BOUND), undefined),
    /** The highest revision and expiry time among the keys that were skipped as expired. */
    observedExpiry: orUndefined(ifBit(2, OBSERVED_EXPIRY)),
    /** The number of keys that the page has besides its entries. */
    omitted: ifBit(4, varint),
    entries: list(SCAN_ENTRIES_MAX, SCAN_ENTRY)
  }
)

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

import { type Attributes, encodeAttributes, readAttributes } from './attributes.ts'
import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { LOG_NUMBER_MAX, VALUE_BYTES_MAX } from './limits.ts'

/** What a read answers about a key that exists. */
export interface ReadRecord {
  readonly value: Uint8Array
  readonly revision: number
  /** Milliseconds left, at the moment of the answer. */
  readonly expiresInMs?: number
  /** When that is over, by the time of the group. */
  readonly expiresAt?: number
  readonly attributes?: Attributes
}

/**
 * A key past its ttl by the clock of the answering replica alone: no entry says so yet, and another
 * replica, whose clock is behind, would show it still.
 */
export interface ObservedExpiry {
  /** Of the record that was passed over. */
  readonly revision: number
  readonly expiresAt: number
}

/** Neither: there is no such key, and the log says so. */
export interface ReadResponse {
  readonly record?: ReadRecord
  readonly observedExpiry?: ObservedExpiry
  /**
   * Of an absent key, if the replica tells: an index of its log after which no key was created that
   * this one could be. Absent at one moment after it, it was absent ever since.
   */
  readonly absentSince?: number
}

interface StoredRecord {
  readonly value: Uint8Array
  readonly revision: number
  readonly expiresAt?: number | undefined
  readonly attributes?: Attributes | undefined
}

const ABSENT = Uint8Array.of(0)
const PRESENT = 1
const EXPIRES = 2
const EXPIRED = 4
const HAS_ATTRIBUTES = 8

/**
 * Body of an `ok` reply to `get`, by its first byte:
 *
 *   0       absent; then nothing, or the index of ReadAnswer.quietSince
 *   1       revision · value to the end
 *   1 | 2   revision · ms left · expires at · value to the end
 *   4       absent by the clock alone: revision · expires at
 *   … | 8   with 1: attributes stand before the value; only for readers from version 2 on
 */
export function encodeRead(
  record: StoredRecord | undefined,
  now: number,
  absentSince?: number
): Uint8Array {
  if (record === undefined) {
    if (absentSince === undefined) return ABSENT
    return new ByteWriter(12).u8(0).varint(absentSince).finish()
  }
  const { value, revision, expiresAt, attributes } = record
  const writer = new ByteWriter(value.length + 24)
  const present = attributes === undefined ? PRESENT : PRESENT | HAS_ATTRIBUTES
  if (expiresAt === undefined) writer.u8(present).varint(revision)
  else if (now < expiresAt) {
    writer.u8(present | EXPIRES).varint(revision)
    writer.varint(expiresAt - now).varint(expiresAt)
  } else return writer.u8(EXPIRED).varint(revision).varint(expiresAt).finish()
  if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
  return writer.raw(value).finish()
}

/** Throws Malformed. The value is a view into `bytes`. */
export function decodeRead(bytes: Uint8Array): ReadResponse {
  const reader = new ByteReader(bytes)
  const flags = reader.u8()
  switch (flags) {
    case 0: {
      if (reader.remaining === 0) return {}
      const absentSince = reader.varint()
      if (absentSince > LOG_NUMBER_MAX) throw new Malformed('an index that nobody counts to')
      reader.end()
      return { absentSince }
    }
    case PRESENT: {
      const revision = reader.varint()
      return { record: { value: readValue(reader), revision } }
    }
    case PRESENT | EXPIRES: {
      const revision = reader.varint()
      const expiresInMs = reader.varint()
      const expiresAt = reader.varint()
      return { record: { value: readValue(reader), revision, expiresInMs, expiresAt } }
    }
    case EXPIRED: {
      const observedExpiry = { revision: reader.varint(), expiresAt: reader.varint() }
      reader.end()
      return { observedExpiry }
    }
    case PRESENT | HAS_ATTRIBUTES:
    case PRESENT | EXPIRES | HAS_ATTRIBUTES: {
      const revision = reader.varint()
      const expiry =
        flags & EXPIRES ? { expiresInMs: reader.varint(), expiresAt: reader.varint() } : {}
      const attributes = readAttributes(reader)
      return { record: { value: readValue(reader), revision, ...expiry, attributes } }
    }
    default:
      throw new Malformed('unknown read flags')
  }
}

/** The one lapse that stands for both: it passes over whatever either of them does. */
export function mergeExpiries(
  a: ObservedExpiry | undefined,
  b: ObservedExpiry | undefined
): ObservedExpiry | undefined {
  if (a === undefined || b === undefined) return a ?? b
  return {
    revision: Math.max(a.revision, b.revision),
    expiresAt: Math.max(a.expiresAt, b.expiresAt)
  }
}

/** Whether whoever saw `lapse` has seen the end of `record`, too. */
export function isKnownExpired(record: ReadRecord, observedExpiry: ObservedExpiry): boolean {
  const { revision, expiresAt = Number.POSITIVE_INFINITY } = record
  return revision <= observedExpiry.revision && expiresAt <= observedExpiry.expiresAt
}

function readValue(reader: ByteReader): Uint8Array {
  if (reader.remaining > VALUE_BYTES_MAX) throw new Malformed('value too large')
  return reader.raw(reader.remaining)
}

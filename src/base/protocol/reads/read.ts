import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import { type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import type { ReplicaId } from '../ids.ts'
import { type Attributes, encodeAttributes, readAttributes } from '../keys/attributes.ts'
import { LOG_NUMBER_MAX, VALUE_BYTES_MAX } from '../limits.ts'

export interface ReadRecord {
  readonly value: Uint8Array
  readonly revision: number
  /** The remaining TTL at the time of the response. */
  readonly expiresInMs?: number
  /** The expiry time in Unix ms, on the group's clock. */
  readonly expiresAt?: number
  readonly attributes?: Attributes
}

/**
 * Identifies a record that has expired by the answering replica's clock, although no log entry
 * confirms the expiry yet. A replica with a slower clock would still return the record.
 */
export type ObservedExpiry = ValueOf<typeof OBSERVED_EXPIRY>
export const OBSERVED_EXPIRY = struct({ revision: varint, expiresAt: varint })

/** If both `record` and `observedExpiry` are missing, the key does not exist. */
interface ReadResponse {
  readonly record?: ReadRecord
  readonly observedExpiry?: ObservedExpiry
  /**
   * Set only for an absent key: it has been absent at least since this log index. Snapshot reads
   * use this to detect a key that was created and deleted between two reads.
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
 * Encodes the body of an `ok` reply to `get`. The first byte selects the layout:
 *
 *   0       absent: optionally `absentSince`
 *   1       revision · value to the end
 *   1 | 2   revision · expiresInMs · expiresAt · value to the end
 *   4       observed expiry: revision · expiresAt
 *   … | 8   with 1: attributes precede the value (version 2 and later)
 *
 * It is written by hand for speed.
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
      if (absentSince > LOG_NUMBER_MAX) throw new Malformed(`log index ${absentSince} is too large`)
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
      const observedExpiry = OBSERVED_EXPIRY.read(reader)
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

/**
 * Merges two observed expiries. A record that counts as expired under `a` or `b` also counts as
 * expired under the result.
 */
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

/** Whether a session that has seen `observedExpiry` must treat `record` as expired. */
export function isKnownExpired(record: ReadRecord, observedExpiry: ObservedExpiry): boolean {
  const { revision, expiresAt = Number.POSITIVE_INFINITY } = record
  return revision <= observedExpiry.revision && expiresAt <= observedExpiry.expiresAt
}

function readValue(reader: ByteReader): Uint8Array {
  if (reader.remaining > VALUE_BYTES_MAX)
    throw new Malformed(`the value has more than ${VALUE_BYTES_MAX} bytes`)
  return reader.raw(reader.remaining)
}

/** The term in which a replica was at some moment after the caller of a read had sent it. */
export interface Confirmation {
  readonly replica: ReplicaId
  readonly term: number
}

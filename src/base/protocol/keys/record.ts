import { definedFields } from '../backup/records.ts'
import { ByteReader, Malformed } from '../bytes.ts'
import type { PageChange } from '../redis/pages.ts'
import { type Attributes, readAttributes } from './attributes.ts'

// The stored record of a key, which copiers also find in the history.

export interface KeyRecord {
  /** A view into the stored record; must not be modified. */
  readonly value: Uint8Array
  /** The revision of the last write, taken from the group's counter. */
  readonly revision: number
  /** The revision at which the key was created. */
  readonly created: number
  /** The group time (Unix ms) from which the key counts as absent. */
  readonly expiresAt?: number
  readonly attributes?: Attributes
  /** The fencing token of the lock grant with which the key ends. */
  readonly lease?: number
  /**
   * The page changes to store together with this record. Absent in a record read from the table.
   */
  readonly pages?: readonly PageChange[]
}

/** A change of one key. Listeners may keep its arrays, which are never modified. */
export interface KeyChange {
  /**
   * The group's counter at the command that made the change; equal on all replicas. Watches resume
   * from positions, not revisions: a transaction gets its revisions when it is prepared, so
   * revisions are not in apply order.
   */
  readonly position: number
  readonly rowKey: Uint8Array
  /** The encoded new record, or undefined if the key was deleted or has expired. */
  readonly record: Uint8Array | undefined
  /** Increases with every change of the key. */
  readonly revision: number
  readonly expired: boolean
}

/** Key records and pages start with a hash of their row key and their remaining bytes. */
export const HASH_BYTES = 8
export const RECORD_VERSION = 1
export const HAS_EXPIRY = 0x80
export const HAS_ATTRIBUTES = 0x40
export const HAS_LEASE = 0x20
const FLAGS = HAS_EXPIRY | HAS_ATTRIBUTES | HAS_LEASE
/** A flag in the version byte of a record. No stored key has it. */
export const IS_LOST = 0x10

/** Where the value begins in a record that starts with `head`. Infinity if that is beyond it. */
export function headerLength(head: Uint8Array): number {
  try {
    return head.length - decodeRecord(head).value.length
  } catch (error) {
    if (error instanceof Malformed) return Number.POSITIVE_INFINITY
    throw error
  }
}

/**
 * Throws Malformed. The value is a view into `bytes`. It is written by hand for speed.
 */
export function decodeRecord(bytes: Uint8Array): KeyRecord {
  const reader = new ByteReader(bytes)
  reader.skip(HASH_BYTES)
  const version = reader.u8()
  if ((version & ~(FLAGS | IS_LOST)) !== RECORD_VERSION)
    throw new Malformed('unknown record version')
  const revision = reader.varint()
  const created = reader.varint()
  if ((version & FLAGS) === 0) {
    return { value: reader.raw(reader.remaining), revision, created }
  }
  const expiresAt = version & HAS_EXPIRY ? reader.varint() : undefined
  const lease = version & HAS_LEASE ? reader.varint() : undefined
  const attributes = version & HAS_ATTRIBUTES ? readAttributes(reader) : undefined
  const value = reader.raw(reader.remaining)
  if (lease !== undefined)
    return { revision, created, lease, ...definedFields({ value, expiresAt, attributes }) }
  if (attributes === undefined) return { value, revision, created, expiresAt: expiresAt as number }
  if (expiresAt === undefined) return { value, revision, created, attributes }
  return { value, revision, created, expiresAt, attributes }
}

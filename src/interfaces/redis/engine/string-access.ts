import type { ByteString } from '../../../client/redis/reply.ts'
import { fail } from './arguments.ts'
import type { Keyspace, StringValue } from './keyspace.ts'
import { overwrite, PagedString } from './values/paged-string.ts'

export const STRING_BYTES_MAX = 512 * 1024 * 1024
/** Bounds the memory that reading one string takes. */
const READ_BYTES_MAX = 16 * 1024 * 1024
/**
 * A string above this size is split into pages when part of it is edited, so that edits stay cheap.
 */
const EDITED_PLAIN_BYTES_MAX = 64 * 1024

export function readRange(value: StringValue, start = 0, end = value.length): ByteString {
  if (end - start <= READ_BYTES_MAX) return value.slice(start, end)
  return fail(
    `ERR cannot read ${end - start} bytes at once; use GETRANGE to read the string in parts`
  )
}

export function readString(db: Keyspace, key: ByteString): ByteString | undefined {
  const value = db.string(key)
  return typeof value === 'object' ? readRange(value) : value
}

/** Treats a key of another type as absent. */
export function readIfString(db: Keyspace, key: ByteString): ByteString | undefined {
  return db.typeOf(key) === 'string' ? readString(db, key) : undefined
}

/** Replaces the value and keeps the expiry time. */
export function updateString(db: Keyspace, key: ByteString, text: ByteString): void {
  db.setString(key, text, db.expiresAtMs(key))
}

/** Overwrites or extends a string, and returns its new length. */
export function writeRange(
  db: Keyspace,
  key: ByteString,
  offset: number,
  part: ByteString
): number {
  const value = db.string(key) ?? ''
  const length = Math.max(value.length, offset + part.length)
  if (length > STRING_BYTES_MAX)
    fail('ERR string exceeds maximum allowed size (proto-max-bulk-len)')
  if (typeof value !== 'string') value.write(offset, part)
  else if (length <= EDITED_PLAIN_BYTES_MAX) updateString(db, key, overwrite(value, offset, part))
  else {
    const paged = new PagedString(db.create(key, 'string', db.expiresAtMs(key)))
    paged.write(0, value)
    paged.write(offset, part)
  }
  return length
}

/**
 * Treats a negative end index before the start of the string as its first position. Redis does this
 * for strings, but not for lists.
 */
export function clampLastIndex(last: number, length: number): number {
  return Math.max(last, -length)
}

import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import type { GroupId } from './ids.ts'
import { KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from './limits.ts'

/** The limits of one `get-many` request, which a leader serves without a pause. */
export const MANY_KEY_BYTES_MAX = 128 * 1024
export const MANY_READ_BYTES_MAX = 1024 * 1024

export interface EncodedRead {
  readonly group: GroupId
  readonly applied: number
  /** See encodeRead. */
  readonly read: Uint8Array
}

export const totalBytes = (parts: readonly Uint8Array[]): number =>
  parts.reduce((sum, { length }) => sum + length, 0)

/** Layout: count · key with its length. */
export function encodeKeys(keys: readonly Uint8Array[]): Uint8Array {
  const writer = new ByteWriter(totalBytes(keys) + 2 * keys.length + 2).varint(keys.length)
  for (const key of keys) writer.bytes(key)
  return writer.finish()
}

/** Reads only the count of `encodeKeys`, which is a varint of at most two bytes. */
export function keyCountOf([low = 0, high = 0]: Uint8Array): number {
  return low < 0x80 ? low : low - 0x80 + 0x80 * high
}

/** Throws Malformed. */
export function decodeKeys(bytes: Uint8Array): readonly Uint8Array[] {
  const reader = new ByteReader(bytes)
  const keys = reader.list(TRANSACTION_OPERATIONS_MAX, () => reader.bytes(KEY_BYTES_MAX))
  reader.end()
  if (keys.length === 0 || keys.some(({ length }) => length === 0))
    throw new Malformed('the read has no key, or an empty one')
  const total = totalBytes(keys)
  if (total > MANY_KEY_BYTES_MAX)
    throw new Malformed(`the keys have ${total} bytes; the maximum is ${MANY_KEY_BYTES_MAX}`)
  return keys
}

/**
 * Layout: count · group, applied index, read with its length. The list is empty if the leader could
 * not read all keys at once.
 */
export function encodeReads(reads: readonly EncodedRead[]): Uint8Array {
  const writer = new ByteWriter(reads.reduce((sum, { read }) => sum + read.length + 16, 2))
  writer.varint(reads.length)
  for (const { group, applied, read } of reads) writer.varint(group).varint(applied).bytes(read)
  return writer.finish()
}

/** Throws Malformed. `count` is the number of keys in the request. */
export function decodeReads(bytes: Uint8Array, count: number): readonly EncodedRead[] {
  const reader = new ByteReader(bytes)
  const reads = reader.list(count, () => ({
    group: reader.varint(),
    applied: reader.varint(),
    read: reader.bytes()
  }))
  reader.end()
  if (reads.length > 0 && reads.length < count)
    throw new Malformed(`the reply has ${reads.length} records for ${count} keys`)
  return reads
}

import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import { bytes, checked, list } from '../encoding/layout.ts'
import type { GroupId } from '../ids.ts'
import { KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../limits.ts'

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

export const KEYS = checked(list(TRANSACTION_OPERATIONS_MAX, bytes(KEY_BYTES_MAX)), (keys) => {
  if (keys.length === 0 || keys.some(({ length }) => length === 0))
    return 'the read has no key, or an empty one'
  const total = totalBytes(keys)
  return (
    total > MANY_KEY_BYTES_MAX &&
    `the keys have ${total} bytes; the maximum is ${MANY_KEY_BYTES_MAX}`
  )
})

/** Reads only the count of encoded KEYS, which is a varint of at most two bytes. */
export function keyCountOf([low = 0, high = 0]: Uint8Array): number {
  return low < 0x80 ? low : low - 0x80 + 0x80 * high
}

/**
 * Layout: count · group, applied index, read with its length. The list is empty if the leader could
 * not read all keys at once. It is written by hand for speed.
 */
export function encodeReads(reads: readonly EncodedRead[]): Uint8Array {
  const writer = new ByteWriter(reads.reduce((sum, { read }) => sum + read.length + 16, 2))
  writer.varint(reads.length)
  for (const { group, applied, read } of reads) writer.varint(group).varint(applied).bytes(read)
  return writer.finish()
}

/** Throws Malformed. `count` is the number of keys in the request. */
export function decodeReads(body: Uint8Array, count: number): readonly EncodedRead[] {
  const reader = new ByteReader(body)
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

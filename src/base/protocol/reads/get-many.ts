import { totalBytes } from '../bytes.ts'
import { bytes, checked, layout, list } from '../encoding/layout.ts'
import type { GroupId } from '../ids.ts'
import { KEY_BYTES_MAX, TRANSACTION_OPERATIONS_MAX } from '../limits.ts'

/** The limits of one `log-read`, or of the `get-many` of 0.6.0. A node serves it without a pause. */
export const MANY_KEY_BYTES_MAX = 128 * 1024
export const MANY_READ_BYTES_MAX = 1024 * 1024

export interface EncodedRead {
  readonly group: GroupId
  readonly applied: number
  /** See encodeRead. */
  readonly read: Uint8Array
}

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

/** It is written by hand for speed. */
export const ENCODED_READ = layout<EncodedRead>({
  size: ({ read }) => read.length + 16,
  write: (writer, { group, applied, read }) => writer.varint(group).varint(applied).bytes(read),
  read: (reader) => ({ group: reader.varint(), applied: reader.varint(), read: reader.bytes() })
})

/** The list is empty if the leader could not read all keys at once. */
export const encodeReads = list(TRANSACTION_OPERATIONS_MAX, ENCODED_READ).encode

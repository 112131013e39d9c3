import { putU32, u32At } from '../../../base/protocol/bytes.ts'
import { stateSlab } from '../../../base/protocol/encoding/slab.ts'
import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { hashItem, type ItemHash } from './multiset-hash.ts'

/** Fills in the hash at the start of `bytes`, and returns `bytes`. */
export function sealRecord(rowKey: Uint8Array, bytes: Uint8Array): Uint8Array {
  const [a, b] = hashItem(rowKey, bytes, HASH_BYTES)
  putU32(bytes, 0, a)
  putU32(bytes, 4, b)
  return bytes
}

/** Joins `parts` into a new row that begins with its hash. */
export function sealedRow(rowKey: Uint8Array, parts: readonly Uint8Array[]): Uint8Array {
  const row = stateSlab.allocate(parts.reduce((sum, { length }) => sum + length, HASH_BYTES))
  let offset = HASH_BYTES
  for (const part of parts) {
    row.set(part, offset)
    offset += part.length
  }
  return sealRecord(rowKey, row)
}

export function hasValidHash(rowKey: Uint8Array, bytes: Uint8Array): boolean {
  if (bytes.length < HASH_BYTES) return false
  const [a, b] = hashItem(rowKey, bytes, HASH_BYTES)
  return u32At(bytes, 0) === a && u32At(bytes, 4) === b
}

/** The record's contribution to the state hash. */
export function recordHash(bytes: Uint8Array): ItemHash {
  return [u32At(bytes, 0), u32At(bytes, 4)]
}

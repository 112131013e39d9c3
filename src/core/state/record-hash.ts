import { putU32, u32At } from '../../base/protocol/bytes.ts'
import { hashItem, type ItemHash } from './multiset-hash.ts'

/** Key records and pages start with a hash of their row key and their remaining bytes. */
export const HASH_BYTES = 8

/** Fills in the hash at the start of `bytes`, and returns `bytes`. */
export function sealRecord(rowKey: Uint8Array, bytes: Uint8Array): Uint8Array {
  const [a, b] = hashItem(rowKey, bytes, HASH_BYTES)
  putU32(bytes, 0, a)
  putU32(bytes, 4, b)
  return bytes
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

import { invalid } from '../../base/protocol/errors.ts'
import { hash64, hashedPart } from '../../base/protocol/keys/partitioning.ts'
import type { Key } from '../api/key-api.ts'
import { describeArgument, keyPart } from '../calls/arguments.ts'

/**
 * The unsigned 64-bit hash that places a key: xxh64 of its `{tag}`, or of the whole key if it has
 * none. `key` must include any namespace prefix.
 */
export function placementHash(key: Key): bigint {
  return hash64(hashedPart(keyPart(key)))
}

/**
 * The partition of a key, from 0 to `partitions` - 1: the top bits of `placementHash`. So two keys
 * that are in different partitions stay so for any larger `partitions`.
 */
export function partitionOf(key: Key, partitions: number): number {
  return Number((placementHash(key) * BigInt(checkPartitions(partitions))) >> 64n)
}

export function checkPartitions(partitions: number): number {
  if (Number.isSafeInteger(partitions) && Number.isInteger(Math.log2(partitions))) return partitions
  throw invalid(`partitions must be a power of two, not ${describeArgument(partitions)}`)
}

import xxhash, { type XXHashAPI } from 'xxhash-wasm'
import { assert } from '../../platform/assert.ts'
import { xxh64 } from './xxh64.ts'

let hashes: XXHashAPI | undefined
let loading: Promise<void> | undefined

/**
 * Compiles the WebAssembly hash once per process; `connect` and `createNode` wait for this. A
 * top-level `await` would make this module impossible to load with `require`.
 */
export function loadHash(): Promise<void> {
  loading ??= xxhash().then((api) => {
    hashes = api
  })
  return loading
}

const SEED = 0n
/** Fits into the initial 64 KiB of WebAssembly memory, beside the state of the hash. */
const PIECE_BYTES = 63 * 1024
const OPEN = 0x7b
const CLOSE = 0x7d

/** xxh64 with seed 0 (`xxh64-0` in the settings of a cluster): an unsigned 64-bit number. */
export function hash64(bytes: Uint8Array): bigint {
  return hashes === undefined ? xxh64(bytes, SEED) : hashes.h64Raw(bytes, SEED)
}

/**
 * Equals `hash64`, but never enlarges the WebAssembly memory. That memory cannot shrink, and near
 * the limit of a process it fails to grow even if a garbage collection would make room.
 */
export function hash64InPieces(bytes: Uint8Array): bigint {
  if (hashes === undefined || bytes.length <= PIECE_BYTES) return hash64(bytes)
  const hash = hashes.create64(SEED)
  for (let at = 0; at < bytes.length; at += PIECE_BYTES)
    hash.update(bytes.subarray(at, at + PIECE_BYTES))
  return hash.digest()
}

/**
 * Returns the key's hash tag, as in Redis Cluster: the bytes between the first `{` and the next
 * `}`. Returns the whole key if the tag is missing or empty.
 */
export function hashedPart(key: Uint8Array): Uint8Array {
  const open = key.indexOf(OPEN)
  if (open < 0) return key
  const close = key.indexOf(CLOSE, open + 1)
  return close > open + 1 ? key.subarray(open + 1, close) : key
}

/** The partition that holds all keys with `prefix`; undefined if the prefix has no hash tag. */
export function partitionOfPrefix(prefix: Uint8Array, partitions: number): number | undefined {
  const isTagged = hashedPart(prefix).length < prefix.length
  return isTagged ? partitionOf(prefix, partitions) : undefined
}

/** The top log2(partitions) bits of the hash. Requires: `partitions` is a power of two <= 2^31. */
export function partitionOf(key: Uint8Array, partitions: number): number {
  assert(
    partitions >= 1 && (partitions & (partitions - 1)) === 0,
    `the number of partitions must be a power of two, got ${partitions}`
  )
  // A special case, because JavaScript treats a shift by 32 bits as a shift by 0.
  if (partitions === 1) return 0
  const top = Number(hash64(hashedPart(key)) >> 32n)
  return top >>> (1 + Math.clz32(partitions))
}

import type { ByteWriter } from '../../../base/protocol/bytes.ts'
import { layout } from '../../../base/protocol/encoding/layout.ts'
import { hash64InPieces } from '../../../base/protocol/keys/partitioning.ts'

const { imul } = Math

/**
 * An incremental hash of a set: the sum of the item hashes, in two lanes mod 2^32. It is
 * independent of order, so replicas with equal state agree regardless of flushes and snapshots. It
 * detects faults but is not cryptographic.
 */
export class MultisetHash {
  #a: number
  #b: number

  constructor(a = 0, b = 0) {
    this.#a = a | 0
    this.#b = b | 0
  }

  add([a, b]: ItemHash): void {
    this.#a = (this.#a + a) | 0
    this.#b = (this.#b + b) | 0
  }

  remove([a, b]: ItemHash): void {
    this.#a = (this.#a - a) | 0
    this.#b = (this.#b - b) | 0
  }

  plus(other: MultisetHash): MultisetHash {
    return new MultisetHash(this.#a + other.#a, this.#b + other.#b)
  }

  minus(other: MultisetHash): MultisetHash {
    return new MultisetHash(this.#a - other.#a, this.#b - other.#b)
  }

  equals(other: MultisetHash): boolean {
    return this.#a === other.#a && this.#b === other.#b
  }

  write(writer: ByteWriter): void {
    writer.u32(this.#a >>> 0).u32(this.#b >>> 0)
  }

  /** 16 hex digits. */
  toString(): string {
    return digits(this.#a) + digits(this.#b)
  }
}

export const MULTISET_HASH = layout<MultisetHash>({
  size: 8,
  write: (writer, hash) => hash.write(writer),
  read: (reader) => new MultisetHash(reader.u32(), reader.u32())
})

const digits = (lane: number): string => (lane >>> 0).toString(16).padStart(8, '0')

export type ItemHash = readonly [number, number]

const SEEDS: ItemHash = [0x243f6a88, 0x13198a2e]
/**
 * Up to this size, MurmurHash3 in JavaScript is faster than a call into WebAssembly. Above it,
 * xxh64 wins: a put of 1,000 bytes is applied in 3 us instead of 8.
 */
const SHORT_BYTES_MAX = 192
/** Splits a hash into halves, without the allocations of BigInt arithmetic. */
const WIDE = new DataView(new ArrayBuffer(8))

/** Hashes `key` and `record[from..]`. The result is stored on disk, so it must never change. */
export function hashItem(key: Uint8Array, record: Uint8Array, from: number): ItemHash {
  const seeds = murmur(SEEDS, key, 0)
  if (record.length - from <= SHORT_BYTES_MAX) return murmur(seeds, record, from)
  WIDE.setBigUint64(0, hash64InPieces(record.subarray(from)))
  return [finish(seeds[0] ^ WIDE.getInt32(4)), finish(seeds[1] ^ WIDE.getInt32(0))]
}

/** MurmurHash3 (x86, 32 bits) over `bytes[from..]`, for two seeds in one pass. */
function murmur(seeds: ItemHash, bytes: Uint8Array, from: number): ItemHash {
  let a = seeds[0]
  let b = seeds[1]
  const length = bytes.length
  const whole = length - ((length - from) & 3)
  let i = from
  for (; i < whole; i += 4) {
    const k = scramble(
      (bytes[i] as number) |
        ((bytes[i + 1] as number) << 8) |
        ((bytes[i + 2] as number) << 16) |
        ((bytes[i + 3] as number) << 24)
    )
    a = mix(a ^ k)
    b = mix(b ^ k)
  }
  let tail = 0
  for (let shift = 0; i < length; i++, shift += 8) tail |= (bytes[i] as number) << shift
  const last = scramble(tail) ^ (length - from)
  return [finish(a ^ last), finish(b ^ last)]
}

function scramble(word: number): number {
  const k = imul(word, 0xcc9e2d51)
  return imul((k << 15) | (k >>> 17), 0x1b873593)
}

const mix = (h: number): number => (imul((h << 13) | (h >>> 19), 5) + 0xe6546b64) | 0

/** MurmurHash3's finaliser: every bit of the input reaches every bit of the output. */
function finish(value: number): number {
  let h = value
  h = imul(h ^ (h >>> 16), 0x85ebca6b)
  h = imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}

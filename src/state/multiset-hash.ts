import type { ByteReader, ByteWriter } from '../protocol/bytes.ts'
import { hash64 } from '../protocol/partitioning.ts'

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

export function readMultisetHash(reader: ByteReader): MultisetHash {
  const a = reader.u32()
  return new MultisetHash(a, reader.u32())
}

const digits = (lane: number): string => (lane >>> 0).toString(16).padStart(8, '0')

export type ItemHash = readonly [number, number]

const LANE_A = 0x243f6a88
const LANE_B = 0x13198a2e
/**
 * Up to this size, MurmurHash3 in JavaScript is faster than a call into WebAssembly. Above it,
 * xxh64 wins: a put of 1,000 bytes is applied in 3 us instead of 8.
 */
const SHORT_BYTES_MAX = 192

/** Hashes `key` and `record[from..]`. The result is stored on disk, so it must never change. */
export function hashItem(key: Uint8Array, record: Uint8Array, from: number): ItemHash {
  const a = laneHash(LANE_A, key, 0)
  const b = laneHash(LANE_B, key, 0)
  if (record.length - from <= SHORT_BYTES_MAX) {
    return [laneHash(a, record, from), laneHash(b, record, from)]
  }
  const wide = hash64(record.subarray(from))
  const low = Number(wide & 0xffff_ffffn) | 0
  return [finish(a ^ low), finish(b ^ Number(wide >> 32n))]
}

/** MurmurHash3 (x86, 32 bits) over `bytes[from..]`. */
function laneHash(seed: number, bytes: Uint8Array, from: number): number {
  let h = seed | 0
  const length = bytes.length
  const whole = length - ((length - from) & 3)
  let i = from
  for (; i < whole; i += 4) {
    let k =
      (bytes[i] as number) |
      ((bytes[i + 1] as number) << 8) |
      ((bytes[i + 2] as number) << 16) |
      ((bytes[i + 3] as number) << 24)
    k = imul(k, 0xcc9e2d51)
    k = imul((k << 15) | (k >>> 17), 0x1b873593)
    h ^= k
    h = (imul((h << 13) | (h >>> 19), 5) + 0xe6546b64) | 0
  }
  let tail = 0
  for (let shift = 0; i < length; i++, shift += 8) tail |= (bytes[i] as number) << shift
  tail = imul(tail, 0xcc9e2d51)
  h ^= imul((tail << 15) | (tail >>> 17), 0x1b873593)
  return finish(h ^ (length - from))
}

/** MurmurHash3's finaliser: every bit of the input reaches every bit of the output. */
function finish(value: number): number {
  let h = value
  h = imul(h ^ (h >>> 16), 0x85ebca6b)
  h = imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}

import { Malformed } from '../../../../base/protocol/bytes.ts'
import { toByteString, toBytes } from '../../../../client/redis/byte-string.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'

// The primitives of RDB, the format of Redis's snapshots and of the payloads of DUMP.

const LENGTH_14 = 0x40
const LENGTH_32 = 0x80
const LENGTH_64 = 0x81
/** The tags 0xc0, 0xc1 and 0xc2 mark a string that is stored as an integer of 1, 2 or 4 bytes. */
const INTEGER_STRING = 0xc0
const COMPRESSED_STRING = 0xc3

/** Bounds the memory that the compressed strings of one payload take. */
const DECOMPRESSED_BYTES_MAX = 16 * 1024 * 1024

export function check(condition: unknown, problem: string): asserts condition {
  if (!condition) throw new Malformed(problem)
}

export function littleEndian(value: number | bigint, bytes: number): ByteString {
  let text = ''
  for (let rest = BigInt(value); text.length < bytes; rest >>= 8n) {
    text += String.fromCharCode(Number(rest & 0xffn))
  }
  return text
}

export function bigEndian(value: number | bigint, bytes: number): ByteString {
  return [...littleEndian(value, bytes)].reverse().join('')
}

/** A negative number is written in two's complement. */
export function encodeLength(length: number | bigint): ByteString {
  if (length >= 0 && length < LENGTH_14) return String.fromCharCode(Number(length))
  if (length >= 0 && length < 1 << 14) return bigEndian((LENGTH_14 << 8) | Number(length), 2)
  return String.fromCharCode(LENGTH_64) + bigEndian(length, 8)
}

export function encodeString(text: ByteString): ByteString {
  return encodeLength(text.length) + text
}

export function encodeList<T>(items: readonly T[], encode: (item: T) => ByteString): ByteString {
  return encodeLength(items.length) + items.map(encode).join('')
}

export function encodeDouble(value: number): ByteString {
  const bytes = Buffer.allocUnsafe(8)
  bytes.writeDoubleLE(value)
  return toByteString(bytes)
}

/** Throws `Malformed` on invalid or truncated input. */
export class RdbReader {
  readonly #text: ByteString
  #at = 0
  #decompressedBytes = 0

  constructor(text: ByteString) {
    this.#text = text
  }

  get remaining(): number {
    return this.#text.length - this.#at
  }

  raw(length: number): ByteString {
    check(length >= 0 && length <= this.remaining, 'the payload ends early')
    this.#at += length
    return this.#text.slice(this.#at - length, this.#at)
  }

  byte(): number {
    return this.raw(1).charCodeAt(0)
  }

  /** Reads a signed integer. */
  littleEndian(bytes: number): bigint {
    let value = 0n
    for (let i = 0; i < bytes; i++) value |= BigInt(this.byte()) << BigInt(8 * i)
    return BigInt.asIntN(8 * bytes, value)
  }

  /** Reads an unsigned integer. */
  bigEndian(bytes: number): bigint {
    return BigInt(`0x${toBytes(this.raw(bytes)).toString('hex')}`)
  }

  double(): number {
    return toBytes(this.raw(8)).readDoubleLE()
  }

  length(first = this.byte()): bigint {
    if (first < LENGTH_14) return BigInt(first)
    if (first < LENGTH_32) return BigInt(((first - LENGTH_14) << 8) | this.byte())
    check(first <= LENGTH_64, 'a length has an unknown encoding')
    return this.bigEndian(first === LENGTH_32 ? 4 : 8)
  }

  list<T>(readItem: () => T): T[] {
    const items: T[] = []
    for (const length = Number(this.length()); items.length < length;) items.push(readItem())
    return items
  }

  /**
   * Counts bytes that decoding adds, for example by decompression. Throws if their total exceeds
   * the limit.
   */
  countExpansion(bytes: number): void {
    this.#decompressedBytes += bytes
    check(this.#decompressedBytes <= DECOMPRESSED_BYTES_MAX, 'the value is too large')
  }

  string(): ByteString {
    const first = this.byte()
    if (first < INTEGER_STRING || first > COMPRESSED_STRING)
      return this.raw(Number(this.length(first)))
    if (first < COMPRESSED_STRING) return String(this.littleEndian(1 << (first - INTEGER_STRING)))
    const [compressedLength, length] = [Number(this.length()), Number(this.length())]
    this.countExpansion(length)
    return decompress(new RdbReader(this.raw(compressedLength)), length)
  }
}

/** Decompresses LZF, which consists of literal runs and references to earlier output. */
function decompress(input: RdbReader, length: number): ByteString {
  const output = new Uint8Array(length)
  let at = 0
  while (input.remaining > 0 && at <= length) {
    const control = input.byte()
    const shortLength = control >> 5
    if (shortLength === 0) {
      for (let i = 0; i <= control; i++) output[at++] = input.byte()
      continue
    }
    const end = at + 2 + shortLength + (shortLength === 7 ? input.byte() : 0)
    const distance = ((control & 31) << 8) + input.byte() + 1
    check(distance <= at, 'a compressed string is damaged')
    for (; at < end; at++) output[at] = output[at - distance] as number
  }
  check(at === length, 'a compressed string has the wrong length')
  return toByteString(output)
}

const CRC_POLYNOMIAL = 0x95ac9329ac4bc9b5n

/** Stores each 64-bit entry as two 32-bit halves, low first, because bigint arithmetic is slow. */
const CRC_TABLE = Int32Array.from({ length: 512 }, (_, index) => {
  let crc = BigInt(index >> 1)
  for (let bit = 0; bit < 8; bit++) crc = (crc >> 1n) ^ ((crc & 1n) * CRC_POLYNOMIAL)
  return Number(BigInt.asIntN(32, index % 2 === 0 ? crc : crc >> 32n))
})

/** CRC-64 with the Jones polynomial, in little-endian order. */
export function checksum(text: ByteString): ByteString {
  let [low, high] = [0, 0]
  for (let i = 0; i < text.length; i++) {
    const index = 2 * ((low ^ text.charCodeAt(i)) & 0xff)
    low = ((low >>> 8) | (high << 24)) ^ (CRC_TABLE[index] as number)
    high = (high >>> 8) ^ (CRC_TABLE[index + 1] as number)
  }
  return littleEndian(low, 4) + littleEndian(high, 4)
}

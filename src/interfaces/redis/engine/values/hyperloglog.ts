import { toByteString, toBytes } from '../../../../client/redis/byte-string.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'
import { fail } from '../arguments.ts'

// A HyperLogLog is a string in Redis's format, so GET and SET move it between the two systems.
// The header is "HYLL", the encoding, three unused bytes and a cached count of eight bytes.

const INDEX_BITS = 14
export const REGISTERS = 1 << INDEX_BITS
const REGISTER_BITS = 6
/** The highest value of a register. */
const RANK_MAX = 64 - INDEX_BITS + 1

const MAGIC = 'HYLL'
const ENCODING_AT = 4
const HEADER_BYTES = 16
const DENSE = 0
const SPARSE = 1
/** This bit in the last byte of the header marks the cached count as outdated. */
const STALE = 0x80

const DENSE_BYTES = HEADER_BYTES + (REGISTERS * REGISTER_BITS) / 8
const SPARSE_BYTES_MAX = 3000
const SPARSE_RANK_MAX = 32

/**
 * Sparse opcodes: `00llllll` and `01llllll llllllll` are runs of zeros, and `1vvvvvll` is a run of
 * one value (l: length bits, v: value bits).
 */
const LONG_ZERO_RUN = 0x40
const VALUE_RUN = 0x80

/** Raises each register to at least its value in the stored HyperLogLog. */
export function mergeInto(registers: Uint8Array, stored: ByteString): void {
  if (isDense(stored)) {
    for (let index = 0; index < REGISTERS; index++) {
      raise(registers, index, denseRegister(stored, index))
    }
    return
  }
  let index = 0
  for (let at = HEADER_BYTES; at < stored.length && index <= REGISTERS; at++) {
    const code = stored.charCodeAt(at)
    if (code & VALUE_RUN) {
      for (let i = 0; i <= (code & 3); i++) raise(registers, index++, ((code >> 2) & 31) + 1)
    } else if (code & LONG_ZERO_RUN) index += ((code & 63) << 8) + stored.charCodeAt(++at) + 1
    else index += code + 1
  }
  if (index !== REGISTERS) fail('INVALIDOBJ Corrupted HLL object detected')
}

/** Returns the new value, or undefined if no register has changed. */
export function addElements(
  stored: ByteString,
  elements: readonly ByteString[]
): ByteString | undefined {
  const updates = elements.map(registerOf)
  if (isDense(stored)) {
    const raised = updates.filter(([index, rank]) => rank > denseRegister(stored, index))
    if (raised.length === 0) return undefined
    const bytes = toBytes(stored)
    // Sort by rank, so that the highest rank wins if a register has several updates.
    for (const update of raised.sort((a, b) => a[1] - b[1])) setDenseRegister(bytes, ...update)
    bytes[HEADER_BYTES - 1] = STALE
    return toByteString(bytes)
  }
  const registers = new Uint8Array(REGISTERS)
  mergeInto(registers, stored)
  const raised = updates.filter((update) => raise(registers, ...update))
  return raised.length === 0 ? undefined : encode(registers)
}

export function encode(registers: Uint8Array): ByteString {
  const runs = sparseRuns(registers)
  const bytes = Buffer.alloc(runs ? HEADER_BYTES + runs.length : DENSE_BYTES)
  bytes.write(MAGIC)
  bytes[ENCODING_AT] = runs ? SPARSE : DENSE
  bytes[HEADER_BYTES - 1] = STALE
  if (runs) bytes.set(runs, HEADER_BYTES)
  else for (const [index, rank] of registers.entries()) setDenseRegister(bytes, index, rank)
  return toByteString(bytes)
}

/** The improved estimator of Otmar Ertl, "New cardinality estimation algorithms…" (2017). */
export function estimate(registers: Uint8Array): number {
  const histogram = new Uint16Array(1 << REGISTER_BITS)
  const countOf = (rank: number): number => histogram[rank] as number
  for (let index = 0; index < REGISTERS; index++) {
    const rank = registers[index] as number
    histogram[rank] = countOf(rank) + 1
  }
  let z = REGISTERS * tau(1 - countOf(RANK_MAX) / REGISTERS)
  for (let rank = RANK_MAX - 1; rank >= 1; rank--) z = (z + countOf(rank)) / 2
  z += REGISTERS * sigma(countOf(0) / REGISTERS)
  const count = Math.round(((0.5 / Math.LN2) * REGISTERS * REGISTERS) / z)
  return Math.min(count, Number.MAX_SAFE_INTEGER)
}

function sigma(share: number): number {
  if (share === 1) return Infinity
  for (let x = share * share, weight = 1, sum = share; ; x *= x, weight *= 2) {
    if (sum + x * weight === sum) return sum
    sum += x * weight
  }
}

function tau(share: number): number {
  if (share === 0 || share === 1) return 0
  for (let x = Math.sqrt(share), weight = 0.5, sum = 1 - share; ; x = Math.sqrt(x), weight /= 2) {
    const term = (1 - x) * (1 - x) * weight
    if (sum - term === sum) return sum / 3
    sum -= term
  }
}

/** Fails if the string is not a HyperLogLog. */
function isDense(stored: ByteString): boolean {
  const encoding = stored.startsWith(MAGIC) ? stored.charCodeAt(ENCODING_AT) : undefined
  if (encoding === DENSE && stored.length === DENSE_BYTES) return true
  if (encoding === SPARSE && stored.length >= HEADER_BYTES) return false
  return fail('WRONGTYPE Key is not a valid HyperLogLog string value.')
}

function raise(registers: Uint8Array, index: number, rank: number): boolean {
  if (rank <= (registers[index] as number)) return false
  registers[index] = rank
  return true
}

function denseRegister(stored: ByteString, index: number): number {
  const bit = index * REGISTER_BITS
  const at = HEADER_BYTES + (bit >> 3)
  const high = at + 1 < DENSE_BYTES ? stored.charCodeAt(at + 1) : 0
  return ((stored.charCodeAt(at) | (high << 8)) >> (bit & 7)) & 63
}

function setDenseRegister(bytes: Buffer, index: number, rank: number): void {
  const bit = HEADER_BYTES * 8 + index * REGISTER_BITS
  const at = Math.min(bit >> 3, DENSE_BYTES - 2)
  const shift = bit - at * 8
  bytes.writeUInt16LE((bytes.readUInt16LE(at) & ~(63 << shift)) | (rank << shift), at)
}

/** Returns undefined if the registers need the dense encoding. */
function sparseRuns(registers: Uint8Array): number[] | undefined {
  const runs: number[] = []
  for (let start = 0, end = 1; start < REGISTERS; start = end++) {
    const rank = registers[start] as number
    const endMax = rank === 0 ? REGISTERS : Math.min(start + 4, REGISTERS)
    while (end < endMax && registers[end] === rank) end++
    const repeats = end - start - 1
    if (rank > 0) runs.push(VALUE_RUN | ((rank - 1) << 2) | repeats)
    else if (repeats < LONG_ZERO_RUN) runs.push(repeats)
    else runs.push(LONG_ZERO_RUN | (repeats >> 8), repeats & 0xff)
    if (rank > SPARSE_RANK_MAX || HEADER_BYTES + runs.length > SPARSE_BYTES_MAX) return undefined
  }
  return runs
}

/** The low bits of the hash select a register, and the position of the next set bit is the rank. */
function registerOf(element: ByteString): [index: number, rank: number] {
  const hash = murmurHash64A(element)
  let rank = 1
  for (let rest = Number(hash >> BigInt(INDEX_BITS)); rest % 2 === 0 && rank < RANK_MAX; rest /= 2)
    rank++
  return [Number(BigInt.asUintN(INDEX_BITS, hash)), rank]
}

const MURMUR_SEED = 0xadc83b19n

/** Austin Appleby's MurmurHash64A, with the seed that Redis uses. */
function murmurHash64A(text: ByteString): bigint {
  const multiply = (value: bigint): bigint => BigInt.asUintN(64, value * 0xc6a4a7935bd1e995n)
  const fold = (value: bigint): bigint => value ^ (value >> 47n)
  const padded = toBytes(text.padEnd(text.length + 7, '\0'))
  let hash = MURMUR_SEED ^ multiply(BigInt(text.length))
  for (let at = 0; at < text.length; at += 8) {
    const block = padded.readBigUInt64LE(at)
    hash = multiply(hash ^ (at + 8 <= text.length ? multiply(fold(multiply(block))) : block))
  }
  return fold(multiply(fold(hash)))
}

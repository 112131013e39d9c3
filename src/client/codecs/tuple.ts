import {
  builtinTypeOf,
  concatBytes,
  equalBytes,
  toUint8Array,
  utf8,
  utf8Text
} from '../../base/protocol/bytes.ts'
import type { TuplePart } from '../api/key-api.ts'

// Encodes column values so that their byte order is their natural order. No encoding is a prefix of
// another, so a concatenation sorts by its first value, then by its second, and so on.

/** The first byte of an encoded value. These numbers are stored, and must never change. */
const TYPE = { null: 1, boolean: 2, number: 3, bigint: 4, date: 5, string: 6, bytes: 7 } as const
/** The length of an encoded value by its type. Strings and bytes end with a zero instead. */
const LENGTHS = [undefined, 1, 2, 9, 10, 9] as const

export const ORDERED_TYPES = 'a string, number, bigint, boolean, Date or Uint8Array'

const scratch = new DataView(new ArrayBuffer(8))
const scratchBytes = new Uint8Array(scratch.buffer)

/** Returns undefined for a value that has no order, such as an array or NaN. */
export function encodeValue(value: unknown): Uint8Array | undefined {
  if (value === undefined || value === null) return Uint8Array.of(TYPE.null)
  switch (typeof value) {
    case 'boolean':
      return Uint8Array.of(TYPE.boolean, Number(value))
    case 'number':
      return encodeNumber(TYPE.number, value)
    case 'bigint':
      return encodeBigint(value)
    case 'string':
      return value.isWellFormed() ? encodeBytes(TYPE.string, utf8(value)) : undefined
    default: {
      if (builtinTypeOf(value) === 'Date') return encodeNumber(TYPE.date, Number(value))
      const bytes = toUint8Array(value)
      return bytes && encodeBytes(TYPE.bytes, bytes)
    }
  }
}

/** Returns undefined if one of the values is not sortable. */
export function encodeTuple(values: readonly unknown[]): Uint8Array | undefined {
  const parts = values.map(encodeValue)
  return parts.every((part) => part !== undefined) ? concatBytes(parts) : undefined
}

/** Reverses `encodeTuple`. A part that it has not written is undefined. */
export function decodeTuple(tuple: Uint8Array): (TuplePart | undefined)[] {
  return splitTuple(tuple).map((encoded) => {
    const part = decodeValue(encoded)
    const again = encodeValue(part)
    return again !== undefined && equalBytes(again, encoded) ? part : undefined
  })
}

/** Splits a tuple into its encoded values. */
export function splitTuple(tuple: Uint8Array): Uint8Array[] {
  const parts: Uint8Array[] = []
  for (let start = 0; start < tuple.length;) {
    const length = LENGTHS[tuple[start] as number]
    const end = length === undefined ? tuple.indexOf(0, start) + 1 || tuple.length : start + length
    parts.push(tuple.subarray(start, end))
    start = end
  }
  return parts
}

/**
 * Encodes a double so that byte order matches numeric order. A negative number has all bits
 * flipped; any other has only its sign bit flipped.
 */
function encodeNumber(type: number, value: number): Uint8Array | undefined {
  if (Number.isNaN(value)) return undefined
  // Adding zero turns -0 into 0.
  scratch.setFloat64(0, value + 0)
  const encoded = new Uint8Array(9)
  const mask = value < 0 ? 0xff : 0
  encoded[0] = type
  for (let i = 0; i < 8; i++) encoded[i + 1] = scratch.getUint8(i) ^ (i === 0 ? mask | 0x80 : mask)
  return encoded
}

/** Covers the signed and unsigned 64-bit integers, which are those that a row can hold. */
function encodeBigint(value: bigint): Uint8Array | undefined {
  if (value < -(2n ** 63n) || value >= 2n ** 64n) return undefined
  scratch.setBigUint64(0, value)
  return Uint8Array.of(TYPE.bigint, value < 0n ? 0 : 1, ...scratchBytes)
}

/** Writes the bytes 0 and 1 as the pairs 1 1 and 1 2, so that a zero can mark the end. */
function encodeBytes(type: number, bytes: Uint8Array): Uint8Array {
  let length = bytes.length + 2
  for (const byte of bytes) if (byte <= 1) length++
  const encoded = new Uint8Array(length)
  let offset = 0
  encoded[offset++] = type
  for (const byte of bytes) {
    if (byte <= 1) encoded[offset++] = 1
    encoded[offset++] = byte <= 1 ? byte + 1 : byte
  }
  return encoded
}

/** Reverses `encodeValue`. For bytes that it has not written, the result is arbitrary. */
function decodeValue(encoded: Uint8Array): TuplePart | undefined {
  const body = encoded.subarray(1)
  switch (encoded[0]) {
    case TYPE.null:
      return null
    case TYPE.boolean:
      return body[0] === 1
    case TYPE.number:
      return decodeNumber(body)
    case TYPE.bigint:
      scratchBytes.set(body.subarray(1))
      return body[0] === 0 ? scratch.getBigInt64(0) : scratch.getBigUint64(0)
    case TYPE.date:
      return new Date(decodeNumber(body))
    case TYPE.string:
      return utf8Text(decodeBytes(body))
    default:
      return decodeBytes(body)
  }
}

function decodeNumber(body: Uint8Array): number {
  const mask = (body[0] ?? 0) < 0x80 ? 0xff : 0
  scratchBytes.set(body.map((byte, i) => byte ^ (i === 0 ? mask | 0x80 : mask)))
  return scratch.getFloat64(0)
}

function decodeBytes(body: Uint8Array): Uint8Array {
  const bytes: number[] = []
  for (let i = 0; i < body.length - 1; i++)
    bytes.push(body[i] === 1 ? (body[++i] as number) - 1 : (body[i] as number))
  return Uint8Array.from(bytes)
}

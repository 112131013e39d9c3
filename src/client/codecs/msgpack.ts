import { Packr } from 'msgpackr/pack'
import { builtinTypeOf, toUint8Array } from '../../base/protocol/bytes.ts'
import { UINT8 } from '../../base/protocol/encoding/msgpack-reader.ts'
import type { Codec } from '../api/key-api.ts'
import { checkEncodable, type Format } from './codecs.ts'
import { decodeMsgpack } from './msgpack-decoder.ts'

const INT64_MIN = -(2n ** 63n)
const UINT64_MAX = 2n ** 64n - 1n

/**
 * Integers of up to 32 bits are stored as integers, other numbers as doubles, bigints in 64 bits.
 */
const FORMAT: Format = {
  name: 'MessagePack',
  roundTrips: (value) => {
    switch (typeof value) {
      case 'string':
        return value.isWellFormed()
      case 'number':
      case 'boolean':
        return true
      case 'bigint':
        return value >= INT64_MIN && value <= UINT64_MAX
      case 'object':
        if (value === null || value instanceof Uint8Array) return true
        if (toUint8Array(value) !== undefined) return 'converted'
        if (builtinTypeOf(value) !== 'Date') return undefined
        if (Number.isNaN(msOf(value))) return false
        return value instanceof Date || 'converted'
      default:
        return false
    }
  }
}

const packr = new Packr({ useRecords: false, structuredClone: false, variableMapSize: true })

/**
 * Stores values as standard MessagePack. In addition to the JSON types, it supports NaN,
 * infinities, 64-bit bigints, Uint8Array and Date. Rejects values that would not read back
 * unchanged, such as Map, Set, functions and cycles. As with `json`, -0 becomes 0, undefined
 * properties are omitted and undefined array items become null. A Buffer becomes a Uint8Array.
 *
 * Counters written by `increment` read as numbers, but a number written by this codec cannot be
 * incremented. In data from other programs, 64-bit integers become bigints, timestamps are
 * truncated to milliseconds, and other extension types are rejected.
 */
export function msgpack<V = unknown>(): Codec<V> {
  return {
    encode: (value) => {
      if (typeof value === 'number' && isDigit(value)) return Uint8Array.of(UINT8, value)
      const stored = checkEncodable(value, FORMAT) ? normalize(value) : value
      // Copy the result, which is a view of msgpackr's shared buffer.
      return new Uint8Array(packr.pack(stored))
    },
    decode: (bytes) => decodeMsgpack(bytes) as V,
    decodeCounter: (value) => value as V
  }
}

/**
 * Whether `value` is 48 to 57. These numbers are stored in two bytes: their one-byte encoding is an
 * ASCII digit, which would be mistaken for a counter.
 */
const isDigit = (value: number): boolean => Number.isInteger(value) && value >= 48 && value <= 57

/** Also accepts a Date from another realm. */
const msOf = (date: object): number => (date as { getTime(): number }).getTime()

/**
 * Deep-copies a value and drops undefined properties. Objects from another JavaScript realm (such
 * as a `vm` context) are rebuilt with this realm's classes.
 */
function normalize(value: unknown): unknown {
  if (value === undefined) return null
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return Array.from(value, normalize)
  const bytes = toUint8Array(value)
  if (bytes !== undefined) return bytes
  if (builtinTypeOf(value) === 'Date') return new Date(msOf(value))
  const parts = Object.entries(value).filter(([, part]) => part !== undefined)
  return Object.fromEntries(parts.map(([name, part]) => [name, normalize(part)]))
}

import { Packr, RESERVE_START_SPACE } from 'msgpackr/pack'
import { Malformed, toPlainBytes } from '../bytes.ts'
import { type Dialect, readMsgpack } from './msgpack-reader.ts'

const FRAME_HEADS: Dialect = {
  // The deepest KeyMesh format has five levels.
  depthMax: 16,
  // A limit on the input size is not enough, because a single input byte (an empty array) can take
  // 64 bytes of heap.
  elementsMax: 131_072,
  isUserData: false
}

/** `msgpackr/pack` is the entry point without the native addon, which clients must not load. */
const packr = new Packr({ useRecords: false, structuredClone: false, int64AsType: 'number' })

const HEX_ID = /^[0-9a-f]{32}$/

/** Caches the last valid id, because nearly every request carries the same cluster id. */
let lastId = '0'.repeat(32)

/**
 * Encodes numbers, strings, Uint8Arrays, booleans, null and arrays of these; `unpack` rejects
 * everything else. Later calls never overwrite the result.
 */
export function pack(value: unknown): Uint8Array {
  return toPlainBytes(packr.pack(value))
}

/** Like `pack`, but leaves `reserved` bytes (at most 255) in front for the caller to fill. */
export function packAfter(reserved: number, value: unknown): Uint8Array {
  return toPlainBytes(packr.pack(value, RESERVE_START_SPACE | reserved))
}

/**
 * Decodes the output of `pack`, and throws Malformed on anything else. Byte strings in the result
 * are views into `bytes`.
 */
export function unpack(bytes: Uint8Array, bytesMax: number): unknown {
  if (bytes.length > bytesMax) {
    throw new Malformed(`the msgpack value has ${bytes.length} bytes; the maximum is ${bytesMax}`)
  }
  return readMsgpack(bytes, FRAME_HEADS)
}

// Each `as…` function validates one element of an unpacked head, or throws Malformed.

export function asArray(value: unknown, lengthMax: number, lengthMin = 0): readonly unknown[] {
  if (!Array.isArray(value)) throw new Malformed('expected an array')
  if (value.length < lengthMin || value.length > lengthMax) {
    throw new Malformed(
      `the array has ${value.length} elements; expected ${lengthMin} to ${lengthMax}`
    )
  }
  return value
}

export function asTuple(value: unknown, length: number): readonly unknown[] {
  return asArray(value, length, length)
}

/** Validates a safe integer in [min, max]. Rejects -0, a second representation of 0. */
export function asInteger(value: unknown, min = 0, max = Number.MAX_SAFE_INTEGER): number {
  if (!Number.isSafeInteger(value) || Object.is(value, -0))
    throw new Malformed('expected an integer')
  const integer = value as number
  if (integer < min || integer > max) throw new Malformed(`${integer} is not in [${min}, ${max}]`)
  return integer
}

/** Text of at most `lengthMax` UTF-16 units. */
export function asText(value: unknown, lengthMax: number, lengthMin = 0): string {
  if (typeof value !== 'string') throw new Malformed('expected a string')
  if (value.length < lengthMin || value.length > lengthMax) {
    throw new Malformed(
      `the string has length ${value.length}; expected ${lengthMin} to ${lengthMax}`
    )
  }
  return value
}

/** Validates a cluster, store or session id: 32 hex digits. */
export function asHexId(value: unknown): string {
  if (value === lastId) return lastId
  if (typeof value !== 'string' || !HEX_ID.test(value)) throw new Malformed('expected a hex id')
  lastId = value
  return value
}

/** A libp2p PeerId in text form; base58 or base32, so letters and digits only. */
export function asPeerId(value: unknown): string {
  const text = asText(value, 128, 1)
  if (!/^[0-9A-Za-z]+$/.test(text)) throw new Malformed('expected a peer id')
  return text
}

/** Returns a view into the input. Copy it if it must outlive the input. */
export function asBytes(value: unknown, lengthMax: number, lengthMin = 0): Uint8Array {
  if (!(value instanceof Uint8Array)) throw new Malformed('expected a byte string')
  if (value.length < lengthMin || value.length > lengthMax) {
    throw new Malformed(
      `the field has ${value.length} bytes; expected ${lengthMin} to ${lengthMax}`
    )
  }
  return value
}

export function asBoolean(value: unknown): boolean {
  if (typeof value !== 'boolean') throw new Malformed('expected a boolean')
  return value
}

/** Decodes a member of a string union that was sent as its index in `choices`. */
export function asChoice<T>(value: unknown, choices: readonly T[]): T {
  return choices[asInteger(value, 0, choices.length - 1)] as T
}

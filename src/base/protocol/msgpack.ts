import { Packr, RESERVE_START_SPACE } from 'msgpackr/pack'
import { Malformed, textAt } from './bytes.ts'

/** The nesting limit for arrays. The deepest KeyMesh format has five levels. */
const DEPTH_MAX = 16
/**
 * Limits the total number of array elements in a value. A limit on the input size is not enough,
 * because a single input byte (an empty array) can take 64 bytes of heap.
 */
const ELEMENTS_MAX = 131_072

/** `msgpackr/pack` is the entry point without the native addon, which clients must not load. */
const packr = new Packr({ useRecords: false, structuredClone: false, int64AsType: 'number' })

const float = new DataView(new ArrayBuffer(8))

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

/** Converts a Buffer to a plain Uint8Array, because a Buffer's `slice` does not copy. */
function toPlainBytes(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
}

/**
 * Decodes the output of `pack`, and throws Malformed on anything else. Byte strings in the result
 * are views into `bytes`.
 *
 * msgpackr's decoder is not used because it is unsafe for untrusted input: it compiles record
 * definitions and creates objects such as RegExp. Validating its input first would be slower.
 */
export function unpack(bytes: Uint8Array, bytesMax: number): unknown {
  if (bytes.length > bytesMax) {
    throw new Malformed(`the msgpack value has ${bytes.length} bytes; the maximum is ${bytesMax}`)
  }
  return new Unpacker(bytes).readAll()
}

class Unpacker {
  readonly #bytes: Uint8Array
  #offset = 0
  #elements = 0

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  readAll(): unknown {
    const value = this.#value(0)
    if (this.#offset !== this.#bytes.length) throw new Malformed('unexpected bytes after the value')
    return value
  }

  #value(depth: number): unknown {
    const token = this.#uint(1)
    if (token < 0x80) return token
    if (token >= 0xe0) return token - 0x100
    if (token >= 0xc0) return this.#wide(token, depth)
    if (token >= 0xa0) return this.#text(token & 0x1f)
    if (token >= 0x90) return this.#array(token & 0x0f, depth)
    throw new Malformed('msgpack maps are not allowed')
  }

  #wide(token: number, depth: number): unknown {
    switch (token) {
      case 0xc0:
        return null
      case 0xc2:
        return false
      case 0xc3:
        return true
      case 0xc4:
        return this.#view(this.#uint(1))
      case 0xc5:
        return this.#view(this.#uint(2))
      case 0xc6:
        return this.#view(this.#uint(4))
      case 0xd9:
        return this.#text(this.#uint(1))
      case 0xda:
        return this.#text(this.#uint(2))
      case 0xdb:
        return this.#text(this.#uint(4))
      case 0xdc:
        return this.#array(this.#uint(2), depth)
      case 0xdd:
        return this.#array(this.#uint(4), depth)
      default:
        return this.#number(token)
    }
  }

  /** Decodes a number. Throws on all other type bytes: extensions, maps and the unused 0xc1. */
  #number(token: number): number {
    switch (token) {
      case 0xcc:
        return this.#uint(1)
      case 0xcd:
        return this.#uint(2)
      case 0xce:
        return this.#uint(4)
      case 0xcf:
        // A value above 2^53 loses precision here, but `asInteger` rejects such values anyway.
        return this.#uint(4) * 0x1_0000_0000 + this.#uint(4)
      case 0xd0:
        return (this.#uint(1) << 24) >> 24
      case 0xd1:
        return (this.#uint(2) << 16) >> 16
      case 0xd2:
        return this.#uint(4) | 0
      case 0xd3:
        return (this.#uint(4) | 0) * 0x1_0000_0000 + this.#uint(4)
      case 0xca:
        float.setUint32(0, this.#uint(4))
        return float.getFloat32(0)
      case 0xcb:
        float.setUint32(0, this.#uint(4))
        float.setUint32(4, this.#uint(4))
        return float.getFloat64(0)
      default:
        throw new Malformed(`unsupported msgpack type 0x${token.toString(16)}`)
    }
  }

  #array(length: number, depth: number): unknown[] {
    if (depth >= DEPTH_MAX)
      throw new Malformed(`arrays are nested more than ${DEPTH_MAX} levels deep`)
    this.#elements += length
    if (this.#elements > ELEMENTS_MAX)
      throw new Malformed(`the value has more than ${ELEMENTS_MAX} array elements`)
    if (length > this.#bytes.length - this.#offset) throw new Malformed('input ends early')
    const out: unknown[] = []
    for (let i = 0; i < length; i++) out.push(this.#value(depth + 1))
    return out
  }

  #text(length: number): string {
    return textAt(this.#bytes, this.#take(length), length)
  }

  #view(length: number): Uint8Array {
    const start = this.#take(length)
    return new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + start, length)
  }

  #uint(size: 1 | 2 | 4): number {
    const at = this.#take(size)
    const bytes = this.#bytes
    let value = bytes[at] as number
    if (size > 1) value = value * 256 + (bytes[at + 1] as number)
    if (size > 2) {
      value = value * 0x1_0000 + (bytes[at + 2] as number) * 256 + (bytes[at + 3] as number)
    }
    return value
  }

  #take(length: number): number {
    const start = this.#offset
    if (length > this.#bytes.length - start) throw new Malformed('input ends early')
    this.#offset = start + length
    return start
  }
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

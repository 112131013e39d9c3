import { Malformed, textAt } from '../bytes.ts'

/** What a reader accepts. */
export interface Dialect {
  readonly depthMax: number
  /** The most array elements in all. */
  readonly elementsMax: number
  /**
   * Allows maps and timestamps, returns 64-bit integers as bigints, and copies byte strings instead
   * of returning views into the input.
   */
  readonly isUserData: boolean
  /** Converts a timestamp, given in ms since the Unix epoch. */
  readonly dateOf?: (ms: number) => unknown
}

export const UINT8 = 0xcc

const TIMESTAMP = 0xff
const DATE_MS_MAX = 8.64e15
const scratch = new DataView(new ArrayBuffer(8))

const OWN_PROPERTY = { writable: true, enumerable: true, configurable: true } as const

/**
 * Throws Malformed unless `bytes` are exactly one value. Every length is checked against the
 * remaining input, which bounds memory use.
 *
 * The decoder of msgpackr is unsafe for untrusted data: regardless of its options, it compiles
 * record definitions and builds RegExp, Error and Set objects. Validating its input first would be
 * slower.
 */
export function readMsgpack(bytes: Uint8Array, dialect: Dialect): unknown {
  return new Reader(bytes, dialect).readAll()
}

class Reader {
  readonly #bytes: Uint8Array
  readonly #dialect: Dialect
  #offset = 0
  #elements = 0

  constructor(bytes: Uint8Array, dialect: Dialect) {
    this.#bytes = bytes
    this.#dialect = dialect
  }

  readAll(): unknown {
    const value = this.#value(0)
    const rest = this.#bytes.length - this.#offset
    if (rest > 0) throw new Malformed(`the input has ${rest} unexpected bytes at its end`)
    return value
  }

  #value(depth: number): unknown {
    const token = this.#bytes[this.#offset++]
    if (token === undefined) throw new Malformed('input ends early')
    if (token < 0x80) return token
    if (token >= 0xe0) return token - 0x100
    if (token >= 0xc0) return this.#wide(token, depth)
    if (token >= 0xa0) return this.#text(token & 0x1f)
    return token >= 0x90 ? this.#array(token & 0x0f, depth) : this.#userData(token, depth)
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
      case 0xc5:
      case 0xc6:
        return this.#binary(this.#uint(1 << (token - 0xc4)))
      case 0xca:
        scratch.setUint32(0, this.#uint(4))
        return scratch.getFloat32(0)
      case 0xcb:
        return this.#eightBytes().getFloat64(0)
      case UINT8:
        return this.#uint(1)
      case 0xcd:
        return this.#uint(2)
      case 0xce:
        return this.#uint(4)
      case 0xcf:
        if (this.#dialect.isUserData) return this.#eightBytes().getBigUint64(0)
        // A value above 2^53 loses precision here, but `asInteger` rejects such values anyway.
        return this.#uint(4) * 0x1_0000_0000 + this.#uint(4)
      case 0xd0:
        return (this.#uint(1) << 24) >> 24
      case 0xd1:
        return (this.#uint(2) << 16) >> 16
      case 0xd2:
        return this.#uint(4) | 0
      case 0xd3:
        if (this.#dialect.isUserData) return this.#eightBytes().getBigInt64(0)
        return (this.#uint(4) | 0) * 0x1_0000_0000 + this.#uint(4)
      case 0xd9:
      case 0xda:
      case 0xdb:
        return this.#text(this.#uint(1 << (token - 0xd9)))
      case 0xdc:
      case 0xdd:
        return this.#array(this.#uint(token === 0xdc ? 2 : 4), depth)
      default:
        return this.#userData(token, depth)
    }
  }

  /**
   * Reads a map or a timestamp. Throws on all other types: other extensions and the unused 0xc1.
   */
  #userData(token: number, depth: number): unknown {
    if (this.#dialect.isUserData) {
      if (token < 0x90) return this.#object(token & 0x0f, depth)
      if (token === 0xde) return this.#object(this.#uint(2), depth)
      if (token === 0xdf) return this.#object(this.#uint(4), depth)
      if (token === 0xd6 || token === 0xd7 || token === 0xc7) return this.#timestamp(token)
    }
    throw new Malformed(`the MessagePack type 0x${token.toString(16)} is not supported`)
  }

  #array(length: number, depth: number): unknown[] {
    this.#checkContainer(length, depth)
    const { elementsMax } = this.#dialect
    this.#elements += length
    if (this.#elements > elementsMax)
      throw new Malformed(`the value has more than ${elementsMax} array elements`)
    const array: unknown[] = []
    for (let i = 0; i < length; i++) array.push(this.#value(depth + 1))
    return array
  }

  #object(length: number, depth: number): Record<string, unknown> {
    this.#checkContainer(length * 2, depth)
    const object: Record<string, unknown> = {}
    for (let i = 0; i < length; i++) {
      const name = this.#value(depth + 1)
      if (typeof name !== 'string')
        throw new Malformed(
          `a MessagePack map key must be a string, but has the type ${typeof name}`
        )
      const value = this.#value(depth + 1)
      if (name !== '__proto__') object[name] = value
      else Object.defineProperty(object, name, { ...OWN_PROPERTY, value })
    }
    return object
  }

  #checkContainer(parts: number, depth: number): void {
    const { depthMax } = this.#dialect
    if (depth >= depthMax) throw new Malformed(`the value is nested deeper than ${depthMax} levels`)
    if (parts > this.#bytes.length - this.#offset)
      throw new Malformed('the MessagePack value is truncated')
  }

  /** Reads the timestamp extension in its 32-, 64- or 96-bit form. */
  #timestamp(token: number): unknown {
    const is96 = token === 0xc7
    if ((is96 && this.#uint(1) !== 12) || this.#uint(1) !== TIMESTAMP)
      throw new Malformed('only the timestamp extension is supported')
    let seconds = 0
    let nanoseconds = 0
    if (token === 0xd6) seconds = this.#uint(4)
    else if (is96) {
      nanoseconds = this.#uint(4)
      seconds = Number(this.#eightBytes().getBigInt64(0))
    } else {
      const high = this.#uint(4)
      nanoseconds = high >>> 2
      seconds = (high & 3) * 0x1_0000_0000 + this.#uint(4)
    }
    const ms = seconds * 1_000 + Math.floor(nanoseconds / 1_000_000)
    if (Math.abs(ms) > DATE_MS_MAX || nanoseconds > 999_999_999) {
      throw new Malformed('the timestamp is out of range')
    }
    return this.#dialect.dateOf?.(ms) ?? ms
  }

  #text(length: number): string {
    return textAt(this.#bytes, this.#take(length), length)
  }

  #binary(length: number): Uint8Array {
    const start = this.#take(length)
    const view = new Uint8Array(this.#bytes.buffer, this.#bytes.byteOffset + start, length)
    return this.#dialect.isUserData ? view.slice() : view
  }

  #eightBytes(): DataView {
    scratch.setUint32(0, this.#uint(4))
    scratch.setUint32(4, this.#uint(4))
    return scratch
  }

  /** Reads an unsigned integer of 1, 2 or 4 bytes. */
  #uint(size: number): number {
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

import { ByteReader, Malformed, textAt } from '../base/protocol/bytes.ts'
import { VALUE_DEPTH_MAX } from '../base/protocol/limits.ts'

export const UINT8 = 0xcc

const TIMESTAMP = 0xff
const DATE_MS_MAX = 8.64e15
const scratch = new DataView(new ArrayBuffer(8))

const OWN_PROPERTY = { writable: true, enumerable: true, configurable: true } as const

/** Throws Malformed unless `bytes` are exactly one value. */
export function decodeMsgpack(bytes: Uint8Array): unknown {
  const reader = new Reader(bytes)
  const value = reader.value(0)
  reader.end()
  return value
}

/**
 * A strict decoder that throws Malformed. The decoder of msgpackr is unsafe for untrusted data:
 * regardless of its options, it compiles record definitions and builds RegExp, Error and Set
 * objects. Here, every length is checked against the remaining input, which bounds memory use.
 */
class Reader {
  readonly #bytes: Uint8Array
  readonly #reader: ByteReader

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
    this.#reader = new ByteReader(bytes)
  }

  end(): void {
    this.#reader.end()
  }

  value(depth: number): unknown {
    const token = this.#reader.u8()
    if (token < 0x80) return token
    if (token >= 0xe0) return token - 0x100
    if (token >= 0xc0) return this.#tagged(token, depth)
    if (token >= 0xa0) return this.#text(token & 0x1f)
    return token >= 0x90 ? this.#array(token & 0x0f, depth) : this.#object(token & 0x0f, depth)
  }

  #tagged(token: number, depth: number): unknown {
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
        return this.#reader.raw(this.#length(token - 0xc4)).slice()
      case 0xd9:
      case 0xda:
      case 0xdb:
        return this.#text(this.#length(token - 0xd9))
      case 0xdc:
      case 0xdd:
        return this.#array(this.#length(token - 0xdb), depth)
      case 0xde:
      case 0xdf:
        return this.#object(this.#length(token - 0xdd), depth)
      case 0xd6:
      case 0xd7:
      case 0xc7:
        return this.#timestamp(token)
      default:
        return this.#number(token)
    }
  }

  #number(token: number): number | bigint {
    const reader = this.#reader
    switch (token) {
      case 0xca:
        scratch.setUint32(0, reader.u32())
        return scratch.getFloat32(0)
      case 0xcb:
        return reader.f64()
      case UINT8:
        return reader.u8()
      case 0xcd:
        return this.#length(1)
      case 0xce:
        return reader.u32()
      case 0xcf:
        return this.#int64().getBigUint64(0)
      case 0xd0:
        return (reader.u8() << 24) >> 24
      case 0xd1:
        return (this.#length(1) << 16) >> 16
      case 0xd2:
        return reader.u32() | 0
      case 0xd3:
        return this.#int64().getBigInt64(0)
      default:
        throw new Malformed(`the MessagePack type 0x${token.toString(16)} is not supported`)
    }
  }

  #int64(): DataView {
    scratch.setUint32(0, this.#reader.u32())
    scratch.setUint32(4, this.#reader.u32())
    return scratch
  }

  /** Reads an unsigned integer of 2 ** `size` bytes. */
  #length(size: number): number {
    if (size === 0) return this.#reader.u8()
    if (size === 1) return this.#reader.u8() * 256 + this.#reader.u8()
    return this.#reader.u32()
  }

  #text(length: number): string {
    const { offset } = this.#reader
    this.#reader.raw(length)
    return textAt(this.#bytes, offset, length)
  }

  #array(length: number, depth: number): unknown[] {
    this.#checkContainer(length, depth)
    const array: unknown[] = []
    for (let i = 0; i < length; i++) array.push(this.value(depth + 1))
    return array
  }

  #object(length: number, depth: number): Record<string, unknown> {
    this.#checkContainer(length * 2, depth)
    const object: Record<string, unknown> = {}
    for (let i = 0; i < length; i++) {
      const name = this.value(depth + 1)
      if (typeof name !== 'string')
        throw new Malformed(
          `a MessagePack map key must be a string, but has the type ${typeof name}`
        )
      const value = this.value(depth + 1)
      if (name !== '__proto__') object[name] = value
      else Object.defineProperty(object, name, { ...OWN_PROPERTY, value })
    }
    return object
  }

  #checkContainer(parts: number, depth: number): void {
    if (depth >= VALUE_DEPTH_MAX)
      throw new Malformed(`the value is nested deeper than ${VALUE_DEPTH_MAX} levels`)
    if (parts > this.#reader.remaining) throw new Malformed('the MessagePack value is truncated')
  }

  /** Reads the timestamp extension in its 32-, 64- or 96-bit form. */
  #timestamp(token: number): unknown {
    const reader = this.#reader
    const is96 = token === 0xc7
    if (is96 && reader.u8() !== 12) throw new Malformed('only the timestamp extension is supported')
    if (reader.u8() !== TIMESTAMP) throw new Malformed('only the timestamp extension is supported')
    let seconds = 0
    let nanoseconds = 0
    if (token === 0xd6) seconds = reader.u32()
    else if (is96) {
      nanoseconds = reader.u32()
      seconds = Number(this.#int64().getBigInt64(0))
    } else {
      const high = reader.u32()
      nanoseconds = high >>> 2
      seconds = (high & 3) * 0x1_0000_0000 + reader.u32()
    }
    const ms = seconds * 1_000 + Math.floor(nanoseconds / 1_000_000)
    if (Math.abs(ms) > DATE_MS_MAX || nanoseconds > 999_999_999) {
      throw new Malformed('the timestamp is out of range')
    }
    return new Date(ms)
  }
}

import { panic } from '../platform/assert.ts'
import { transientSlab } from './encoding/slab.ts'

export const JSDOM_ADVICE =
  'run this test file in the environment "node" ' +
  '(// @vitest-environment node, or @jest-environment node)'

// Jest's jsdom environment removes TextEncoder. Fail with a clear message before its first use.
if (typeof TextEncoder === 'undefined') {
  throw new Error(`KeyMesh needs TextEncoder, which jsdom does not provide; ${JSDOM_ADVICE}`)
}

const encoder = new TextEncoder()
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export const utf8 = (text: string): Uint8Array => encoder.encode(text)

/** Like `utf8`, but takes short ASCII text from `transientSlab` instead of a native buffer. */
export function transientUtf8(text: string): Uint8Array {
  const bytes = transientSlab.allocate(text.length)
  return encoder.encodeInto(text, bytes).read === text.length ? bytes : utf8(text)
}

/** The text of `bytes`, or undefined when they are not well-formed UTF-8. */
export function utf8Text(bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes)
  } catch {
    return undefined
  }
}

/** Returns undefined unless `bytes` are JSON in UTF-8. */
export function jsonValue(bytes: Uint8Array | undefined): unknown {
  try {
    return JSON.parse((bytes && utf8Text(bytes)) ?? '')
  } catch {
    return undefined
  }
}

/**
 * Encodes text that has one character per byte. Unlike TextEncoder, it allocates no native memory
 * for a short text.
 */
export function latin1Bytes(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length)
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i)
  return bytes
}

/** Views a Buffer as a plain Uint8Array, so that `slice` copies. `Buffer.slice` does not. */
export const toPlainBytes = (bytes: Uint8Array): Uint8Array =>
  new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)

/**
 * Returns `value` as a Uint8Array of this realm without copying, or undefined for other types.
 * `instanceof` alone misses arrays from other realms, such as `node:vm` and test runners.
 */
export function toUint8Array(value: unknown): Uint8Array | undefined {
  if (value instanceof Uint8Array) return value
  if (!ArrayBuffer.isView(value) || builtinTypeOf(value) !== 'Uint8Array') return undefined
  return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
}

/** The name of a built-in type from any realm, such as `Date` or `Map`; otherwise `Object`. */
export function builtinTypeOf(value: object): string {
  return Object.prototype.toString.call(value).slice('[object '.length, -1)
}

/** Thrown by every decoder on invalid input. The code that received the input must catch it. */
export class Malformed extends Error {
  override readonly name = 'Malformed'
}

/** Returns undefined if `decode` finds its input malformed. */
export function unlessMalformed<T>(decode: () => T): T | undefined {
  try {
    return decode()
  } catch (error) {
    if (error instanceof Malformed) return undefined
    throw error
  }
}

export const NO_BYTES: Uint8Array = new Uint8Array(0)

/**
 * The nearest valid varint, and 0 for NaN. Use it for loads, rates, ages, sizes and estimates: a
 * faulty clock or an empty sample can give them any value, which is no reason to end a node.
 */
export const toFigure = (value: number): number =>
  value > 0 ? Math.min(Math.round(value), Number.MAX_SAFE_INTEGER) : 0

/** Appends primitives to a growing buffer. Integers are LEB128 varints up to 2^53 - 1. */
export class ByteWriter {
  #buffer: Uint8Array
  #length = 0

  constructor(capacity = 256) {
    this.#buffer = transientSlab.allocate(capacity)
  }

  get length(): number {
    return this.#length
  }

  u8(value: number): this {
    this.#reserve(1)
    this.#buffer[this.#length++] = value
    return this
  }

  u32(value: number): this {
    this.#reserve(4)
    putU32(this.#buffer, this.#length, value)
    this.#length += 4
    return this
  }

  f64(value: number): this {
    this.#reserve(8)
    const { buffer, byteOffset } = this.#buffer
    new DataView(buffer, byteOffset + this.#length, 8).setFloat64(0, value)
    this.#length += 8
    return this
  }

  /** Requires: a safe integer >= 0. */
  varint(value: number): this {
    if (!Number.isSafeInteger(value) || value < 0) {
      panic(`a varint must be a non-negative safe integer, got ${value}`)
    }
    this.#reserve(8)
    let rest = value
    while (rest >= 0x8000_0000) {
      this.#buffer[this.#length++] = (rest % 128) | 0x80
      rest = Math.floor(rest / 128)
    }
    while (rest >= 0x80) {
      this.#buffer[this.#length++] = (rest & 0x7f) | 0x80
      rest >>>= 7
    }
    this.#buffer[this.#length++] = rest
    return this
  }

  /** Writes any number as a varint; see `toFigure`. */
  figure(value: number): this {
    return this.varint(toFigure(value))
  }

  /** Writes a safe integer with a separate sign byte, because zigzag encoding would exceed 2^53. */
  signed(value: number): this {
    return this.u8(value < 0 ? 1 : 0).varint(Math.abs(value))
  }

  /** Length-prefixed. */
  bytes(value: Uint8Array): this {
    return this.varint(value.length).raw(value)
  }

  text(value: string): this {
    return this.bytes(encoder.encode(value))
  }

  raw(value: Uint8Array): this {
    this.#reserve(value.length)
    this.#buffer.set(value, this.#length)
    this.#length += value.length
    return this
  }

  /** A view of the bytes written so far, valid until the next write. */
  get written(): Uint8Array {
    return this.#buffer.subarray(0, this.#length)
  }

  /** Returns a view of the written bytes. The writer must not be used afterwards. */
  finish(): Uint8Array {
    const bytes = transientSlab.shrink(this.#buffer, this.#length)
    // Drop the buffer: its unused part went back to the allocator and must not be written to.
    this.#buffer = NO_BYTES
    this.#length = 0
    return bytes
  }

  #reserve(extra: number): void {
    if (this.#length + extra <= this.#buffer.length) return
    const grown = new Uint8Array(Math.max(this.#buffer.length * 2, this.#length + extra))
    grown.set(this.#buffer.subarray(0, this.#length))
    this.#buffer = grown
  }
}

/** Reads what ByteWriter wrote. Throws Malformed on invalid or truncated input. */
export class ByteReader {
  readonly #buffer: Uint8Array
  #offset = 0

  constructor(buffer: Uint8Array) {
    this.#buffer = buffer
  }

  get offset(): number {
    return this.#offset
  }

  get remaining(): number {
    return this.#buffer.length - this.#offset
  }

  u8(): number {
    this.#need(1)
    return this.#buffer[this.#offset++] as number
  }

  u32(): number {
    this.#need(4)
    this.#offset += 4
    return u32At(this.#buffer, this.#offset - 4) >>> 0
  }

  f64(): number {
    this.#need(8)
    const { buffer, byteOffset } = this.#buffer
    const value = new DataView(buffer, byteOffset + this.#offset, 8).getFloat64(0)
    this.#offset += 8
    return value
  }

  varint(): number {
    const first = this.u8()
    return first < 0x80 ? first : this.#longVarint(first)
  }

  #longVarint(first: number): number {
    let value = first & 0x7f
    let scale = 128
    for (let i = 1; i < 8; i++) {
      const byte = this.u8()
      value += (byte & 0x7f) * scale
      if (byte < 0x80) {
        // `| 0` lets V8 store the value as a small integer instead of allocating a heap number.
        if (value <= 0x7fff_ffff) return value | 0
        if (value > Number.MAX_SAFE_INTEGER) throw new Malformed('a varint exceeds 2^53 - 1')
        return value
      }
      scale *= 128
    }
    throw new Malformed('a varint is longer than 8 bytes')
  }

  signed(): number {
    const isNegative = this.boolean()
    const magnitude = this.varint()
    // `-magnitude` would return -0 for zero, which `ByteWriter.signed` does not preserve.
    return isNegative ? 0 - magnitude : magnitude
  }

  /** Returns a view into the input. Copy it if it must outlive the input. */
  bytes(maxLength = this.remaining): Uint8Array {
    const length = this.varint()
    if (length > maxLength)
      throw new Malformed(`a field has ${length} bytes; the maximum is ${maxLength}`)
    return this.raw(length)
  }

  text(maxLength = this.remaining): string {
    const text = utf8Text(this.bytes(maxLength))
    if (text === undefined) throw new Malformed('a text field is not UTF-8')
    return text
  }

  raw(length: number): Uint8Array {
    this.#need(length)
    const value = this.#buffer.subarray(this.#offset, this.#offset + length)
    this.#offset += length
    return value
  }

  skip(length: number): void {
    this.#need(length)
    this.#offset += length
  }

  count(max: number): number {
    const count = this.varint()
    if (count > max) throw new Malformed(`a list has ${count} items; at most ${max} are allowed`)
    return count
  }

  /** Reads a count of at most `max`, and then that many items. */
  list<T>(max: number, read: (reader: ByteReader) => T): T[] {
    return this.items(this.count(max), read)
  }

  items<T>(count: number, read: (reader: ByteReader) => T): T[] {
    // Most lists have one item, and the first `push` would reserve room for 17.
    if (count === 1) return [read(this)]
    const items: T[] = []
    for (let left = count; left > 0; left--) items.push(read(this))
    return items
  }

  /** Reads a byte in which only the bits of `allowed` may be set. */
  flags(allowed: number): number {
    const flags = this.u8()
    if (flags & ~allowed) throw new Malformed(`the flags byte ${flags} has unknown bits set`)
    return flags
  }

  boolean(): boolean {
    return this.flags(1) === 1
  }

  end(): void {
    if (this.remaining > 0)
      throw new Malformed(`the input has ${this.remaining} unexpected bytes at its end`)
  }

  #need(length: number): void {
    if (this.#buffer.length - this.#offset < length) throw new Malformed('input ends early')
  }
}

/** Reads four big-endian bytes. The result is negative if the top bit is set. */
export function u32At(bytes: Uint8Array, offset: number): number {
  return (
    ((bytes[offset] as number) << 24) |
    ((bytes[offset + 1] as number) << 16) |
    ((bytes[offset + 2] as number) << 8) |
    (bytes[offset + 3] as number)
  )
}

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

export function startsWith(bytes: Uint8Array, prefix: Uint8Array): boolean {
  for (let i = 0; i < prefix.length; i++) if (bytes[i] !== prefix[i]) return false
  return true
}

/** A comparator for lexicographic byte order. */
export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const length = Math.min(a.length, b.length)
  for (let i = 0; i < length; i++) {
    const difference = (a[i] as number) - (b[i] as number)
    if (difference !== 0) return difference
  }
  return a.length - b.length
}

export function totalBytes(parts: readonly Uint8Array[]): number {
  let bytes = 0
  for (const { length } of parts) bytes += length
  return bytes
}

export function concatBytes(parts: readonly Uint8Array[]): Uint8Array {
  if (parts.length === 1) return parts[0] as Uint8Array
  const out = new Uint8Array(totalBytes(parts))
  let offset = 0
  for (const part of parts) {
    out.set(part, offset)
    offset += part.length
  }
  return out
}

/**
 * Writes four big-endian bytes. Avoids a DataView, which costs more to create than encoding a whole
 * short record.
 */
export function putU32(bytes: Uint8Array, offset: number, value: number): void {
  bytes[offset] = value >>> 24
  bytes[offset + 1] = value >>> 16
  bytes[offset + 2] = value >>> 8
  bytes[offset + 3] = value
}

/** Up to this length ASCII is read byte by byte, which is faster than a call of the decoder. */
const SHORT_TEXT = 48
/** It often comes again: every request has the cluster's id. */
let lastShortText = ''

/** Decodes `length` bytes at `start` as UTF-8. The range must be in bounds. Throws Malformed. */
export function textAt(bytes: Uint8Array, start: number, length: number): string {
  if (length === 0) return ''
  const end = start + length
  if (length <= SHORT_TEXT) {
    let i = start
    if (length === lastShortText.length)
      while (i < end && bytes[i] === lastShortText.charCodeAt(i - start)) i++
    if (i === end) return lastShortText
    const units = new Array<number>(length)
    for (i = start; i < end; i++) {
      const byte = bytes[i] as number
      if (byte >= 0x80) break
      units[i - start] = byte
    }
    // Build the string in one call. Appending characters would make V8 flatten a rope later.
    if (i === end) {
      lastShortText = String.fromCharCode(...units)
      return lastShortText
    }
  }
  const text = utf8Text(bytes.subarray(start, end))
  if (text === undefined) throw new Malformed('a text field is not UTF-8')
  return text
}

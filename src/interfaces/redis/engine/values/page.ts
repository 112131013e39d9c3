import { Malformed } from '../../../../base/protocol/bytes.ts'
import { transientSlab } from '../../../../base/protocol/encoding/slab.ts'
import type { ByteString } from '../../../../client/redis/reply.ts'

// The encoding of the B-tree pages that store Redis values. docs/contributing/storage-format.md
// describes it.

/** A bigint is an unsigned integer of up to 128 bits. */
export type Field = ByteString | number | bigint

/**
 * An element of a tree. Tuples are ordered field by field. Loops over them use an index, because V8
 * allocates an iterator if arrays differ in the types of their elements.
 */
export type Tuple = readonly Field[]

export interface Leaf {
  readonly kind: 'leaf'
  items: Tuple[]
  /** The sum of `tupleBytes` over the items. */
  bytes: number
}

export interface Branch {
  readonly kind: 'branch'
  children: Child[]
}

export interface Child {
  readonly page: number
  /** The number of items in this subtree. */
  count: number
  /**
   * A lower bound for this child's items, greater than all items of earlier children. Unused for
   * the first child and in trees without a key.
   */
  separator: Tuple
}

export type Page = Leaf | Branch

const INTEGER = 0
const DOUBLE = 1
const UINT128 = 2
/** The tag of a string is this number plus its length. */
const STRING = 3

const VARINT_BYTES_MAX = 8
/** Up to this length, a loop copies a string faster than a call into the runtime. */
const SHORT_STRING_BYTES = 32

export function leafOf(items: Tuple[]): Leaf {
  let bytes = 0
  for (const item of items) bytes += tupleBytes(item)
  return { kind: 'leaf', items, bytes }
}

/** Estimates the encoded size. */
export function tupleBytes(tuple: Tuple): number {
  let bytes = 1
  for (let i = 0; i < tuple.length; i++) {
    const field = tuple[i]
    bytes += typeof field === 'string' ? field.length + 1 : 8
  }
  return bytes
}

/** A lower bound of the encoded size. */
export function leafBytesMin({ items }: Leaf): number {
  let bytes = items.length
  for (const item of items) {
    for (let i = 0; i < item.length; i++) {
      const field = item[i]
      bytes += typeof field === 'string' ? field.length + 1 : typeof field === 'number' ? 2 : 17
    }
  }
  return bytes
}

export function itemCount(page: Page): number {
  if (page.kind === 'leaf') return page.items.length
  let count = 0
  for (const child of page.children) count += child.count
  return count
}

const scratch = Buffer.alloc(64 * 1024)

/** All writers share a buffer, so each must finish before the next one is created. */
export class PageWriter {
  #buffer = scratch
  #length = 0

  varint(value: number): this {
    this.#reserve(VARINT_BYTES_MAX)
    let rest = value
    for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) {
      this.#buffer[this.#length++] = (rest & 0x7f) | 0x80
    }
    this.#buffer[this.#length++] = rest
    return this
  }

  tuple(tuple: Tuple): this {
    this.varint(tuple.length)
    for (let i = 0; i < tuple.length; i++) {
      const field = tuple[i] as Field
      if (typeof field === 'string') this.#string(field)
      else if (typeof field === 'number') this.#number(field)
      else this.#uint128(field)
    }
    return this
  }

  page(page: Page): this {
    if (page.kind === 'leaf') {
      this.varint(2 * page.items.length)
      for (const item of page.items) this.tuple(item)
      return this
    }
    this.varint(2 * page.children.length + 1)
    for (const child of page.children) {
      this.varint(child.page).varint(child.count).tuple(child.separator)
    }
    return this
  }

  finish(): Uint8Array {
    return transientSlab.copy(
      new Uint8Array(this.#buffer.buffer, this.#buffer.byteOffset, this.#length)
    )
  }

  #string(text: ByteString): void {
    this.varint(STRING + text.length).#reserve(text.length)
    const buffer = this.#buffer
    const at = this.#length
    if (text.length > SHORT_STRING_BYTES) buffer.write(text, at, 'latin1')
    else for (let i = 0; i < text.length; i++) buffer[at + i] = text.charCodeAt(i)
    this.#length += text.length
  }

  #number(value: number): void {
    if (Number.isSafeInteger(value) && value >= 0 && !Object.is(value, -0)) {
      this.varint(INTEGER).varint(value)
      return
    }
    this.varint(DOUBLE).#reserve(8)
    this.#length = this.#buffer.writeDoubleBE(value, this.#length)
  }

  #uint128(value: bigint): void {
    this.varint(UINT128).#reserve(16)
    WIDE.setBigUint64(0, value >> 64n)
    WIDE.setBigUint64(8, value)
    for (let i = 0; i < 16; i++) this.#buffer[this.#length++] = WIDE.getUint8(i)
  }

  #reserve(extra: number): void {
    if (this.#length + extra <= this.#buffer.length) return
    const grown = Buffer.allocUnsafe(2 * this.#length + extra)
    this.#buffer.copy(grown, 0, 0, this.#length)
    this.#buffer = grown
  }
}

/** Converts between bytes and numbers of 8 or 16 bytes. */
const WIDE = new DataView(new ArrayBuffer(16))

/** Reads from a byte string, so that string fields are slices of it. Throws `Malformed`. */
export class PageReader {
  readonly #text: ByteString
  #at = 0

  constructor(text: ByteString) {
    this.#text = text
  }

  get isAtEnd(): boolean {
    return this.#at === this.#text.length
  }

  varint(): number {
    const first = this.#text.charCodeAt(this.#skip(1))
    return first < 0x80 ? first : this.#longVarint(first)
  }

  #longVarint(first: number): number {
    let value = first & 0x7f
    for (let i = 1, scale = 0x80; i < VARINT_BYTES_MAX; i++, scale *= 0x80) {
      const byte = this.#text.charCodeAt(this.#skip(1))
      value += (byte & 0x7f) * scale
      if (byte < 0x80) return value
    }
    throw new Malformed(`a varint is longer than ${VARINT_BYTES_MAX} bytes`)
  }

  tuple(): Field[] {
    const fields = new Array<Field>(this.#checked(this.varint()))
    for (let i = 0; i < fields.length; i++) fields[i] = this.#field()
    return fields
  }

  page(): Page {
    const header = this.varint()
    const length = Math.floor(header / 2)
    if (header % 2 === 0) {
      const items: Tuple[] = []
      while (items.length < length) items.push(this.tuple())
      return leafOf(items)
    }
    const children: Child[] = []
    while (children.length < length) {
      children.push({ page: this.varint(), count: this.varint(), separator: this.tuple() })
    }
    return { kind: 'branch', children }
  }

  #field(): Field {
    const tag = this.varint()
    if (tag >= STRING) return this.#text.slice(this.#skip(tag - STRING), this.#at)
    if (tag === INTEGER) return this.varint()
    const length = tag === DOUBLE ? 8 : 16
    const start = this.#skip(length)
    for (let i = 0; i < length; i++) WIDE.setUint8(i, this.#text.charCodeAt(start + i))
    if (tag === DOUBLE) return WIDE.getFloat64(0)
    return (WIDE.getBigUint64(0) << 64n) | WIDE.getBigUint64(8)
  }

  /** Returns the position of the skipped bytes. */
  #skip(length: number): number {
    this.#at += this.#checked(length)
    return this.#at - length
  }

  #checked(length: number): number {
    if (this.#at + length > this.#text.length) throw new Malformed('a page ends early')
    return length
  }
}

import { execution } from '../execution.ts'
import { raise, Table, VALUES_MAX, type Value } from '../values.ts'
import { type Arguments, library } from './arguments.ts'
import { packFloat, packInteger, unpackFloat, unpackInteger } from './binary.ts'
import { StringBuilder } from './string-builder.ts'

// The interface of lua-cmsgpack. msgpackr cannot be used, because it treats strings as UTF-8.

/**
 * Tables nested deeper than this are encoded as nil. That also stops the recursion for a cyclic
 * table.
 */
const NESTING_MAX = 16

export const MSGPACK_LIBRARY = library({
  pack: (args) => {
    if (args.values.length === 0) args.reject(-1, 'MessagePack pack needs input.')
    const output = new StringBuilder()
    for (const value of args.values) encode(value, output, 0)
    return output.text
  },
  unpack: (args) => new Decoder(args.string(0), 0).values(Number.POSITIVE_INFINITY),
  unpack_limit: (args) => unpackFrom(args, args.integer(2, 0), args.integer(1)),
  unpack_one: (args) => unpackFrom(args, args.integer(1, 0), 1)
})

/** The first result is the offset of the next value, or -1 at the end of the input. */
function unpackFrom(args: Arguments, offset: number, limit: number): Value[] {
  const input = args.string(0)
  if (offset < 0 || limit < 0)
    raise(`Invalid request to unpack with offset of ${offset} and limit of ${limit}.`)
  if (offset > input.length)
    raise(`Start offset ${offset} greater than input length ${input.length}.`)
  const decoder = new Decoder(input, offset)
  const values = decoder.values(limit)
  return [decoder.offset === input.length ? -1 : decoder.offset, ...values]
}

function encode(value: Value, output: StringBuilder, depth: number): void {
  if (typeof value === 'string') output.add(stringHeader(value.length) + value)
  else if (typeof value === 'number') output.add(encodeNumber(value))
  else if (typeof value === 'boolean') output.add(value ? '\xc3' : '\xc2')
  else if (value instanceof Table && depth < NESTING_MAX) encodeTable(value, output, depth)
  else output.add('\xc0')
}

function encodeTable(table: Table, output: StringBuilder, depth: number): void {
  const count = table.size
  const isArray = count === table.list.length && !table.list.includes(undefined)
  if (count < 16) output.add(String.fromCharCode((isArray ? 0x90 : 0x80) + count))
  else output.add(tagged(isArray ? 0xdc : 0xde, count, 2))
  for (const [key, value] of table.entries()) {
    if (!isArray) encode(key, output, depth + 1)
    encode(value, output, depth + 1)
  }
}

function stringHeader(length: number): string {
  return length < 32 ? String.fromCharCode(0xa0 + length) : tagged(0xd9, length, 1)
}

function encodeNumber(value: number): string {
  if (!Number.isInteger(value) || value >= 2 ** 63 || value < -(2 ** 63)) {
    return Math.fround(value) === value
      ? `\xca${packFloat(value, 4)}`
      : `\xcb${packFloat(value, 8)}`
  }
  if (value >= -32 && value < 128) return String.fromCharCode(value & 0xff)
  return tagged(value < 0 ? 0xd0 : 0xcc, value, 1)
}

/**
 * Encodes an integer in the smallest format that fits. Format `tag` has `size` bytes, `tag + 1` has
 * twice as many, and so on.
 */
function tagged(tag: number, value: number, size: number): string {
  const range = 256 ** size
  if (value >= range || value < -range / 2) return tagged(tag + 1, value, size * 2)
  return String.fromCharCode(tag) + packInteger(value, size)
}

class Decoder {
  readonly #input: string
  offset: number

  constructor(input: string, offset: number) {
    this.#input = input
    this.offset = offset
  }

  values(limit: number): Value[] {
    const values: Value[] = []
    while (this.offset < this.#input.length && values.length < limit) {
      if (values.push(this.#value()) > VALUES_MAX) raise('too many return values at once')
    }
    return values
  }

  #value(): Value {
    execution.charge(2)
    const tag = this.#take(1).charCodeAt(0)
    if (tag < 0x80) return tag
    if (tag < 0x90) return this.#map(tag - 0x80)
    if (tag < 0xa0) return this.#array(tag - 0x90)
    if (tag < 0xc0) return this.#take(tag - 0xa0)
    if (tag >= 0xe0) return tag - 0x100
    if (tag >= 0xde) return this.#map(this.#unsigned(2 << (tag - 0xde)))
    if (tag >= 0xdc) return this.#array(this.#unsigned(2 << (tag - 0xdc)))
    if (tag >= 0xd9) return this.#take(this.#unsigned(1 << (tag - 0xd9)))
    if (tag >= 0xcc && tag <= 0xd3) return unpackInteger(this.#take(1 << (tag & 3)), tag >= 0xd0)
    if (tag === 0xca || tag === 0xcb) return unpackFloat(this.#take(4 << (tag - 0xca)))
    if (tag >= 0xc4 && tag <= 0xc6) return this.#take(this.#unsigned(1 << (tag - 0xc4)))
    if (tag === 0xc2 || tag === 0xc3) return tag === 0xc3
    return tag === 0xc0 ? undefined : raise('Bad data format in input.')
  }

  #array(count: number): Table {
    const values: Value[] = []
    while (values.length < count) values.push(this.#value())
    return new Table(values)
  }

  #map(count: number): Table {
    const table = new Table()
    for (let entry = 0; entry < count; entry++) table.set(this.#value(), this.#value())
    return table
  }

  #unsigned(size: number): number {
    return unpackInteger(this.#take(size), false)
  }

  #take(size: number): string {
    this.offset += size
    if (this.offset > this.#input.length) raise('Missing bytes in input.')
    return this.#input.slice(this.offset - size, this.offset)
  }
}

import { ByteWriter, utf8 } from '../../base/protocol/bytes.ts'

// Replaces msgpackr in the browser build, of which it would be a tenth. It writes the same bytes
// for frame heads and for the values that the `msgpack` codec accepts.

export const RESERVE_START_SPACE = 0x800
const TIMESTAMP = 0xff

/** The first byte for each size of a length or value. That for 32 bits follows `code16`. */
interface Family {
  readonly fixed?: readonly [code: number, end: number]
  readonly code8?: number
  readonly code16: number
}

const UNSIGNED: Family = { fixed: [0x00, 128], code8: 0xcc, code16: 0xcd }
const STRING: Family = { fixed: [0xa0, 32], code8: 0xd9, code16: 0xda }
const BINARY: Family = { code8: 0xc4, code16: 0xc5 }
const ARRAY: Family = { fixed: [0x90, 16], code16: 0xdc }
const MAP: Family = { fixed: [0x80, 16], code16: 0xde }

export class Packr {
  /** The lowest byte of `flags` is the number of bytes to leave free in front. */
  pack(value: unknown, flags = 0): Uint8Array {
    const writer = new ByteWriter().raw(new Uint8Array(flags & 0xff))
    write(writer, value)
    return writer.finish()
  }
}

function write(writer: ByteWriter, value: unknown): void {
  if (value === null) writer.u8(0xc0)
  else if (typeof value === 'boolean') writer.u8(value ? 0xc3 : 0xc2)
  else if (typeof value === 'number') writeNumber(writer, value)
  else if (typeof value === 'bigint')
    writeInteger(writer.u8(value < 2n ** 63n ? 0xd3 : 0xcf), value, 8)
  else if (typeof value === 'string') writeBytes(writer, STRING, utf8(value))
  else if (value instanceof Uint8Array) writeBytes(writer, BINARY, value)
  else if (value instanceof Date) writeDate(writer, value.getTime())
  else if (Array.isArray(value)) {
    writeHeader(writer, ARRAY, value.length)
    for (const item of value) write(writer, item)
  } else {
    const entries = Object.entries(value as object)
    writeHeader(writer, MAP, entries.length)
    for (const part of entries.flat()) write(writer, part)
  }
}

function writeHeader(writer: ByteWriter, { fixed, code8, code16 }: Family, size: number): void {
  if (fixed !== undefined && size < fixed[1]) writer.u8(fixed[0] + size)
  else if (code8 !== undefined && size < 0x100) writer.u8(code8).u8(size)
  else if (size < 0x1_0000) writeInteger(writer.u8(code16), size, 2)
  else writeInteger(writer.u8(code16 + 1), size, 4)
}

function writeBytes(writer: ByteWriter, family: Family, bytes: Uint8Array): void {
  writeHeader(writer, family, bytes.length)
  writer.raw(bytes)
}

function writeNumber(writer: ByteWriter, value: number): void {
  if (value >>> 0 === value) writeHeader(writer, UNSIGNED, value)
  else if (value >> 0 !== value) {
    const bytes = new Uint8Array(8)
    new DataView(bytes.buffer).setFloat64(0, value)
    writer.u8(0xcb).raw(bytes)
  } else if (value >= -0x20) writeInteger(writer, value, 1)
  else if (value >= -0x80) writeInteger(writer.u8(0xd0), value, 1)
  else if (value >= -0x8000) writeInteger(writer.u8(0xd1), value, 2)
  else writeInteger(writer.u8(0xd2), value, 4)
}

function writeDate(writer: ByteWriter, ms: number): void {
  const seconds = Math.floor(ms / 1_000)
  const nanoseconds = (ms - seconds * 1_000) * 1_000_000
  if (seconds < 0 || seconds >= 2 ** 34) {
    writeInteger(writer.u8(0xc7).u8(12).u8(TIMESTAMP), nanoseconds, 4)
    writeInteger(writer, seconds, 8)
  } else if (nanoseconds === 0 && seconds < 2 ** 32)
    writeInteger(writer.u8(0xd6).u8(TIMESTAMP), seconds, 4)
  else
    writeInteger(writer.u8(0xd7).u8(TIMESTAMP), (BigInt(nanoseconds) << 34n) | BigInt(seconds), 8)
}

/** Big endian, in two's complement. */
function writeInteger(writer: ByteWriter, value: number | bigint, bytes: number): void {
  for (let bits = 8 * (bytes - 1); bits >= 0; bits -= 8)
    writer.u8(Number((BigInt(value) >> BigInt(bits)) & 0xffn))
}

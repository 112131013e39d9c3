import { toByteString } from '../../../../client/redis/byte-string.ts'
import type { ByteString, Reply } from '../../../../client/redis/reply.ts'
import {
  fail,
  indexSpan,
  integer,
  integerAtLeast,
  oneOf,
  type Span,
  SYNTAX_ERROR
} from '../arguments.ts'
import { type Args, type Definition, grows, reads } from '../definition.ts'
import type { Keyspace, StringValue } from '../keyspace.ts'
import { clampLastIndex, readRange, STRING_BYTES_MAX, writeRange } from '../string-access.ts'
import type { Chunk } from '../values/paged-string.ts'

export const BITMAP_COMMANDS: readonly Definition[] = [
  reads('getbit', 3, getbit),
  grows('setbit', 4, setbit),
  reads('bitcount', -2, bitcount),
  reads('bitpos', -3, bitpos),
  grows('bitop', -4, bitop, [2, -1, 1])
]

const SET_BITS = new Uint8Array(256)
for (let byte = 1; byte < 256; byte++) SET_BITS[byte] = (byte & 1) + (SET_BITS[byte >> 1] as number)

/** Parses an offset in units of `unitBits`, and returns it in bits. */
export function parseBitOffset(text: ByteString, unitBits = 1): number {
  const error = 'ERR bit offset is not an integer or out of range'
  const offset = integerAtLeast(text, 0, error) * unitBits
  return offset < 8 * STRING_BYTES_MAX ? offset : fail(error)
}

function byteAt(value: StringValue, at: number): number {
  return at < value.length ? value.slice(at, at + 1).charCodeAt(0) : 0
}

function getbit(db: Keyspace, [, key, offsetText]: Args): Reply {
  const offset = parseBitOffset(offsetText)
  return (byteAt(db.string(key) ?? '', offset >>> 3) >> (7 - (offset % 8))) & 1
}

function setbit(db: Keyspace, [, key, offsetText, bitText]: Args): Reply {
  const offset = parseBitOffset(offsetText)
  const bit = oneOf(bitText, ['0', '1'], 'ERR bit is not an integer or out of range')
  const value = db.string(key) ?? ''
  const at = offset >>> 3
  const mask = 0x80 >> (offset % 8)
  const before = byteAt(value, at)
  const after = bit === '1' ? before | mask : before & ~mask
  if (after !== before || at >= value.length) {
    writeRange(db, key, at, String.fromCharCode(after))
    db.changed(key, 'string', 'setbit')
  }
  return before & mask ? 1 : 0
}

interface BitRange {
  readonly first: number
  readonly last: number
  readonly unitBits: number
}

/** Parses `[start [end [BYTE | BIT]]]`. */
function parseRange(options: readonly ByteString[]): BitRange {
  if (options.length > 3) fail(SYNTAX_ERROR)
  const [first = '0', last = '-1', unit = 'byte'] = options
  return {
    first: integer(first),
    last: integer(last),
    unitBits: oneOf(unit, ['byte', 'bit']) === 'bit' ? 1 : 8
  }
}

function bitSpan(value: StringValue, { first, last, unitBits }: BitRange): Span {
  const size = (value.length * 8) / unitBits
  const [start, end] = indexSpan(first, clampLastIndex(last, size), size)
  return [start * unitBits, end * unitBits]
}

/** Returns the stored bytes that overlap a span of bits. The bytes between chunks are zero. */
function chunksOf(value: StringValue, span: Span): Iterable<Chunk> {
  const [start, end] = [Math.floor(span[0] / 8), Math.ceil(span[1] / 8)]
  return typeof value === 'string' ? [[start, value.slice(start, end)]] : value.chunks(start, end)
}

/** Returns a mask of the bits of byte `at` that are within the span. */
function maskAt(at: number, span: Span): number {
  return (0xff >> Math.max(span[0] - at * 8, 0)) & (0xff << Math.max(at * 8 + 8 - span[1], 0))
}

function bitcount(db: Keyspace, [, key, ...options]: Args): Reply {
  if (options.length === 1) fail(SYNTAX_ERROR)
  const range = parseRange(options)
  const value = db.string(key) ?? ''
  if (range.first < 0 && range.last < range.first) return 0
  const span = bitSpan(value, range)
  let count = 0
  for (const [offset, bytes] of chunksOf(value, span)) {
    db.charge(bytes.length)
    for (let i = 0; i < bytes.length; i++) {
      count += SET_BITS[bytes.charCodeAt(i) & maskAt(offset + i, span)] as number
    }
  }
  return count
}

function bitpos(db: Keyspace, [, key, bitText, ...options]: Args): Reply {
  const bit = integer(bitText)
  if (bit !== 0 && bit !== 1) fail('ERR The bit argument must be 1 or 0.')
  const range = parseRange(options)
  const value = db.string(key)
  if (value === undefined) return bit === 1 ? -1 : 0
  const span = bitSpan(value, range)
  if (span[0] === span[1]) return -1
  const inversion = bit === 1 ? 0 : 0xff
  let [searchedTo] = span
  for (const [offset, bytes] of chunksOf(value, span)) {
    if (bit === 0 && offset * 8 > searchedTo) break
    db.charge(bytes.length)
    for (let i = 0; i < bytes.length; i++) {
      const matches = (bytes.charCodeAt(i) ^ inversion) & maskAt(offset + i, span)
      if (matches !== 0) return (offset + i) * 8 + Math.clz32(matches << 24)
    }
    searchedTo = Math.max(searchedTo, (offset + bytes.length) * 8)
  }
  // Without an explicit end, the string counts as followed by zeros.
  return bit === 0 && (searchedTo < span[1] || options.length < 2) ? searchedTo : -1
}

function bitop(db: Keyspace, [, name, target, ...keys]: Args): Reply {
  const operator = oneOf(name, ['and', 'or', 'xor', 'not'])
  if (operator === 'not' && keys.length !== 1) {
    fail('ERR BITOP NOT must be called with a single source key.')
  }
  const sources = keys.map((key) => readRange(db.string(key) ?? ''))
  const result = new Uint8Array(sources.reduce((max, { length }) => Math.max(max, length), 0))
  if (operator === 'and' || operator === 'not') result.fill(0xff)
  for (const source of sources) {
    db.charge(result.length)
    for (let i = 0; i < source.length; i++) {
      const total = result[i] as number
      if (operator === 'and') result[i] = total & source.charCodeAt(i)
      else if (operator === 'or') result[i] = total | source.charCodeAt(i)
      else result[i] = total ^ source.charCodeAt(i)
    }
    if (operator === 'and') result.fill(0, source.length)
  }
  if (result.length === 0) db.remove(target)
  else {
    db.setString(target, toByteString(result))
    db.changed(target, 'string', 'set')
  }
  return result.length
}

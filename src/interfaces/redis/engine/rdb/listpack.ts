import type { ByteString } from '../../../../client/redis/reply.ts'
import { check, littleEndian, RdbReader } from './encoding.ts'

// A listpack is Redis's compact list of strings and integers. Each element is followed by its size,
// for reading backwards.

const HEADER_BYTES = 6
const UNKNOWN_COUNT = 0xffff

// The first byte of each element encoding. A byte below 0x80 is itself a 7-bit integer.
const STRING_6 = 0x80
const INTEGER_13 = 0xc0
const STRING_12 = 0xe0
const STRING_32 = 0xf0
const INTEGER_64 = 0xf4
const END = 0xff

/** Returns integers as decimal text. */
export function decodeListpack(text: ByteString): ByteString[] {
  const reader = new RdbReader(text)
  reader.raw(HEADER_BYTES)
  const elements: ByteString[] = []
  for (let first = reader.byte(); first !== END; first = reader.byte()) {
    const { remaining } = reader
    elements.push(readElement(reader, first))
    reader.raw(encodeSize(1 + remaining - reader.remaining).length)
  }
  return elements
}

export function encodeListpack(elements: readonly (ByteString | number | bigint)[]): ByteString {
  const encoded = elements.map(encodeElement).map((each) => each + encodeSize(each.length))
  const body = encoded.join('') + String.fromCharCode(END)
  const count = Math.min(elements.length, UNKNOWN_COUNT)
  return littleEndian(HEADER_BYTES + body.length, 4) + littleEndian(count, 2) + body
}

function readElement(reader: RdbReader, first: number): ByteString {
  if (first < STRING_6) return String(first)
  if (first < INTEGER_13) return reader.raw(first - STRING_6)
  if (first < STRING_12) return String((((first << 8) | reader.byte()) << 19) >> 19)
  if (first < STRING_32) return reader.raw(((first - STRING_12) << 8) | reader.byte())
  if (first === STRING_32) return reader.raw(Number(reader.littleEndian(4)))
  check(first <= INTEGER_64, 'a listpack element has an unknown encoding')
  return String(reader.littleEndian(first === INTEGER_64 ? 8 : first - STRING_32 + 1))
}

function encodeElement(element: ByteString | number | bigint): ByteString {
  if (typeof element !== 'string') {
    if (element >= 0 && element < STRING_6) return String.fromCharCode(Number(element))
    return String.fromCharCode(INTEGER_64) + littleEndian(element, 8)
  }
  if (element.length < 64) return String.fromCharCode(STRING_6 + element.length) + element
  return String.fromCharCode(STRING_32) + littleEndian(element.length, 4) + element
}

/**
 * Encodes `size` with 7 bits per byte. To match Redis, the sizes 2^14 - 1, 2^21 - 1 and so on take
 * one byte more than necessary.
 */
function encodeSize(size: number): ByteString {
  let text = ''
  let rest = size
  for (let span = size < 128 ? size : size + 1; span >= 128; span >>= 7, rest >>= 7) {
    text = String.fromCharCode(0x80 | (rest & 0x7f)) + text
  }
  return String.fromCharCode(rest) + text
}

import { ByteReader, Malformed } from '../../../../base/protocol/bytes.ts'
import { viewOf } from './little-endian.ts'

/** Snappy encodes at most 64 bytes in 3, so a block that claims a larger ratio is damaged. */
export const SNAPPY_RATIO_MAX = 22
const ELEMENT = { literal: 0, shortCopy: 1 } as const
/** From this value on, a literal's tag tells how many of the next bytes hold its length. */
const LONG_LITERAL = 60
const WORD_BYTES = 4

/**
 * Decompresses Snappy data, into `space` if that is large enough. Throws Malformed wherever LevelDB
 * fails. snappyjs allocates each output, and pads or cuts one of the wrong length.
 */
export function uncompressSnappy(input: Uint8Array, space?: Uint8Array): Uint8Array {
  const header = new ByteReader(input)
  const total = header.varint()
  if (total > SNAPPY_RATIO_MAX * input.length) throw new Malformed('a block has a wrong length')
  const output = space && space.length >= total ? space.subarray(0, total) : new Uint8Array(total)
  const [inputView, outputView] = [viewOf(input), viewOf(output)]
  let written = 0
  for (let at = header.offset; at < input.length;) {
    const tag = input[at++] as number
    const type = tag & 3
    const size = tag >> 2
    const isLiteral = type === ELEMENT.literal
    // The tag is followed by the offset of a copy, or by the length of a long literal.
    const numberBytes = isLiteral ? Math.max(0, size - LONG_LITERAL + 1) : 1 << (type - 1)
    let number = 0
    for (let i = numberBytes - 1; i >= 0; i--) number = 256 * number + (input[at + i] ?? 0)
    at += numberBytes
    let length = size + 1
    if (isLiteral && numberBytes > 0) length = number + 1
    else if (type === ELEMENT.shortCopy) {
      length = 4 + (size & 7)
      number += (size >> 3) << 8
    }
    const source = isLiteral ? inputView : outputView
    let from = isLiteral ? at : written - number
    if (isLiteral) at += length
    const end = written + length
    if (at > input.length || end > total || from < 0 || (!isLiteral && number === 0))
      throw new Malformed('a block cannot be decompressed')
    // A copy may overlap its own output.
    if (isLiteral || number >= WORD_BYTES)
      for (; written + WORD_BYTES <= end; written += WORD_BYTES, from += WORD_BYTES)
        outputView.setInt32(written, source.getInt32(from, true), true)
    while (written < end) output[written++] = source.getUint8(from++)
  }
  if (written < total) throw new Malformed('a block has a wrong length')
  return output
}

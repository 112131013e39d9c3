import { ByteReader, Malformed } from '../../../../base/protocol/bytes.ts'
import { viewOf } from './little-endian.ts'

/** Snappy encodes at most 64 bytes in 3, so a block that claims a larger ratio is damaged. */
export const SNAPPY_RATIO_MAX = 22
const ELEMENT = { literal: 0, shortCopy: 1, copy: 2 } as const
/** From this value on, a literal's tag tells how many of the next bytes hold its length. */
const LONG_LITERAL = 60
const WORD_BYTES = 4
const STEP_BYTES = 2 * WORD_BYTES
const UNDECODABLE = 'a block cannot be decompressed'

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
  /** Rounds `length` up to whole steps. The next element overwrites the excess. */
  const copyWords = (source: DataView, from: number, to: number, length: number): void => {
    for (let i = 0; i < length; i += STEP_BYTES) {
      outputView.setInt32(to + i, source.getInt32(from + i, true), true)
      outputView.setInt32(to + i + WORD_BYTES, source.getInt32(from + i + WORD_BYTES, true), true)
    }
  }
  let written = 0
  for (let at = header.offset; at < input.length;) {
    const tag = input[at++] as number
    const type = tag & 3
    const size = tag >> 2
    let length = size + 1
    if (type === ELEMENT.literal) {
      const from = at + Math.max(0, size - LONG_LITERAL + 1)
      if (from > at) length = numberIn(input, at, from) + 1
      at = from + length
      const room = Math.min(input.length - at, output.length - written - length)
      if (room < 0) throw new Malformed(UNDECODABLE)
      if (room < STEP_BYTES) output.set(input.subarray(from, at), written)
      else copyWords(inputView, from, written, length)
    } else {
      let distance = input[at++] ?? 0
      if (type === ELEMENT.shortCopy) {
        length = 4 + (size & 7)
        distance |= (size >> 3) << 8
      } else if (type === ELEMENT.copy) distance |= (input[at++] ?? 0) << 8
      else {
        distance = numberIn(input, at - 1, at + 3)
        at += 3
      }
      const from = written - distance
      const room = output.length - written - length
      if (at > input.length || room < 0 || from < 0 || distance === 0)
        throw new Malformed(UNDECODABLE)
      // A copy may overlap its own output.
      if (room < STEP_BYTES || distance < WORD_BYTES)
        for (let i = 0; i < length; i++) output[written + i] = output[from + i] as number
      else copyWords(outputView, from, written, length)
    }
    written += length
  }
  if (written < total) throw new Malformed('a block has a wrong length')
  return output
}

function numberIn(bytes: Uint8Array, start: number, end: number): number {
  let number = 0
  for (let i = end - 1; i >= start; i--) number = 256 * number + (bytes[i] ?? 0)
  return number
}

import { ByteReader } from '../../../../base/protocol/bytes.ts'

const ELEMENT = { literal: 0, shortCopy: 1 } as const
/** From this value on, a literal's tag tells how many of the next bytes hold its length. */
const LONG_LITERAL = 60

/**
 * Whether the elements of Snappy data add up to the length that it declares. LevelDB fails if they
 * do not, whereas snappyjs pads or cuts its output. Throws Malformed.
 */
export function hasDeclaredLength(compressed: Uint8Array): boolean {
  const reader = new ByteReader(compressed)
  let missing = reader.varint()
  while (reader.remaining > 0) missing -= skipElement(reader)
  return missing === 0
}

/** Returns the number of bytes that the element produces. */
function skipElement(reader: ByteReader): number {
  const tag = reader.u8()
  const [type, size] = [tag & 3, tag >> 2]
  if (type !== ELEMENT.literal) {
    // A copy has an offset of 1, 2 or 4 bytes.
    reader.skip(1 << (type - 1))
    return type === ELEMENT.shortCopy ? 4 + (size & 7) : size + 1
  }
  const digits = size < LONG_LITERAL ? [size] : [...reader.raw(size - LONG_LITERAL + 1)]
  const length = 1 + digits.reduceRight((sum, byte) => 256 * sum + byte, 0)
  reader.skip(length)
  return length
}

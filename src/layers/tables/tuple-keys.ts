import { concatBytes } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { Key, TuplePart } from '../../client/api/key-api.ts'
import { keyPart } from '../../client/calls/arguments.ts'
import { describeValue } from '../../client/codecs/codecs.ts'
import { decodeTuple, encodeValue, ORDERED_TYPES } from '../../client/codecs/tuple.ts'

/**
 * Returns a key that sorts by its first part, then by its second, and so on. Numbers, bigints and
 * dates sort by value. The key of the leading parts is a prefix of exactly the keys that have them.
 * @example
 * await kv.put(packTuple(['orders', 'ada', 10]), order)
 * kv.scan({ prefix: packTuple(['orders', 'ada']) })
 */
export function packTuple(parts: readonly TuplePart[]): Uint8Array {
  if (!Array.isArray(parts)) throw invalid(`packTuple needs an array, not ${describeValue(parts)}`)
  return concatBytes(Array.from(parts, packPart))
}

function packPart(part: unknown, index: number): Uint8Array {
  const encoded = part === undefined ? undefined : encodeValue(part)
  if (encoded !== undefined) return encoded
  throw invalid(
    `part ${index} of the tuple (${describeValue(part)}) has no order; use null or ` +
      `${ORDERED_TYPES}. Strings and dates must be valid, and bigints must fit in 64 bits`
  )
}

/**
 * Returns the parts of a key from `packTuple`. Throws `invalid_argument` for any other key.
 * @example
 * const [, customer, number] = unpackTuple(entry.key)
 */
export function unpackTuple(key: Key): TuplePart[] {
  const parts = decodeTuple(keyPart(key))
  const index = parts.indexOf(undefined)
  if (index < 0) return parts as TuplePart[]
  throw invalid(`the key is not a tuple from packTuple: part ${index} is malformed`)
}

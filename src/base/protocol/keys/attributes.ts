import { type ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import { layout } from '../encoding/layout.ts'
import { CONTENT_ENCODING_LENGTH_MAX } from '../limits.ts'
import { type PageSet, readPageSet, writePageSet } from '../redis/pages.ts'

/** Optional metadata of a value. A put replaces the attributes along with the value. */
export interface Attributes {
  /** `increment` wrote the value: a safe integer as decimal text. */
  readonly isCounter?: true
  /** As in the header Content-Encoding (RFC 9110, section 8.4). */
  readonly contentEncoding?: string
  /**
   * Set for a Redis collection or long string that is stored in several rows (pages). The value is
   * the root row, and this identifies the others.
   */
  readonly pageSet?: PageSet
}

export const COUNTER: Attributes = Object.freeze({ isCounter: true })

const IS_COUNTER = 1
const HAS_CONTENT_ENCODING = 2
const HAS_PAGE_SET = 4
const COUNTER_BYTES = Uint8Array.of(IS_COUNTER)
const WITHOUT_PAGES_BYTES = Uint8Array.of(HAS_PAGE_SET, 0)

const CODING = "[\\w!#$%&'*+.^`|~-]+"

/** A comma-separated list of content codings. */
export const CONTENT_ENCODING_PATTERN =
  `^(?=.{1,${CONTENT_ENCODING_LENGTH_MAX}}$)` + `${CODING}(?:[ \\t]*,[ \\t]*${CODING})*$`

const CONTENT_ENCODING = new RegExp(CONTENT_ENCODING_PATTERN, 'u')

/** Layout: flags u8 (1 counter, 2 content encoding, 4 page set) · the encoding or page set. */
export function encodeAttributes({ isCounter, contentEncoding, pageSet }: Attributes): Uint8Array {
  if (pageSet === '') return WITHOUT_PAGES_BYTES
  if (pageSet !== undefined) {
    const writer = new ByteWriter(18).u8(HAS_PAGE_SET)
    writePageSet(writer, pageSet)
    return writer.finish()
  }
  if (contentEncoding === undefined) return COUNTER_BYTES
  const writer = new ByteWriter(contentEncoding.length + 4)
  writer.u8((isCounter ? IS_COUNTER : 0) | HAS_CONTENT_ENCODING)
  return writer.text(contentEncoding).finish()
}

export function readAttributes(reader: ByteReader): Attributes {
  const flags = reader.u8()
  if (flags === IS_COUNTER) return COUNTER
  if (flags === HAS_PAGE_SET) return { pageSet: readPageSet(reader) }
  if (flags !== HAS_CONTENT_ENCODING) throw new Malformed(`unknown attribute flags ${flags}`)
  return { contentEncoding: readContentEncoding(reader) }
}

export const ATTRIBUTES = layout<Attributes>({
  size: 8 + CONTENT_ENCODING_LENGTH_MAX,
  write: (writer, attributes) => writer.raw(encodeAttributes(attributes)),
  read: readAttributes
})

export function readContentEncoding(reader: ByteReader): string {
  const text = reader.text(CONTENT_ENCODING_LENGTH_MAX)
  if (!CONTENT_ENCODING.test(text))
    throw new Malformed('the content encoding is not a list of valid coding names')
  return text
}

/** The longest safe integer as text: -9007199254740991. */
const DIGITS_MAX = 17

/** Parses a safe integer in canonical decimal form: no plus sign, leading zeros or "-0". */
export function canonicalInteger(value: Uint8Array): number | undefined {
  const length = value.length
  if (length === 0 || length > DIGITS_MAX) return undefined
  const negative = value[0] === 0x2d
  const first = negative ? 1 : 0
  if (first === length) return undefined
  if (value[first] === 0x30) return length === 1 ? 0 : undefined
  let magnitude = 0
  for (let i = first; i < length; i++) {
    const digit = (value[i] as number) - 0x30
    if (digit < 0 || digit > 9) return undefined
    magnitude = magnitude * 10 + digit
  }
  if (!Number.isSafeInteger(magnitude)) return undefined
  return negative ? -magnitude : magnitude
}

/**
 * Parses the value as an integer. Returns undefined if it is not one, or if it has a content
 * encoding or pages.
 */
export function integerIn({
  value,
  attributes
}: {
  readonly value: Uint8Array
  readonly attributes?: Attributes | undefined
}): number | undefined {
  return attributes === undefined || attributes.isCounter ? canonicalInteger(value) : undefined
}

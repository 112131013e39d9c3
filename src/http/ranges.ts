import { type KeyRange, resolveRange } from '../client/arguments.ts'
import { compareBytes, concatBytes, utf8 } from '../protocol/bytes.ts'
import { KEY_BYTES_MAX } from '../protocol/limits.ts'
import type { KeySpan } from '../protocol/scan.ts'
import { BadRequest, decodeBase64url } from './url-keys.ts'

type Encoding = 'base64url' | undefined

const NO_PREFIX = new Uint8Array(0)

/** The keys that a query names. Throws BadRequest. */
export function rangeOf(
  query: { readonly prefix?: string; readonly start?: string; readonly end?: string },
  encoding: Encoding
): KeyRange {
  const { prefix, start, end } = query
  return resolveRange(NO_PREFIX, {
    ...(prefix === undefined ? {} : { prefix: decodeBound(prefix, 'prefix', encoding) }),
    ...(start === undefined ? {} : { start: decodeBound(start, 'start', encoding) }),
    // Whoever fills in a form leaves it empty for no end.
    ...(end === undefined || end === '' ? {} : { end: decodeBound(end, 'end', encoding) })
  })
}

function decodeBound(text: string, name: string, encoding: Encoding): Uint8Array {
  const bound = encoding === undefined ? utf8(text) : decodeBase64url(utf8(text), name)
  if (bound.length <= KEY_BYTES_MAX) return bound
  const message = `${name}: a key has at most ${KEY_BYTES_MAX} bytes, not ${bound.length}`
  throw new BadRequest(message, 'too_large')
}

// A cursor is where the next page begins, and nothing else: the nodes keep nothing for it, and any
// of them goes on with it. In base64url, of the bytes:
//
//   version 01 · direction 00 forward, 01 in reverse · the bound of what is left
//
// Forward the bound is the first key that may come; in reverse, the one behind it.

const VERSION = 1
const HEAD_BYTES = 2

/** Where `rest` begins. Requires: in reverse it has an end. */
export function encodeCursor(rest: KeySpan, reverse: boolean): string {
  const bound = (reverse ? rest.end : rest.start) ?? new Uint8Array(0)
  const bytes = concatBytes([Uint8Array.of(VERSION, reverse ? 1 : 0), bound])
  return Buffer.from(bytes).toString('base64url')
}

/** What is left of `span` at `cursor`. Throws BadRequest unless it is one of such a scan. */
export function remainingSpan(span: KeySpan, cursor: string, reverse: boolean): KeySpan {
  const bytes = decodeBase64url(utf8(cursor), 'the cursor')
  const [version, direction] = bytes
  if (bytes.length < HEAD_BYTES || version !== VERSION || (direction ?? 2) > 1) {
    throw new BadRequest('cursor must be one as we gave it')
  }
  if (direction !== (reverse ? 1 : 0)) {
    throw new BadRequest('the cursor is of a scan in the other direction')
  }
  const bound = bytes.slice(HEAD_BYTES)
  const { start, end } = span
  const isInRange = compareBytes(bound, start) >= 0 && (!end || compareBytes(bound, end) <= 0)
  if (!isInRange) throw new BadRequest('the cursor is of a scan of another range')
  return reverse ? { start, end: bound } : { start: bound, end }
}

import { compareBytes, concatBytes, utf8 } from '../../base/protocol/bytes.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { type KeyRange, resolveRange } from '../../client/calls/arguments.ts'
import { BadRequest, quoteValue } from './bad-request.ts'
import { type Encoding, readBase64url } from './url-keys.ts'

const NO_PREFIX = new Uint8Array(0)

// Nodes keep no state for a cursor, so any node can continue a scan. A cursor is the base64url of
//
//   version (01) · direction (00 forward, 01 reverse) · bound
//
// The bound is the inclusive start of the remaining range, or in reverse its exclusive end.

const VERSION = 1
const HEAD_BYTES = 2

export function rangeOf(
  query: { readonly prefix?: string; readonly start?: string; readonly end?: string },
  encoding: Encoding
): KeyRange {
  const { prefix, start, end } = query
  return resolveRange(NO_PREFIX, {
    ...(prefix === undefined ? {} : { prefix: decodeBound(prefix, 'prefix', encoding) }),
    ...(start === undefined ? {} : { start: decodeBound(start, 'start', encoding) }),
    // Treat an empty `end` as absent, because HTML forms send unset fields as empty strings.
    ...(end === undefined || end === '' ? {} : { end: decodeBound(end, 'end', encoding) })
  })
}

export function decodeBound(text: string, name: string, encoding: Encoding): Uint8Array {
  const bound = encoding === undefined ? utf8(text) : readBase64url(text, name)
  if (bound.length <= KEY_BYTES_MAX) return bound
  const message = `${name} has ${bound.length} bytes; the maximum is ${KEY_BYTES_MAX}`
  throw new BadRequest(message, 'too_large')
}

/** `rest` is the range that remains to be scanned. In a reverse scan, `rest.end` must be set. */
export function encodeCursor(rest: KeySpan, reverse: boolean): string {
  const bound = (reverse ? rest.end : rest.start) ?? new Uint8Array(0)
  const bytes = concatBytes([Uint8Array.of(VERSION, reverse ? 1 : 0), bound])
  return Buffer.from(bytes).toString('base64url')
}

/** Throws BadRequest if `cursor` does not match the range and direction. */
export function remainingSpan(span: KeySpan, cursor: string, reverse: boolean): KeySpan {
  const bytes = readBase64url(cursor, 'cursor')
  const [version, direction] = bytes
  if (bytes.length < HEAD_BYTES || version !== VERSION || (direction ?? 2) > 1) {
    throw new BadRequest(`cursor must be a cursor returned by a scan, not ${quoteValue(cursor)}`)
  }
  if (direction !== (reverse ? 1 : 0)) {
    throw new BadRequest(
      `cursor ${quoteValue(cursor)} belongs to a scan in the other direction; use ` +
        `reverse=${!reverse}`
    )
  }
  const bound = bytes.slice(HEAD_BYTES)
  const { start, end } = span
  const isInRange = compareBytes(bound, start) >= 0 && (!end || compareBytes(bound, end) <= 0)
  if (!isInRange)
    throw new BadRequest(
      `cursor ${quoteValue(cursor)} belongs to another range; use the same prefix, start and end ` +
        'for every page'
    )
  return reverse ? { start, end: bound } : { start: bound, end }
}

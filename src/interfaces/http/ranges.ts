import { utf8 } from '../../base/protocol/bytes.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { type KeyRange, resolveRange } from '../../client/calls/arguments.ts'
import { formatScanCursor, parseScanCursor, spanAhead } from '../../client/keys/scan-cursor.ts'
import { BadRequest, quoteValue } from './bad-request.ts'
import { type Encoding, readBase64url } from './url-keys.ts'

const NO_PREFIX = new Uint8Array(0)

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
  return formatScanCursor({ bound, reverse })
}

/** Throws BadRequest if the cursor does not match the range and direction. */
export function remainingSpan(span: KeySpan, text: string, reverse: boolean): KeySpan {
  const cursor = parseScanCursor(text)
  if (cursor === undefined)
    throw new BadRequest(`cursor must be a cursor returned by a scan, not ${quoteValue(text)}`)
  if (cursor.reverse !== reverse) {
    throw new BadRequest(
      `cursor ${quoteValue(text)} belongs to a scan in the other direction; use reverse=${!reverse}`
    )
  }
  const remaining = spanAhead(cursor, span)
  if (remaining !== undefined) return remaining
  throw new BadRequest(
    `cursor ${quoteValue(text)} belongs to another range; use the same prefix, start and end ` +
      'for every page'
  )
}

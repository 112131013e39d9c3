// A cursor is a place between two keys, and a direction. Nodes keep no state for it, so any node or
// client can continue a scan. Its text is the base64url of
//
//   version (01) · direction (00 forward, 01 reverse) · bound
//
// The bound is the inclusive start of the remaining range, or in reverse its exclusive end.

import { compareBytes, concatBytes } from '../../base/protocol/bytes.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { fromBase64Url, toBase64Url } from '../auth/base64url.ts'

export interface ScanCursor {
  readonly bound: Uint8Array
  readonly reverse: boolean
}

const VERSION = 1
const HEAD_BYTES = 2

export function formatScanCursor({ bound, reverse }: ScanCursor): string {
  return toBase64Url(concatBytes([Uint8Array.of(VERSION, reverse ? 1 : 0), bound]))
}

export function parseScanCursor(text: string): ScanCursor | undefined {
  const bytes = fromBase64Url(text)
  if (bytes?.[0] !== VERSION || (bytes[1] ?? 2) > 1) return undefined
  return { bound: bytes.slice(HEAD_BYTES), reverse: bytes[1] === 1 }
}

/** The part of `span` that lies ahead of the cursor. Undefined if the cursor is outside it. */
export function spanAhead({ bound, reverse }: ScanCursor, span: KeySpan): KeySpan | undefined {
  const { start, end } = span
  if (compareBytes(bound, start) < 0 || (end && compareBytes(bound, end) > 0)) return undefined
  return reverse ? { start, end: bound } : { start: bound, end }
}

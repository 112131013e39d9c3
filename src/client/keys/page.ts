import { invalid } from '../../base/protocol/errors.ts'
import { KEY_BYTES_MAX } from '../../base/protocol/limits.ts'
import { keyAfter } from '../../base/protocol/reads/scan.ts'
import type { KeyMesh, Page, PageOptions } from '../api/api.ts'
import type { Bounds, Entry } from '../api/key-api.ts'
import { checkInteger, checkNames, resolveRange } from '../calls/arguments.ts'
import type { Namespace } from '../calls/namespace.ts'
import { BOUNDS } from './ranges.ts'
import { checkBoolean } from './scan.ts'
import { formatScanCursor, parseScanCursor, spanAhead } from './scan-cursor.ts'

const OPTIONS = [...BOUNDS, 'cursor', 'limit', 'reverse', 'signal', 'timeout', 'consistency']
const LIMIT_DEFAULT = 100

/**
 * Implements `kv.scanPage`. It scans in the direction of the cursor, which for a previous page is
 * against the order of the entries. Cursors omit the namespace, which users of a page need not know.
 */
export async function readPage<V, T extends V>(
  kv: Pick<KeyMesh<V>, 'scan'>,
  namespace: Namespace<V>,
  options: PageOptions
): Promise<Page<T>> {
  checkNames(options, OPTIONS)
  const { cursor: text, ...scan } = options
  const limit = checkInteger(options.limit, 'limit', 1) ?? LIMIT_DEFAULT
  const isDescending = checkBoolean(options.reverse, 'reverse')
  const { cursor, bounds } = checkCursor(text ?? '', options) ?? {}
  const reverse = cursor?.reverse ?? isDescending
  const entries: Entry<T>[] = []
  let onward: string | undefined
  for await (const entry of kv.scan<T>({ ...scan, ...bounds, reverse, limit: limit + 1 })) {
    if (entries.length < limit) entries.push(entry)
    else {
      const last = (entries.at(-1) as Entry<T>).keyBytes
      // A bound may not be longer than a key.
      const after = namespace.fullKey(last).length < KEY_BYTES_MAX ? keyAfter(last) : entry.keyBytes
      onward = formatScanCursor({ bound: reverse ? last : after, reverse })
    }
  }
  const back = cursor && formatScanCursor({ ...cursor, reverse: !reverse })
  if (reverse === isDescending) return { entries, next: onward, previous: back }
  return { entries: entries.reverse(), next: back, previous: onward }
}

function checkCursor(text: unknown, range: Bounds) {
  if (text === '') return undefined
  const cursor = typeof text === 'string' ? parseScanCursor(text) : undefined
  if (cursor === undefined || cursor.bound.length > KEY_BYTES_MAX)
    throw invalid('the cursor is malformed; pass the "next" or "previous" of a page')
  if (spanAhead(cursor, resolveRange(new Uint8Array(0), range).span) === undefined)
    throw invalid('the cursor belongs to another range; use the same range for every page')
  return { cursor, bounds: cursor.reverse ? { end: cursor.bound } : { start: cursor.bound } }
}

import { assert } from '../../../base/platform/assert.ts'
import {
  BACKUP_REPLY,
  type CutRow,
  type RowsQuery,
  type ScanRowsQuery,
  type Version
} from '../../../base/protocol/backup/query.ts'
import { compareBytes, concatBytes } from '../../../base/protocol/bytes.ts'
import { decodeRecord, HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { keyAfter, spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import { pageSetBytes } from '../../../base/protocol/redis/pages.ts'
import type { Backups } from '../../state/backup/backups.ts'
import {
  decodeSavedRow,
  type OpenBackup,
  originalKey,
  type SavedRow
} from '../../state/backup/rows.ts'
import { revisionOf } from '../../state/keys/keys.ts'
import { pageSpan } from '../../state/redis/pages.ts'
import { isPlaceholder } from '../../state/rows/lost-record.ts'
import {
  DATA_PREFIX,
  dataKey,
  dataSpan,
  PAGE_PREFIX,
  userKeyOf
} from '../../state/rows/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'

/** How stored rows appear in a reply. */
interface RowFormat {
  /** The beginning of each row key, which the reply omits. */
  readonly head: Uint8Array
  /** Returns undefined for a row that the backup omits. */
  readonly decode: (rowKey: Uint8Array, row: Uint8Array) => Version | 'lost' | undefined
}

/** A reply, or the first key in it whose value at the backup's moment is lost. */
export type EncodedRows = Uint8Array | { readonly lostKey: Uint8Array }

/** The rows that a query covers. */
interface RowRange extends RowFormat {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
  readonly reverse: boolean
  readonly keysOnly: boolean
  /** Whether a current row may have been read without its value. */
  readonly isSkipped?: ((head: Uint8Array) => boolean) | undefined
}

type Order = (a: Uint8Array, b: Uint8Array) => number

/** The approximate size of a version without its value. */
const VERSION_BYTES = 16
/** A reply to a query for keys ends with the row that exceeds this. */
const KEYS_BYTES_MAX = 256 * 1024
const NO_VALUE = new Uint8Array(0)
const PLAIN_SCAN = { end: undefined, reverse: false, keysOnly: false } as const

/** The range lies within the backup, whatever the bounds of the query are. */
export function rangeOf(
  backups: Backups,
  backup: OpenBackup,
  query: RowsQuery | ScanRowsQuery
): RowRange {
  const { owner, start, knownUpTo } = query
  const { end, reverse, keysOnly } = query.type === 'scan' ? query : PLAIN_SCAN
  const within = (format: RowFormat, first: Uint8Array, last: Uint8Array): RowRange => {
    const gte = clamp(concatBytes([format.head, start]), first, last)
    const lt = end === undefined ? last : clamp(concatBytes([format.head, end]), gte, last)
    return { ...format, gte, lt, reverse, keysOnly: keysOnly && owner === undefined }
  }
  if (owner === undefined) {
    const format = keyFormat(backups, backup, keysOnly ? Number.POSITIVE_INFINITY : knownUpTo)
    return within(format, ...dataSpan(spanOfPrefix(backup.prefix)))
  }
  const { gte, lt } = pageSpan(owner.pageSet)
  return within(pageFormat(owner.pageSet), gte, lt)
}

/**
 * Tests whether a record was probably written after the moment of a rewound backup, so that a saved
 * row replaces it. Revisions and stamps do not always have the same order.
 */
export function laterRecordTest(backups: Backups, backup: OpenBackup): RowRange['isSkipped'] {
  if (backup.stamp === undefined) return undefined
  const cut = BACKUP_REPLY.decode(backups.cutOf(backup) as Uint8Array)
  assert(cut.type === 'cut', 'a backup has no cut')
  return (head) => revisionOf(head) > cut.settledUpTo
}

/**
 * Merges the current and saved rows into a reply. Stops at the first key that either read did not
 * reach, or at `bytesMax`. Returns undefined if it needs a current row that `range.isSkipped`.
 */
export function encodeRange(
  current: RangePage,
  saved: RangePage,
  range: RowRange,
  bytesMax: number
): EncodedRows | undefined {
  const { reverse } = range
  const order: Order = reverse ? (a, b) => compareBytes(b, a) : compareBytes
  const ends = [current.next, saved.next && originalKey(saved.next)]
  const [next] = ends.filter((end) => end !== undefined).sort(order)
  const reply = new RowsReply(range)
  for (const [rowKey, row, isSaved] of rowsAtCut(current, saved, order)) {
    if (next !== undefined && (reverse ? order(rowKey, next) > 0 : order(rowKey, next) >= 0)) break
    if (reply.bytes > bytesMax) return reply.encode(reverse ? keyAfter(rowKey) : rowKey)
    if (!isSaved && row.stored && range.isSkipped?.(row.stored)) return undefined
    reply.add(rowKey, row)
  }
  return reply.encode(next)
}

/** Reads the first of `keys`, which must be within the backup. Throws StateDamaged. */
export function encodeRowsOfKeys(
  backups: Backups,
  backup: OpenBackup,
  keys: readonly Uint8Array[]
): EncodedRows {
  const reply = new RowsReply(keyFormat(backups, backup, 0))
  for (const key of keys) {
    if (reply.bytes > KEYS_BYTES_MAX) break
    const rowKey = dataKey(key)
    reply.add(rowKey, backups.rowAtCut(backup, rowKey))
  }
  return reply.encode(undefined)
}

class RowsReply {
  bytes = 0
  readonly #format: RowFormat
  readonly #rows: CutRow[] = []
  #lostKey: Uint8Array | undefined

  constructor(format: RowFormat) {
    this.#format = format
  }

  add(rowKey: Uint8Array, { stored, intent }: SavedRow): void {
    this.bytes += rowKey.length
    this.#rows.push({
      key: rowKey.subarray(this.#format.head.length),
      stored: this.#versionOf(rowKey, stored),
      intent: intent && { ...intent, next: this.#versionOf(rowKey, intent.next) }
    })
  }

  encode(nextRow: Uint8Array | undefined): EncodedRows {
    if (this.#lostKey !== undefined) return { lostKey: this.#lostKey }
    const next = nextRow?.subarray(this.#format.head.length)
    return BACKUP_REPLY.encode({ type: 'rows', rows: this.#rows, next })
  }

  #versionOf(rowKey: Uint8Array, row: Uint8Array | undefined): Version | undefined {
    const version = row && this.#format.decode(rowKey, row)
    if (version === 'lost') {
      this.#lostKey ??= userKeyOf(rowKey)
      return undefined
    }
    this.bytes += VERSION_BYTES + (version?.content.value.length ?? 0)
    return version
  }
}

function keyFormat(backups: Backups, backup: OpenBackup, knownUpTo: number): RowFormat {
  const flushed = backups.flushedAtCut(backup)
  const decode: RowFormat['decode'] = (rowKey, row) => {
    const record = decodeRecord(row)
    // A backup has no locks, so nothing would ever delete a restored key that was leased.
    if (record.lease !== undefined && !backup.isSnapshot) return undefined
    const { revision } = record
    if (flushed.has(userKeyOf(rowKey), revision)) return undefined
    if (revision <= knownUpTo) return { revision, content: { ...record, value: NO_VALUE } }
    return isPlaceholder(row) ? 'lost' : { revision, content: record }
  }
  return { head: DATA_PREFIX, decode }
}

function pageFormat(pageSet: string): RowFormat {
  return {
    head: concatBytes([PAGE_PREFIX, pageSetBytes(pageSet)]),
    decode: (_, row) => ({ revision: 0, content: { value: row.subarray(HASH_BYTES) } })
  }
}

function clamp(key: Uint8Array, low: Uint8Array, high: Uint8Array): Uint8Array {
  if (compareBytes(key, low) < 0) return low
  return compareBytes(key, high) > 0 ? high : key
}

/** Yields the rows as of the backup's moment. A saved old version replaces the current row. */
function* rowsAtCut(
  { entries }: RangePage,
  saved: RangePage,
  order: Order
): Iterable<readonly [rowKey: Uint8Array, row: SavedRow, isSaved?: true]> {
  let at = 0
  for (const [key, row] of saved.entries) {
    const rowKey = originalKey(key)
    for (let entry = entries[at]; entry !== undefined; entry = entries[++at]) {
      const comparison = order(entry[0], rowKey)
      if (comparison > 0) break
      if (comparison < 0) yield [entry[0], { stored: entry[1], intent: undefined }]
    }
    yield [rowKey, decodeSavedRow(row), true]
  }
  for (const [rowKey, stored] of entries.slice(at)) yield [rowKey, { stored, intent: undefined }]
}

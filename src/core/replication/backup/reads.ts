import { BACKUP_LEASE_MS } from '../../../base/protocol/backup/operation.ts'
import {
  type BackupQuery,
  type CutRow,
  decodeBackupQuery,
  encodeBackupReply,
  type RowsQuery,
  type Version
} from '../../../base/protocol/backup/query.ts'
import { compareBytes, concatBytes, startsWith } from '../../../base/protocol/bytes.ts'
import { groupName } from '../../../base/protocol/ids.ts'
import { pageSetBytes } from '../../../base/protocol/redis/pages.ts'
import { spanOfPrefix } from '../../../base/protocol/scan.ts'
import {
  decodeSavedRow,
  type OpenBackup,
  originalKey,
  type SavedRow,
  savedKey
} from '../../state/backup/rows.ts'
import { decodeRecord } from '../../state/keys.ts'
import { HASH_BYTES } from '../../state/record-hash.ts'
import type { FlushedKeys } from '../../state/redis/databases.ts'
import { pageSpan } from '../../state/redis/pages.ts'
import { DATA_PREFIX, dataKey, dataSpan, PAGE_PREFIX, userKeyOf } from '../../state/row-keys.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import { spanRejection } from '../quarantine-rules.ts'
import type { ReadView } from '../reads/read-view.ts'
import type { Replica } from '../replica.ts'
import { decodeOrReject, ok, type ReplyContent, type Responder, rejected } from '../replies.ts'

/** The rows that a query covers. The reply omits the first `headBytes` bytes of each row key. */
interface RowRange {
  readonly gte: Uint8Array
  readonly lt: Uint8Array
  readonly headBytes: number
  /** Returns undefined for a row that backups omit. */
  readonly decode: (rowKey: Uint8Array, row: Uint8Array) => Version | undefined
}

interface BackupRead {
  readonly replica: Replica
  readonly view: ReadView
  readonly responder: Responder
}

/** The maximum number of concurrent reads. Each uses two threads and up to 2 MiB. */
const READS_MAX = 16
/** The approximate size of a version without its value. */
const VERSION_BYTES = 16
const NO_VALUE = new Uint8Array(0)
const BUSY = rejected('overloaded', 'too many backups are reading from this node', { waitMs: 50 })
const NOT_THE_OWNER = rejected(
  'invalid_argument',
  'the requested pages belong to no key in the backup'
)

/** Serves the `backup` requests for the partitions that this node leads. */
export class BackupReads {
  #reads = 0

  handle(replica: Replica, body: Uint8Array, responder: Responder): void {
    const query = decodeOrReject(body, decodeBackupQuery, responder)
    if (query === undefined) return
    const serve = (view: ReadView): void => this.#serve({ replica, view, responder }, query)
    // The rows of an open backup never change, so even a deposed leader returns the right ones.
    const view = replica.isLeader ? replica.tryRead() : undefined
    if (view && query.type === 'rows' && replica.state.backups.find(query)) serve(view)
    else replica.read('strong', responder, serve)
  }

  #serve(read: BackupRead, query: BackupQuery): void {
    const { replica, responder } = read
    const { backups, restores, applied } = replica.state
    if (query.type === 'sources') {
      const body = encodeBackupReply({ type: 'sources', clusters: restores.sources })
      responder.respond(ok(applied.index, body))
      return
    }
    const backup = backups.find(query)
    const lostRow = spanRejection(replica, spanOfPrefix(query.prefix))
    if (backup === undefined) responder.respond(leaseEnded(replica))
    else if (lostRow !== undefined) responder.respond(lostRow)
    else if (query.type === 'cut') responder.respond(ok(applied.index, backups.cutOf(backup)))
    else if (!hasOwner(replica, backup, query)) responder.respond(NOT_THE_OWNER)
    else if (this.#reads >= READS_MAX) responder.respond(BUSY)
    else this.#readRows(read, backup, query)
  }

  /**
   * Reads the current rows and the old versions saved for the backup. Both reads see the same
   * moment, so every changed row has a saved version.
   */
  #readRows({ replica, view, responder }: BackupRead, backup: OpenBackup, query: RowsQuery): void {
    const { applied } = view
    const rows = rangeOf(query, replica.state.backups.flushedAtCut(backup))
    const { position } = backup
    const ranges = [rows, { gte: savedKey(position, rows.gte), lt: savedKey(position, rows.lt) }]
    const pages: (RangePage | undefined)[] = []
    let awaited = ranges.length
    this.#reads++
    for (const [i, range] of ranges.entries()) {
      // A row's own hash cannot show that another row is missing.
      const options = { range: { ...range, isRechecked: true }, limit: query.entriesMax }
      view.range(options, (page) => {
        pages[i] = page
        if (--awaited > 0) return
        this.#reads--
        const [current, saved] = pages
        if (current === undefined || saved === undefined) responder.respond(replica.notLeader())
        else responder.respond(ok(applied, encodeRows(current, saved, rows, query.bytesMax)))
      })
    }
  }
}

function leaseEnded({ group }: Replica): ReplyContent {
  return rejected(
    'unavailable',
    `${groupName(group)} has dropped the backup, because the backup's lease was not renewed ` +
      `for ${BACKUP_LEASE_MS / 60_000} minutes. Start the backup again`
  )
}

/**
 * A query for the pages of a large value names their `owner` key. Checks that this key is in the
 * backup and does own those pages. True for other queries.
 */
function hasOwner({ state }: Replica, backup: OpenBackup, { owner }: RowsQuery): boolean {
  if (owner === undefined) return true
  if (!startsWith(owner.key, backup.prefix)) return false
  const { stored, intent } = state.backups.rowAtCut(backup, dataKey(owner.key))
  return [stored, intent?.next].some(
    (row) => row !== undefined && decodeRecord(row).attributes?.pageSet === owner.pageSet
  )
}

function rangeOf({ owner, prefix, start, knownUpTo }: RowsQuery, flushed: FlushedKeys): RowRange {
  const within = (head: Uint8Array, gte: Uint8Array, lt: Uint8Array) => {
    const from = concatBytes([head, start])
    return { gte: compareBytes(from, gte) > 0 ? from : gte, lt, headBytes: head.length }
  }
  if (owner !== undefined) {
    const { gte, lt } = pageSpan(owner.pageSet)
    return {
      ...within(concatBytes([PAGE_PREFIX, pageSetBytes(owner.pageSet)]), gte, lt),
      decode: (_, row) => ({ revision: 0, content: { value: row.subarray(HASH_BYTES) } })
    }
  }
  const decode = (rowKey: Uint8Array, row: Uint8Array): Version | undefined => {
    const record = decodeRecord(row)
    // A backup has no locks, so nothing would ever delete a restored key that was leased.
    if (record.lease !== undefined) return undefined
    const { revision } = record
    if (flushed.has(userKeyOf(rowKey), revision)) return undefined
    return { revision, content: revision <= knownUpTo ? { ...record, value: NO_VALUE } : record }
  }
  return { ...within(DATA_PREFIX, ...dataSpan(spanOfPrefix(prefix))), decode }
}

/**
 * Merges the current and saved rows into a reply. Stops at the first key that either read did not
 * reach, or at `bytesMax`.
 */
function encodeRows(
  current: RangePage,
  saved: RangePage,
  { headBytes, decode }: RowRange,
  bytesMax: number
): Uint8Array {
  const ends = [current.next, saved.next && originalKey(saved.next)]
  let [next] = ends.filter((end) => end !== undefined).sort(compareBytes)
  const rows: CutRow[] = []
  let bytes = 0
  const versionOf = (rowKey: Uint8Array, row: Uint8Array | undefined): Version | undefined => {
    const version = row && decode(rowKey, row)
    bytes += VERSION_BYTES + (version?.content.value.length ?? 0)
    return version
  }
  for (const [rowKey, { stored, intent }] of rowsAtCut(current, saved)) {
    if (next !== undefined && compareBytes(rowKey, next) >= 0) break
    if (bytes > bytesMax) {
      next = rowKey
      break
    }
    bytes += rowKey.length
    rows.push({
      key: rowKey.subarray(headBytes),
      stored: versionOf(rowKey, stored),
      intent: intent && { ...intent, next: versionOf(rowKey, intent.next) }
    })
  }
  return encodeBackupReply({ type: 'rows', rows, next: next?.subarray(headBytes) }, bytes + 256)
}

/**
 * Yields the rows as of the backup's start, in key order. A saved old version replaces the current
 * row.
 */
function* rowsAtCut(
  { entries }: RangePage,
  saved: RangePage
): Iterable<readonly [rowKey: Uint8Array, row: SavedRow]> {
  let at = 0
  for (const [key, row] of saved.entries) {
    const rowKey = originalKey(key)
    for (let entry = entries[at]; entry !== undefined; entry = entries[++at]) {
      const order = compareBytes(entry[0], rowKey)
      if (order > 0) break
      if (order < 0) yield [entry[0], { stored: entry[1], intent: undefined }]
    }
    yield [rowKey, decodeSavedRow(row)]
  }
  for (const [rowKey, stored] of entries.slice(at)) yield [rowKey, { stored, intent: undefined }]
}
